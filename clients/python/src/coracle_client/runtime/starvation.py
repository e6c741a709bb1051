"""Keeps the keep-alive thread running while other threads compete for the GIL.

A thread gives up the GIL at every system call, and then waits about one switch interval (5 ms) for
each computing thread. A renewal makes several such calls, so the renewals of 16 computing threads
can take longer than their TTL. A keep-alive thread that wakes up late therefore shortens the
switch interval of the process, but only until it sleeps again.
"""

import math
import os
import sys
from collections import deque

from ..clock import TICK, now

_SHORT_INTERVAL = 0.0005
"""Every waiting thread wakes up once per interval, so a shorter one costs more than it gains."""
_LATE = 0.02
"""A thread that wakes up this many seconds late is probably competing for the GIL."""
_MEMORY = 15.0
"""For how many seconds a late wake-up counts."""
_NOTABLE_DELAY = 0.5


class _SwitchInterval:
    """The setting that all clients share. A race between them only ends a short interval early."""

    def __init__(self) -> None:
        self._normal = sys.getswitchinterval()
        self._short: float | None = None

    def shorten(self) -> None:
        if (current := sys.getswitchinterval()) > 2 * _SHORT_INTERVAL:
            self._normal = current
            sys.setswitchinterval(_SHORT_INTERVAL)
            self._short = _SHORT_INTERVAL

    def restore(self) -> None:
        # Any other value is one that the application has set meanwhile.
        if self._short and math.isclose(sys.getswitchinterval(), self._short, rel_tol=0.05):
            # The interpreter truncates to microseconds.
            sys.setswitchinterval(self._normal + 1e-7)


_interval = _SwitchInterval()
if sys.platform != "win32":
    os.register_at_fork(after_in_child=_interval.restore)


class Starvation:
    """Measures how late the keep-alive thread's ticks are."""

    def __init__(self) -> None:
        self._due = math.inf
        self._delays: deque[tuple[float, float]] = deque(maxlen=int(_MEMORY / TICK))
        self._is_hurrying = False

    def on_tick(self) -> None:
        time = now()
        if time - self._due > _LATE:
            self._delays.append((time, time - self._due))
        self._due = time + TICK

    def on_wake(self) -> None:
        if self._delays and now() < self._delays[-1][0] + _MEMORY:
            self._is_hurrying = True
            _interval.shorten()

    def on_sleep(self) -> None:
        if self._is_hurrying:
            self._is_hurrying = False
            _interval.restore()

    def on_stop(self) -> None:
        self._due = math.inf
        self.on_sleep()

    def _worst_delay(self) -> float:
        """Returns the longest time for which the thread recently could not run."""
        time = now()
        recent = [delay for at, delay in self._delays.copy() if time < at + _MEMORY]
        return max(time - self._due, *recent, 0.0)

    def describe(self) -> str:
        """Returns the cause of a missed renewal if that is in this process, or an empty string."""
        if (delay := self._worst_delay()) < _NOTABLE_DELAY:
            return ""
        return (
            f"the keep-alive thread could not run for {delay:.1f} s, because other threads held "
            "the GIL or the process was paused; use a longer TTL, or compute in another process"
        )
