"""Postpones the declarations for which a starting worker finds no space.

The worker must not wait for them, because only its consuming may free that space.
"""

import threading
from collections.abc import Callable

from ..errors import ClosedError, CoracleError, ProblemError
from ..runtime.signal import wait_blocking
from ..transport.retry import Backoff
from .callers import is_consumer_setup
from .headroom import Headroom
from .space import is_full, wait_for_space, warn_full

_POSTPONED = "the worker declares a queue or binding later"


def declare[T](write: Callable[[], T], headroom: Headroom) -> T | None:
    """Returns `None` if a thread repeats the write, until it succeeds or its client is closed."""

    def write_or_postpone() -> T | None:
        try:
            return write()
        except ProblemError as error:
            if not (is_full(error) and is_consumer_setup()):
                raise
            warn_full(_POSTPONED, error)
            threading.Thread(None, _repeat, "coracle-declare", (write,), daemon=True).start()
            return None

    return wait_for_space(write_or_postpone, headroom)


def _repeat(write: Callable[[], object]) -> None:
    backoff = Backoff()
    while True:
        try:
            write()
            return
        except ClosedError:
            return
        except CoracleError as error:
            warn_full(_POSTPONED, error)
            wait_blocking((), backoff.next(error))
