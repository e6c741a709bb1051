"""Keeps renewals that are due together from opening a connection each."""

import contextlib
import heapq
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass, field

from ..runtime.signal import Signal, wait_async

USUAL_RENEWALS = 8
"""How many connections the renewals share while the cluster keeps up."""
PEAK_RENEWALS = 256
"""More renewals in flight would spend their time on handshakes, or keep a starved node starved."""
HEDGED_RENEWALS = 64
"""Each hedge takes another connection, and the attempt that loses closes its own."""


@dataclass(order=True)
class _Waiter:
    deadline: float
    granted: Signal = field(default_factory=Signal, compare=False)
    has_left: bool = field(default=False, compare=False)


class RenewalSlots:
    """Serves the earliest deadline first. Only one event loop may use it."""

    def __init__(self, count: int) -> None:
        self._free = count
        self._waiting: list[_Waiter] = []

    @contextlib.asynccontextmanager
    async def turn(
        self, patience: float, aborts: Sequence[Signal], *, deadline: float
    ) -> AsyncIterator[bool]:
        """Runs the block after `patience` at the latest, and yields whether it has a slot."""
        waiter = _Waiter(deadline)
        heapq.heappush(self._waiting, waiter)
        self._admit()
        try:
            if not waiter.granted.is_set:
                await wait_async((waiter.granted, *aborts), patience)
            waiter.has_left = True
            yield waiter.granted.is_set
        finally:
            waiter.has_left = True
            if waiter.granted.is_set:
                self._free += 1
                self._admit()

    def _admit(self) -> None:
        while self._free and self._waiting:
            waiter = heapq.heappop(self._waiting)
            if not waiter.has_left:
                self._free -= 1
                waiter.granted.set()
