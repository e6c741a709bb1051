"""Keeps renewals that are due together from opening a connection each."""

from __future__ import annotations

import contextlib
from collections import OrderedDict
from collections.abc import AsyncIterator, Sequence

from ..runtime.signal import Signal, wait_async

_SLOTS = 8


class RenewalSlots:
    """Only the keep-alive thread may use it."""

    def __init__(self) -> None:
        self._free = _SLOTS
        self._waiting: OrderedDict[Signal, None] = OrderedDict()

    @contextlib.asynccontextmanager
    async def turn(self, patience: float, aborts: Sequence[Signal]) -> AsyncIterator[None]:
        """Runs the block anyway after `patience`, because a claim matters more than a socket."""
        granted = Signal()
        try:
            if self._free:
                self._free -= 1
                granted.set()
            else:
                self._waiting[granted] = None
                await wait_async((granted, *aborts), patience)
                self._waiting.pop(granted, None)
            yield
        finally:
            if not granted.is_set:
                self._waiting.pop(granted, None)
            elif self._waiting:
                self._waiting.popitem(last=False)[0].set()
            else:
                self._free += 1
