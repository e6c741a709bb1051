"""Streams the changes to a client's own sessions. It runs on the keep-alive thread.

It only brings renewals forward. They decide what was lost, so a stream that fails or lags costs
time but no safety.
"""

import math
from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from typing import Any, Protocol

from .clock import now
from .duration import milliseconds
from .errors import CoracleError
from .generated.models import ChangedNames
from .runtime.engine import Engine
from .runtime.log import log
from .runtime.signal import Signal, wait_async
from .stream import Reader
from .transport.request import with_query

_INTERVAL = 0.25
"""Paces the frames, and the renewals that they bring forward."""
_HEARTBEAT = 5.0
_MAX_SESSIONS = 200
"""The most that the server accepts for one stream."""
_CHANGES = with_query("/v1/changes", {"family": "sessions", "interval": milliseconds(_INTERVAL)})


class Listener(Protocol):
    id: str
    ended: Signal
    known_revision: int

    def renew_now(self) -> None: ...


class _LossFrames:
    """Reports each frame as its revision, and the changed IDs or `None` if any may have changed."""

    def __init__(self, after: int | None) -> None:
        self._after = after

    def resume(self) -> Mapping[str, object]:
        return {"after": self._after}

    def recover_from_restore(self) -> bool:
        had_position, self._after = self._after is not None, None
        return had_position

    def start_over(self) -> Sequence[tuple[int, list[str] | None]]:
        self._after = None
        return ()

    def handle(self, frame: Mapping[str, Any]) -> Sequence[tuple[int, list[str] | None]]:
        kind, is_first = frame["type"], self._after is None
        if kind not in ("synced", "progress", "gap", "changed"):
            return ()
        revision = self._after = frame["to" if kind == "gap" else "revision"]
        changes = [ChangedNames.decode(it) for it in frame.get("changes", ())]
        ids = [id for it in changes for id in it.names or ()]
        # A stream says nothing about the time before it started.
        is_incomplete = is_first or kind == "gap"
        return [(revision, ids), (revision, None)] if is_incomplete else [(revision, ids)]


class LossChannel:
    """The sessions that share one stream."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._sessions: dict[str, Listener] = {}
        self._changed: set[str] = set()
        """The sessions that have changed, or may have."""
        self._position = 0
        """The revision up to which changes have been reported."""
        self._replace_at = 0.0
        """New sessions must not replace each stream before it has reported anything."""

    @classmethod
    def add(cls, engine: Engine, session: Listener) -> None:
        """Listens until the session ends."""
        with_room = (it for it in engine.loss_channels if len(it._sessions) < _MAX_SESSIONS)
        if (channel := next(with_room, None)) is None:
            channel = cls(engine)
            engine.loss_channels.append(channel)
            engine.background.spawn(channel._run)
        sessions = channel._sessions
        sessions[session.id] = session
        session.ended.subscribe(lambda: sessions.pop(session.id, None))

    async def _run(self) -> None:
        engine = self._engine
        stop = Signal()
        covered: set[str] = set()
        try:
            while not engine.closed.is_set and (sessions := self._sessions.copy()):
                added = [it for it in sessions.values() if it.id not in covered]
                if added and (now() >= self._replace_at or len(added) == len(sessions)):
                    stop.set()
                    stop = Signal()
                    covered = set(sessions)
                    self._doubt(added, self._position)
                    self._replace_at = math.inf
                    engine.background.spawn(partial(self._follow, list(sessions), stop))
                self._renew_changed()
                await wait_async((engine.closed,), _INTERVAL)
        finally:
            engine.loss_channels.remove(self)
            stop.set()

    def _renew_changed(self) -> None:
        due, self._changed = self._changed, set()
        for id in due:
            if session := self._sessions.get(id):
                session.renew_now()

    def _doubt(self, sessions: Iterable[Listener], revision: int) -> None:
        self._changed.update(it.id for it in sessions if it.known_revision < revision)

    async def _follow(self, covered: list[str], stop: Signal) -> None:
        engine = self._engine
        frames = _LossFrames(self._position or None)
        reader = Reader(
            engine, engine.keepalive, _CHANGES, frames, _HEARTBEAT, is_endless=True, has_worked=True
        )
        reader.headers["Coracle-Sessions"] = ",".join(covered)
        stop.subscribe(reader.stopped.set)

        try:
            while update := await reader.next():
                self._position, ids = update
                self._replace_at = min(self._replace_at, now() + 2 * _INTERVAL)
                if ids is None:
                    self._doubt(list(self._sessions.values()), self._position)
                elif ids:
                    self._doubt(filter(None, map(self._sessions.get, ids)), self._position)
                    # Through a buffering proxy, each frame has its own request, so the node cannot
                    # keep the interval.
                    await wait_async((stop,), _INTERVAL / 2)
        except CoracleError as error:
            if not engine.closed.is_set:
                log.warning("sessions cannot be watched, so only renewals detect a loss: %s", error)
        finally:
            reader.disconnect()
