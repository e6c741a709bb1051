"""Records what happens during one scenario, and wakes the step that waits for it."""

import asyncio
import time
from collections.abc import Callable

from .matching import Failure

# Longer than a client's default call timeout. Only a failing scenario waits this long.
DEADLINE = 40.0


class Timeline:
    def __init__(self) -> None:
        self.lines: list[str] = []
        self.fatal: str | None = None
        self._start = time.monotonic()
        self._changed = asyncio.Event()

    def now(self) -> float:
        """Returns the seconds since the scenario started."""
        return time.monotonic() - self._start

    def record(self, source: str, text: str) -> None:
        self.lines.append(f"{self.now():7.2f} {source:<8} {text}")
        self.notify()

    def notify(self) -> None:
        self._changed.set()

    def abort(self, reason: str) -> None:
        """Fails the scenario from a background task."""
        self.fatal = self.fatal or reason
        self.notify()

    async def wait[T](
        self, probe: Callable[[], T | None], what: str, within: float = DEADLINE
    ) -> T:
        """Returns the first result of `probe` that is not `None`."""
        end = self.now() + within
        while (found := probe()) is None:
            if self.fatal:
                raise Failure(self.fatal)
            if self.now() >= end:
                raise Failure(f"waited {within:g} s for {what}")
            self._changed.clear()
            timer = asyncio.get_running_loop().call_later(end - self.now(), self.notify)
            await self._changed.wait()
            timer.cancel()
        return found
