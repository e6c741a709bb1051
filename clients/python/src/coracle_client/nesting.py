"""Tells the cluster which locks an acquire is nested in, so that it can detect deadlocks.

A block encloses an acquire only if it certainly waits for it: the frame of its `with` statement is
on the call stack, in the same task. Neither a thread nor a context shows that. A pool thread serves
other requests while a generator's block is suspended, and a new task inherits the context.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Callable
from types import FrameType
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from .claim import Claim

_MAX_SESSIONS = 32


class Nesting(NamedTuple):
    """The claims that enclose a claim, outermost first."""

    detected: tuple[Claim, ...] = ()
    declared: tuple[Claim, ...] = ()

    def header(self, own_session: str) -> str:
        held = (it.session.id for it in (*self.detected, *self.declared) if it.loss() is None)
        sessions = [it for it in dict.fromkeys(held) if it != own_session]
        return ", ".join(sessions[-_MAX_SESSIONS:])


class LockBlocks:
    """The open `with` blocks of one client's locks."""

    def __init__(self) -> None:
        self._by_frame: dict[FrameType, dict[Claim, object]] = {}

    def add(self, claim: Claim, frame: FrameType) -> Callable[[], None]:
        """Records a block, and returns the function that removes it."""
        blocks = self._by_frame.setdefault(frame, {})
        blocks[claim] = _current_task()

        def remove() -> None:
            blocks.pop(claim, None)
            if not blocks:
                self._by_frame.pop(frame, None)

        return remove

    def nesting(self, within: Claim | None) -> Nesting:
        """Returns what encloses an acquire by the caller."""
        detected: list[Claim] = []
        task = _current_task()
        frame = sys._getframe() if self._by_frame else None
        while frame:
            if blocks := self._by_frame.get(frame):
                for claim, entered_by in reversed(blocks.copy().items()):
                    # What was detected around its acquire may be on another thread by now.
                    if entered_by is task:
                        detected[:0] = (*claim.nesting.declared, claim)
            frame = frame.f_back
        declared = (*within.nesting.detected, *within.nesting.declared, within) if within else ()
        return Nesting(_still_held(tuple(detected)), _still_held(declared))


def _still_held(claims: tuple[Claim, ...]) -> tuple[Claim, ...]:
    return tuple(it for it in dict.fromkeys(claims) if it.loss() is None)


def _current_task() -> object:
    try:
        return asyncio.current_task()
    except RuntimeError:
        return None
