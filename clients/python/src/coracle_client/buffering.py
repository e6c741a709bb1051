"""Detects a proxy that holds back a stream, and then turns each response into a long poll.

A slow response looks the same, so polling lasts only until the next attempt to stream.
"""

from collections.abc import Mapping
from typing import Any

from .clock import now
from .runtime.log import log
from .runtime.signal import Signal
from .transport.endpoints import Route
from .transport.routes import PROBE_INTERVAL
from .transport.wire import Reminder

_BUFFERED_PAUSE = 2.5
"""How long a responsive node may send nothing on a stream that has not caught up yet."""
_POLLING = (2.0, 8.0, 32.0, 60.0)
"""How long a stream polls after each consecutive attempt to stream that was held back."""
_POLL_FRAMES = 2
"""The frame `synced`, and one more."""
_BRIEF_HEARTBEAT = 1.0


class Buffering:
    """What one stream knows about its proxy. Call `connect` before each request."""

    def __init__(self, heartbeat: float) -> None:
        self._usual_heartbeat = self.heartbeat = heartbeat
        self._polls_until = 0.0
        self._times_held_back = 0
        self._frames = _POLL_FRAMES
        self.limit: int | None = None
        self.held_back = Signal()
        """Set when the current response turns out to be buffered."""
        self._is_suspect = self._is_in_snapshot = False

    def connect(self, *, is_first: bool) -> None:
        """Chooses the `limit` and `heartbeat` of the next response."""
        if self.held_back.is_set:
            self._start_polling()
        is_buffered = now() < self._polls_until or self._frames > _POLL_FRAMES

        self.held_back = Signal()
        self.limit = self._frames if is_buffered else None
        # Heartbeats use up the frames that a snapshot or a caller's start does not need.
        is_awaited = is_buffered and (is_first or self._frames > _POLL_FRAMES)
        self.heartbeat = _BRIEF_HEARTBEAT if is_awaited else self._usual_heartbeat
        self._is_suspect = not is_buffered
        self._is_in_snapshot = False

    def _start_polling(self) -> None:
        self._polls_until = now() + _POLLING[min(self._times_held_back, len(_POLLING) - 1)]
        if self._times_held_back == 1:
            log.warning(
                "a stream is held back, so it polls and may fall behind; "
                "turn off response buffering in the proxy"
            )
        self._times_held_back += 1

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

    def ends_poll(self, frame: Mapping[str, Any]) -> bool:
        """Records a frame, and returns whether the next response simply continues this one."""
        kind = frame["type"]
        if self.limit and kind == "bye" and frame.get("reason") == "limit":
            self._frames = 2 * self._frames if self._is_in_snapshot else _POLL_FRAMES
            return True
        if self._is_suspect and kind in ("synced", "summary"):
            self._is_suspect = False
            self._times_held_back = 0
        self._is_in_snapshot = kind == "snapshot" and bool(frame.get("more"))
        return False
