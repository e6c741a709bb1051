"""Runs an instance's health check, and turns the results of its probes into a status."""

import asyncio
import inspect
import random
import re
from collections.abc import Callable, Sequence
from typing import NamedTuple

from ..clock import now
from ..duration import Duration, milliseconds, seconds
from ..errors import InvalidError
from ..runtime.signal import Signal, any_set, on_loop, wait_async
from ..runtime.threads import ThreadStarter, thread_starter

NOTE_BYTES = 256
FAILURES_TO_CHANGE = 3
SUCCESSES_TO_CHANGE = 2
STARTUP_PAUSES = (0.1, 1.0)
"""While the instance is starting, the pause between probes doubles from one to the other."""

Probe = Callable[[], object]


class HealthWarning(Exception):
    """A health check raises this if the instance still works, but needs attention."""


class Health(NamedTuple):
    status: str
    note: str | None = None


def to_note(text: str) -> str | None:
    """Makes a valid note of any text."""
    data = re.sub(r"[\x00-\x1f\x7f-\x9f]", " ", text).strip().encode(errors="replace")
    if len(data) > NOTE_BYTES:
        return data[: NOTE_BYTES - 3].decode(errors="ignore") + "..."
    return data.decode() or None


def overrides_check(status: object) -> bool:
    return status in ("maintenance", "draining")


class _ProbeCall:
    """One call of the probe: in a task of `loop`, or without one in a thread of its own."""

    def __init__(
        self, probe: Probe, loop: asyncio.AbstractEventLoop | None, start_thread: ThreadStarter
    ) -> None:
        self._probe, self._loop = probe, loop
        self._task: asyncio.Task[None] | None = None
        self.done = Signal()
        self.result = Health("critical", "the health check was cancelled")
        if loop:
            on_loop(loop, self._start_task)()
            return
        try:
            start_thread(self._call)
        except RuntimeError as error:
            self._fail(error)
            self.done.set()

    def cancel(self) -> None:
        """Cancels a task. A thread cannot be cancelled."""
        if self._loop and not self.done.is_set:
            on_loop(self._loop, lambda: self._task and self._task.cancel())()

    def _start_task(self) -> None:
        self._task = asyncio.create_task(self._call_async())
        self._task.add_done_callback(lambda _: self.done.set())

    async def _call_async(self) -> None:
        try:
            value = self._probe()
            self._finish(await value if inspect.isawaitable(value) else value)
        except Exception as error:
            self._fail(error)

    def _call(self) -> None:
        try:
            self._finish(self._probe())
        except Exception as error:
            self._fail(error)
        finally:
            self.done.set()

    def _finish(self, value: object) -> None:
        if inspect.iscoroutine(value):
            value.close()
            raise InvalidError("the health check returned a coroutine that nothing awaits")
        if value is None or value:
            self.result = Health("passing")
        else:
            self.result = Health("critical", to_note(f"the health check returned {value!r}"))

    def _fail(self, error: Exception) -> None:
        status = "warning" if isinstance(error, HealthWarning) else "critical"
        self.result = Health(status, to_note(str(error)) or type(error).__name__)


class HealthCheck:
    """Apart from the probe itself, it runs on the keep-alive thread."""

    def __init__(
        self,
        probe: Probe,
        interval: Duration,
        timeout: Duration,
        loop: asyncio.AbstractEventLoop | None,
    ) -> None:
        if not callable(probe) or (loop is None and inspect.iscoroutinefunction(probe)):
            raise InvalidError("check must be a function, and may be async only with AsyncCoracle")
        self._probe, self._loop = probe, loop
        self._start_thread = thread_starter("coracle-health-check")
        self._interval = seconds(interval, "check_interval")
        self._timeout = seconds(timeout, "check_timeout")
        if min(self._interval, self._timeout) < 0.001:
            raise InvalidError("check_interval and check_timeout must be at least 1 ms")
        self.health = Health("starting")
        """The result that last changed the status."""
        self.has_succeeded = False
        self._failures = self._successes = 0
        self._call: _ProbeCall | None = None

    async def run(self, aborts: Sequence[Signal], on_change: Callable[[], None]) -> None:
        # The quick probes at startup must not make a slow start critical sooner than normal ones.
        early_until = now() + self._interval * FAILURES_TO_CHANGE
        startup_pause = STARTUP_PAUSES[0]
        while not any_set(aborts):
            if self.record(await self._probe_once(aborts), is_early=now() < early_until):
                on_change()
            is_starting = self.health.status == "starting"
            pause = min(startup_pause, self._interval) if is_starting else self._interval
            startup_pause = min(startup_pause * 2, STARTUP_PAUSES[1])
            await wait_async(aborts, pause * random.uniform(0.9, 1.1))

    async def _probe_once(self, aborts: Sequence[Signal]) -> Health:
        timed_out = Health(
            "critical", f"the health check timed out after {milliseconds(self._timeout)}"
        )
        # Calls never pile up: an overdue one must end first, and its result is discarded.
        if self._call and not await self._ends(self._call, aborts):
            return timed_out
        self._call = _ProbeCall(self._probe, self._loop, self._start_thread)
        return self._call.result if await self._ends(self._call, aborts) else timed_out

    async def _ends(self, call: _ProbeCall, aborts: Sequence[Signal]) -> bool:
        """Waits for a call, and cancels it at the timeout."""
        await wait_async((call.done, *aborts), self._timeout)
        has_ended = call.done.is_set
        call.cancel()
        return has_ended

    def record(self, result: Health, *, is_early: bool) -> bool:
        """Applies a probe's result. Returns whether the status changed."""
        is_success, differs = result.status != "critical", result.status != self.health.status
        self._successes = self._successes + 1 if differs and is_success else 0
        self._failures = self._failures + 1 if differs and not is_success else 0
        if is_success:
            changes = not self.has_succeeded or self._successes >= SUCCESSES_TO_CHANGE
        else:
            changes = self._failures >= FAILURES_TO_CHANGE and (self.has_succeeded or not is_early)
        if changes:
            self.health, self._failures, self._successes = result, 0, 0
            self.has_succeeded |= is_success
        return changes
