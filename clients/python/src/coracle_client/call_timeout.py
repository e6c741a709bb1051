"""A timeout for single calls, in place of the client's."""

import contextlib
from collections.abc import Iterator
from contextvars import ContextVar

from .duration import Duration, seconds
from .errors import InvalidError

current_timeout: ContextVar[float | None] = ContextVar("coracle_timeout", default=None)


@contextlib.contextmanager
def call_timeout(timeout: Duration) -> Iterator[None]:
    """Replaces the `timeout` of every client for the calls in a `with` block.

    It limits each call with its retries, not counting its `wait`. Renewals, releases and workers
    keep the client's timeout.
    """
    limit, previous = seconds(timeout, "timeout"), current_timeout.get()
    if not limit:
        raise InvalidError("timeout must be greater than zero")
    current_timeout.set(limit)
    try:
        yield
    finally:
        # `reset` would fail in a generator that a framework resumes in another context.
        current_timeout.set(previous)
