"""A one-time notification between threads and event loops."""

import asyncio
import contextlib
import math
import operator
from collections.abc import Callable, Iterable, Sequence
from importlib import import_module

from ..clock import TICK, now
from .threads import patching_gevent, unpatched

Callback = Callable[[], object]
_IS_SET = operator.attrgetter("is_set")


class Signal:
    """A flag that is set once. It takes no lock, so a fork or interrupt cannot leave it stuck."""

    __slots__ = ("_callbacks", "is_set")

    def __init__(self) -> None:
        self.is_set = False
        self._callbacks: dict[Callback, None] = {}

    def set(self) -> None:
        """Sets the flag, and runs each callback once in this thread."""
        self.is_set = True
        while self._callbacks:
            try:
                callback, _ = self._callbacks.popitem()
            except KeyError:  # Another thread has taken the last one.
                return
            callback()

    def subscribe(self, callback: Callback) -> None:
        """Calls `callback` when the flag is set, or now if it already is. It must not block."""
        self._callbacks[callback] = None
        if self.is_set:
            self.set()

    def unsubscribe(self, callback: Callback) -> None:
        self._callbacks.pop(callback, None)


class OnAny:
    """Subscribes a callback to several signals for the duration of a `with` block."""

    __slots__ = ("_callback", "_signals")

    def __init__(self, signals: Sequence[Signal], callback: Callback) -> None:
        self._signals, self._callback = signals, callback

    def __enter__(self) -> None:
        for signal in self._signals:
            signal.subscribe(self._callback)

    def __exit__(self, *exc_info: object) -> None:
        for signal in self._signals:
            signal.unsubscribe(self._callback)


def any_set(signals: Iterable[Signal]) -> bool:
    return any(map(_IS_SET, signals))


def on_loop(loop: asyncio.AbstractEventLoop, callback: Callback) -> Callback:
    """Returns a function for any thread that schedules `callback`, unless the loop has closed."""

    def schedule() -> None:
        with contextlib.suppress(RuntimeError):
            # A loop that is running the calling task needs no system call to wake it.
            if asyncio._get_running_loop() is loop and asyncio.current_task(loop):
                loop.call_soon(callback)
            else:
                loop.call_soon_threadsafe(callback)

    return schedule


def wait_blocking(signals: Sequence[Signal], timeout: float = math.inf) -> None:
    """Blocks the thread or greenlet until a signal is set or `timeout` seconds have passed."""
    if not (gevent := patching_gevent()):
        wait_in_os_thread(signals, timeout)
        return
    end, loop, woken = now() + timeout, gevent.get_hub().loop, import_module("gevent.event").Event()
    with OnAny(signals, lambda: loop.run_callback_threadsafe(woken.set)):
        while not any_set(signals) and (left := end - now()) > 0:
            woken.wait(min(left, 5 * TICK))


def wait_in_os_thread(signals: Sequence[Signal], timeout: float = math.inf) -> None:
    """Like `wait_blocking`, but it also blocks the thread's other greenlets."""
    # An `Event` would deadlock if a signal handler set it while this thread holds its inner lock.
    asleep = unpatched("_thread", "allocate_lock")()
    asleep.acquire()

    def wake() -> None:
        with contextlib.suppress(RuntimeError):
            asleep.release()

    end = now() + timeout
    with OnAny(signals, wake):
        while (left := end - now()) > 0 and not asleep.acquire(timeout=min(left, 5 * TICK)):
            pass


async def wait_async(signals: Sequence[Signal], timeout: float = math.inf) -> None:
    """Suspends the task until a signal is set or `timeout` seconds have passed."""
    if any_set(signals):
        return
    loop = asyncio.get_running_loop()
    woken = loop.create_future()

    def wake() -> None:
        if not woken.done():
            woken.set_result(None)

    timer = loop.call_later(timeout, wake) if timeout < math.inf else None
    try:
        with OnAny(signals, on_loop(loop, wake)):
            await woken
    finally:
        if timer:
            timer.cancel()
