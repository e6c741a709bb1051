"""The keep-alive thread: an event loop that application code cannot block or cancel."""

import asyncio
import contextlib
import contextvars
import math
import selectors
import sys
import threading
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any

from ..clock import TICK, now
from ..errors import ClosedError, CoracleError
from .log import LogRelay, log
from .signal import Signal, wait_in_os_thread
from .starvation import Starvation
from .threads import Mutex, start_os_thread, unpatched

IDLE_TIMEOUT = 5.0
"""The thread ends after this many seconds without work, so an unclosed client leaves none."""

type Work[T] = Callable[[], Coroutine[Any, Any, T]]


class Task[T]:
    """Work on the background thread. Any thread can wait for `done` and then read the result."""

    def __init__(self, purpose: str | None) -> None:
        self._purpose = purpose
        self.done = Signal()
        self.error: BaseException | None = None
        self._value: T

    def result(self) -> T:
        if self.error is not None:
            raise self.error
        return self._value

    def finish(self, future: asyncio.Future[T]) -> None:
        if future.cancelled():
            self.error = ClosedError(effect="unknown")
            log.warning("closing the client has cancelled %s", self._purpose or "a background task")
        elif (error := future.exception()) is None:
            self._value = future.result()
        else:
            self.error = error
            if not isinstance(error, CoracleError):
                log.error("%s failed", self._purpose or "a background task", exc_info=error)
            elif self._purpose and not isinstance(error, ClosedError):
                log.warning("%s failed: %s", self._purpose, error)
        self.done.set()


def _new_selector() -> Any:
    """Prefers `poll`, which registers a socket without a system call that gives up the GIL."""
    if sys.platform == "win32":
        return selectors.DefaultSelector()
    # gevent's replacement would need a hub in this thread.
    poll = unpatched("select", "poll")
    return type("PollSelector", (selectors.PollSelector,), {"_selector_cls": poll})()


class _Loop(asyncio.SelectorEventLoop):
    def __init__(self, starvation: Starvation) -> None:
        selector = _new_selector()
        select = selector.select

        def select_and_report(timeout: float | None = None) -> Any:
            if timeout != 0:
                starvation.on_sleep()
            events = select(timeout)
            starvation.on_wake()
            return events

        selector.select = select_and_report
        super().__init__(selector)

    def time(self) -> float:
        return now()


class Background:
    """Runs tasks on a daemon thread that starts on demand.

    It takes the mutex only to start and end, because a signal handler can keep a caller inside.
    """

    def __init__(self, on_idle: Callable[[], Awaitable[None]]) -> None:
        self._on_idle = on_idle
        self._mutex = Mutex()
        self.starvation = Starvation()
        self._loop: _Loop | None = None
        self._thread: threading.Thread | None = None
        self._stopped = Signal()
        self._stopped.set()
        self._running: set[asyncio.Task[Any]] = set()
        self._queued: deque[tuple[Work[Any], Task[Any]]] = deque()
        self._log_relay = LogRelay()
        self._idle_since = 0.0
        self._deadline = math.inf

    def spawn[T](self, work: Work[T], purpose: str | None = None) -> Task[T]:
        """Starts `work`. Any thread may call this.

        Give a `purpose` unless the caller reports the task's error. The failure is then logged.
        """
        if sys.is_finalizing():  # No other thread runs any more.
            raise ClosedError("the interpreter is exiting")
        task = Task[T](purpose)
        is_own_thread = self._loop and asyncio._get_running_loop() is self._loop
        with contextlib.nullcontext() if is_own_thread else self._mutex:
            if self._loop is None:
                self._start_thread()
            assert self._loop
            self._queued.append((work, task))
            # The empty context keeps the caller's trace and request state out of long-lived tasks.
            self._loop.call_soon_threadsafe(self._start_queued, context=contextvars.Context())
        return task

    def stop(self, grace: float) -> Signal:
        """Lets the tasks finish for `grace` seconds, cancels the rest, and ends the thread."""
        with self._mutex:
            self._deadline = min(self._deadline, now() + grace)
            if self._loop:
                self._loop.call_soon_threadsafe(self._stop_if_idle)
            return self._stopped

    def join(self) -> None:
        """Waits for the last instructions of a thread that has reported that it stopped."""
        if self._thread and self._stopped.is_set:
            self._thread.join(1)

    def _start_thread(self) -> None:
        loop, previous, stopped = _Loop(self.starvation), self._stopped, Signal()
        self._idle_since = now()
        self.starvation.on_tick()  # A thread that cannot even start is late too.
        thread = start_os_thread(lambda: self._run(loop, previous, stopped), "coracle-keepalive")
        self._loop, self._thread, self._stopped = loop, thread, stopped

    def _run(self, loop: _Loop, previous_stopped: Signal, stopped: Signal) -> None:
        with self._mutex:
            if self._loop is not loop:  # An interrupt ended `_start_thread` halfway.
                loop.close()
                return
        # The previous thread may still be closing the connections that both would use.
        wait_in_os_thread((previous_stopped,))
        self._log_relay.attach()
        try:
            self.starvation.on_tick()
            loop.call_later(TICK, self._tick, loop)
            loop.run_forever()
            loop.run_until_complete(self._on_idle())
        finally:
            self.starvation.on_stop()
            loop.close()
            self._log_relay.flush()
            stopped.set()

    def _start_queued(self) -> None:
        # What is queued after a loop has stopped belongs to the next one.
        while self._queued and self._loop is asyncio.get_running_loop():
            self._start(*self._queued.popleft())

    def _start[T](self, work: Work[T], task: Task[T]) -> None:
        def finished(future: asyncio.Task[T]) -> None:
            self._running.discard(future)
            task.finish(future)
            self._idle_since = now()
            self._stop_if_idle()

        future = asyncio.create_task(work())
        self._running.add(future)
        future.add_done_callback(finished)

    def _tick(self, loop: _Loop) -> None:
        # Waking up also fires the timers that came due during a suspend.
        self.starvation.on_tick()
        loop.call_later(TICK, self._tick, loop)
        self._start_queued()  # An interrupt may have kept `spawn` from waking the loop.
        if now() >= self._deadline:
            for future in self._running:
                future.cancel()
        self._stop_if_idle()

    def _stop_if_idle(self) -> None:
        is_due = self._deadline < math.inf or now() >= self._idle_since + IDLE_TIMEOUT
        if self._running or not is_due:
            return

        with self._mutex:
            loop = asyncio.get_running_loop()
            if not self._queued and self._loop is loop:
                self._loop = None
                loop.stop()
