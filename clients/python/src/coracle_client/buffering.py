"""Detects a proxy that holds back a stream, and then turns each response into a long poll."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from .clock import now
from .runtime.signal import Signal
from .transport.endpoints import Route
from .transport.routes import PROBE_INTERVAL
from .transport.wire import Reminder

_BUFFERED_PAUSE = 2.5
"""How long a responsive node may send nothing on a stream that has not caught up yet."""
_UNBUFFERED_PAUSE = 0.5
"""A pause between two frames of one response which shows that the first was not held back."""
_POLL_FRAMES = 2
"""The frame `synced`, and one more."""
_BRIEF_HEARTBEAT = 1.0


class Buffering:
    """What one stream knows about its proxy. Call `connect` before each request."""

    def __init__(self, heartbeat: float) -> None:
        self._usual_heartbeat = self.heartbeat = heartbeat
        self._is_buffered = False
        self._frames = _POLL_FRAMES
        self.limit: int | None = None
        self.held_back = Signal()
        """Set when the current response turns out to be buffered."""
        self._is_suspect = self._has_frames = self._is_in_snapshot = False

    def connect(self, *, is_first: bool) -> None:
        """Chooses the `limit` and `heartbeat` of the next response."""
        self._is_buffered |= self.held_back.is_set
        self.held_back = Signal()
        self.limit = self._frames if self._is_buffered else None
        # Heartbeats use up the frames that a snapshot or a caller's start does not need.
        is_awaited = self._is_buffered and (is_first or self._frames > _POLL_FRAMES)
        self.heartbeat = _BRIEF_HEARTBEAT if is_awaited else self._usual_heartbeat
        self._is_suspect = not self._is_buffered
        self._has_frames = self._is_in_snapshot = False

    @property
    def silence(self) -> float:
        """How long a read may take. A short heartbeat must not end it before the cause is found."""
        least = _BUFFERED_PAUSE + PROBE_INTERVAL if self._is_suspect else 1.0
        return max(2.5 * self.heartbeat, least)

    @property
    def head_delay(self) -> float:
        """How much longer than usual the response's head may take."""
        return (self.limit + 0.5) * self.heartbeat if self.limit else 0.0

    def reminders(self, route: Route) -> tuple[Reminder, ...]:
        """Returns the check for a wait for data that starts now."""
        started, held_back = now(), self.held_back

        def check() -> None:
            if route.last_heard > started:
                held_back.set()

        return (Reminder(started + _BUFFERED_PAUSE, check),) if self._is_suspect else ()

    def on_data(self, waited: float) -> None:
        if self._has_frames and waited > _UNBUFFERED_PAUSE:
            self._is_buffered = False

    def ends_poll(self, frame: Mapping[str, Any]) -> bool:
        """Records a frame, and returns whether the next response simply continues this one."""
        kind = frame["type"]
        if self.limit and kind == "bye" and frame.get("reason") == "limit":
            self._frames = 2 * self._frames if self._is_in_snapshot else _POLL_FRAMES
            return True
        self._is_suspect &= kind not in ("synced", "summary")
        self._has_frames = True
        self._is_in_snapshot = kind == "snapshot" and bool(frame.get("more"))
        return False
