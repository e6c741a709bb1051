"""The library's logger, whose handlers never run on a keep-alive thread.

Handlers belong to the application. One that blocks, as on a full pipe or on a lock that another
thread holds, would otherwise stop all renewals.
"""

import contextlib
import logging
from collections import deque

from .signal import Signal, wait_in_os_thread
from .threads import Mutex, start_os_thread, unpatched

log = logging.getLogger("coracle_client")

_MAX_BACKLOG = 10_000
"""While a handler is blocked, older records beyond this many are dropped."""
_FLUSH_TIMEOUT = 1.0

_this_thread = unpatched("_thread", "_local")()


class LogRelay:
    """Passes the records of one thread to the handlers, on another that starts on demand."""

    def __init__(self) -> None:
        self._mutex = Mutex()
        self._records: deque[logging.LogRecord] = deque(maxlen=_MAX_BACKLOG)
        self._drained = Signal()
        self._drained.set()

    def attach(self) -> None:
        """Relays all further records of the calling thread."""
        _this_thread.relay = self

    def add(self, record: logging.LogRecord) -> None:
        with self._mutex:
            self._records.append(record)
            if self._drained.is_set:
                # No thread can start while the interpreter exits.
                with contextlib.suppress(RuntimeError):
                    start_os_thread(self._write, "coracle-log")
                    self._drained = Signal()

    def flush(self) -> None:
        """Blocks until the handlers have all records, but only briefly."""
        wait_in_os_thread((self._drained,), _FLUSH_TIMEOUT)

    def _write(self) -> None:
        while True:
            with self._mutex:
                if not self._records:
                    self._drained.set()
                    return
                record = self._records.popleft()

            with contextlib.suppress(Exception):
                log.handle(record)


def _is_handled_here(record: logging.LogRecord) -> bool:
    relay: LogRelay | None = getattr(_this_thread, "relay", None)
    if relay:
        relay.add(record)
    return relay is None


log.addFilter(_is_handled_here)
