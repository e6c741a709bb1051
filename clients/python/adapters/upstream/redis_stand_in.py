"""Coracle's backend. Many of Celery's tests run only if the backend's name starts with "redis"."""

from coracle_client.celery import Backend

__all__ = ["Backend"]
