"""Sends requests: endpoints, retries, idempotency keys, credentials, TLS and HTTP."""
