"""Queues and barrier queues, and the workers that queues and subscriptions share."""
