"""A clock for deadlines that keeps running while the machine is suspended."""

import sys
import time
from collections.abc import Callable
from functools import partial

TICK = 0.2
"""How often timers are compared with the clock, because the system's timers stop in a suspend."""


class SuspendAwareClock:
    """Monotonic time plus every forward jump of the wall clock.

    A suspend looks like such a jump. A real jump can only make a claim end early, which is safe.
    """

    def __init__(self, monotonic: Callable[[], float], wall: Callable[[], float]) -> None:
        self._monotonic, self._wall = monotonic, wall
        self._state = (wall() - monotonic(), 0.0)

    def __call__(self) -> float:
        offset, skipped = self._state
        wall = self._wall()
        monotonic = self._monotonic()
        jump = wall - monotonic - offset
        if abs(jump) > TICK:
            skipped += max(jump, 0.0)
            self._state = (offset + jump, skipped)
        return monotonic + skipped


now: Callable[[], float]
"""Returns the seconds since an arbitrary start."""
if sys.platform == "linux":
    now = partial(time.clock_gettime, time.CLOCK_BOOTTIME)
else:
    now = SuspendAwareClock(time.monotonic, time.time)
