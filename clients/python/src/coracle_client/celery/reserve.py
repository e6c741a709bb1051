"""Lets a worker's sends use the reserve of a quota that a backlog has filled.

Otherwise all workers could wait to send their tasks' next steps, and none would drain the backlog.
The server admits such a send together with an ack, but Celery acknowledges at another time and in
another process. So a key takes the space from the reserve, and one transaction trades it for the
message.
"""

from collections.abc import Callable
from uuid import uuid4

from ..errors import ProblemError
from ..generated import codes
from ..txn import Txn
from .deadlines import deadline_after, put_expiring
from .store import Store

_MAX_GROWTH = 60 * 1024
"""The reserve admits only small keys."""
_OVERHEAD = 3 * 1024
"""Covers the keys of a message, and of a queue that it creates."""
_MIN_RESERVE = 1024 * 1024
_TTL = 60.0


def fits_reserve(size: int, rejection: ProblemError) -> bool:
    """The trade frees the reserve again, so this check keeps all sends within half of its size."""
    used: int | None = rejection.members.get("used")
    quota: int | None = rejection.members.get("quota")
    if rejection.code != codes.QUOTA_EXCEEDED or used is None or quota is None:
        return False
    left = quota + max(quota // 16, _MIN_RESERVE) // 2 - used
    return size + _OVERHEAD <= min(left, _MAX_GROWTH)


def send_from_reserve(store: Store, namespace: str, size: int, send: Callable[[Txn], Txn]) -> None:
    """`send` adds a message of `size` bytes to a transaction."""
    key, deadline = f"{namespace}.reserved/{uuid4()}", deadline_after(_TTL)
    put_expiring(store.client.txn(), key, deadline, bytes(size + _OVERHEAD)).commit()
    try:
        send(store.client.txn().delete(key)).commit()
    except ProblemError:
        store.delete(key)
        raise
