"""Tells other threads, and kombu's event loop, that something has changed."""

import contextlib
import socket
from collections.abc import Callable
from typing import Any, NamedTuple

from ..runtime.signal import Signal
from ..runtime.threads import Mutex

_CHECK_INTERVAL = 0.5


class _Attachment(NamedTuple):
    hub: Any
    timer: Any
    reader: socket.socket
    writer: socket.socket


class Wakeup:
    def __init__(self) -> None:
        self.signal = Signal()
        """Set by the next `notify`. Read it before checking the condition to wait for."""
        self._mutex = Mutex()
        self._loop: _Attachment | None = None

    @property
    def is_evented(self) -> bool:
        return self._loop is not None

    def notify(self) -> None:
        with self._mutex:
            signal, self.signal = self.signal, Signal()
            if self._loop:
                with contextlib.suppress(BlockingIOError):  # The loop is awake already.
                    self._loop.writer.send(b"!")
        signal.set()

    def attach(self, hub: Any, callback: Callable[[], object], check: Callable[[], object]) -> None:
        """Makes kombu's event loop run `callback` after each `notify`, and `check` as a timer."""
        self.detach()
        reader, writer = socket.socketpair()
        reader.setblocking(False)
        writer.setblocking(False)

        def on_readable() -> None:
            with contextlib.suppress(BlockingIOError):
                reader.recv(65536)
            callback()

        hub.add_reader(reader, on_readable)
        self._loop = _Attachment(hub, hub.call_repeatedly(_CHECK_INTERVAL, check), reader, writer)
        self.notify()

    def detach(self) -> None:
        with self._mutex:
            loop, self._loop = self._loop, None
        if loop:
            loop.timer.cancel()
            loop.hub.remove(loop.reader)
            loop.reader.close()
            loop.writer.close()
