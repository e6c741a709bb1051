"""Keeps renewals that are due together from opening a connection each."""

from __future__ import annotations

import contextlib
from collections import OrderedDict
from collections.abc import AsyncIterator, Sequence

from ..runtime.signal import Signal, wait_async

USUAL_RENEWALS = 8
"""How many connections the renewals share while the cluster keeps up."""
MAX_RETRIES = 128
"""Limits renewals that follow a failed one. At a starved node, more would only time out."""


class RenewalSlots:
    """Only the keep-alive thread may use it."""

    def __init__(self, count: int) -> None:
        self._free = count
        self._waiting: OrderedDict[Signal, None] = OrderedDict()

    @contextlib.asynccontextmanager
    async def turn(self, patience: float, aborts: Sequence[Signal]) -> AsyncIterator[bool]:
        """Runs the block after `patience` at the latest, and yields whether it has a slot."""
        granted = Signal()
        try:
            if self._free:
                self._free -= 1
                granted.set()
            else:
                self._waiting[granted] = None
                await wait_async((granted, *aborts), patience)
                self._waiting.pop(granted, None)
            yield granted.is_set
        finally:
            if not granted.is_set:
                self._waiting.pop(granted, None)
            elif self._waiting:
                self._waiting.popitem(last=False)[0].set()
            else:
                self._free += 1
