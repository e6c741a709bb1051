"""Makes a worker wait when a full quota, a full disk or a role's limit rejects its write."""

import sys
from collections.abc import Callable

from celery._state import get_current_worker_task
from celery.exceptions import SoftTimeLimitExceeded

from ..clock import now
from ..errors import CoracleError, ProblemError, has_code
from ..generated import codes
from ..runtime.log import log
from ..runtime.signal import wait_blocking
from ..transport.retry import Backoff
from .callers import has_task_returned, is_event, is_worker
from .headroom import Headroom, byte_limit

_FULL = (codes.QUOTA_EXCEEDED, codes.DISK_FULL, codes.LIMIT_REACHED, codes.RATE_LIMITED)
_RETRIED_BYTES_PER_SECOND = 512 * 1024
"""A rejected write is still a log entry, so a large one is repeated less often."""
_WARNING_INTERVAL = 60.0

_next_warning: dict[str, float] = {}


def is_full(error: CoracleError) -> bool:
    return has_code(error, *_FULL)


def warn_full(consequence: str, error: CoracleError) -> None:
    """Logs each consequence at most once a minute."""
    if now() >= _next_warning.get(consequence, 0):
        _next_warning[consequence] = now() + _WARNING_INTERVAL
        log.warning("%s: %s", consequence, error)


def check_size(size: int, most: int, limit: str) -> None:
    if size > most:
        detail = f"the value exceeds {limit} max={most} actual={size}"
        problem = {"code": codes.TOO_LARGE, "status": 413, "effect": "none", "detail": detail}
        raise ProblemError(problem)


def wait_for_space[T](write: Callable[[], T], headroom: Headroom, size: int = 0) -> T:
    """Repeats a worker's write of `size` bytes until it fits. Other callers get the rejection.

    It raises `too_large` if the write would not fit even beside no other data.
    """
    backoff, is_waiting = Backoff(), False
    while True:
        try:
            try:
                return write()
            except ProblemError as error:
                if not is_full(error) or is_event():
                    raise
                if byte_limit(error):
                    headroom.on_rejection()
                if not (is_waiting := is_worker()):
                    raise
                _pause(error, size, backoff)
        except SoftTimeLimitExceeded:
            if not (is_waiting and has_task_returned()):
                raise


def _pause(error: ProblemError, size: int, backoff: Backoff) -> None:
    capacity = byte_limit(error) or error.members.get("quota", size)
    check_size(size, capacity, "the whole quota or role limit")
    warn_full("the worker waits for space; delete data or raise the limit", error)
    _obey_cold_shutdown()
    wait_blocking((), backoff.next(error) + size / _RETRIED_BYTES_PER_SECOND)


def _obey_cold_shutdown() -> None:
    """A worker's event loop would check this, but it is the one that waits."""
    state = sys.modules.get("celery.worker.state")
    if state and state.should_terminate is not None and not get_current_worker_task():
        state.maybe_shutdown()
