"""Keeps producers from filling the last bytes of a role's limit, which has no reserve.

Deliveries enlarge a backlog, so workers could otherwise not store the first results of a full one,
and would never drain it. One key holds that space. A worker deletes the key when it needs the
space, and a producer that was rejected sends again only once it has restored the key.
"""

import contextlib

from ..client import Coracle
from ..clock import now
from ..errors import CoracleError, ProblemError
from ..transport.retry import is_transient
from .callers import is_worker

_SIZE = 32 * 1024
_MIN_LIMIT = 8 * _SIZE
"""Below this limit, producers also send without headroom."""
_CHECK_INTERVAL = 60.0


def byte_limit(error: ProblemError) -> int | None:
    """Returns the role's limit, if that has rejected the write."""
    return error.members.get("max") if error.members.get("limit") == "bytes" else None


class Headroom:
    def __init__(self, client: Coracle, namespace: str) -> None:
        self._client, self._key = client, f"{namespace}.headroom"
        self._next_check = 0.0

    def keep(self) -> None:
        """Precedes a task's send, and raises `limit_reached` if the key does not fit."""
        if now() < self._next_check:
            return
        try:
            # A client cannot read its limits, so any role may have one.
            has_role = not is_worker() and self._client.api.auth_me().closed
            if has_role and not self._client.kv.count(self._key):
                self._client.kv.put(self._key, bytes(_SIZE))
        except ProblemError as error:
            if is_transient(error) or (byte_limit(error) or 0) >= _MIN_LIMIT:
                raise
        self._next_check = now() + _CHECK_INTERVAL

    def on_rejection(self) -> None:
        self._next_check = 0.0
        if is_worker():
            # The worker's write is rejected again, and so repeats this.
            with contextlib.suppress(CoracleError):
                self._client.kv.delete(self._key)
