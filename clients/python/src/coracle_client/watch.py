"""Watches: a snapshot, then every change once and in order, with gaps reported."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Generic, TypeVar

from .duration import Duration
from .generated.models import Event
from .model import Model
from .runtime.engine import Core
from .stream import Reader

M = TypeVar("M", bound=Model)


@dataclass(frozen=True)
class Snapshot(Generic[M]):  # noqa: UP046 (released with this base class)
    """The complete state at a revision. It replaces any local copy."""

    revision: int
    items: list[M]


@dataclass(frozen=True)
class Change:
    """All events of one revision."""

    revision: int
    events: list[Event]


@dataclass(frozen=True)
class Gap:
    """The updates after the position `start`, up to and including `end`, are lost.

    A watch continues with a snapshot, and a topic with its oldest retained message. `end` is 0
    if the client has switched to another cluster, where the stream starts again.
    """

    start: int
    end: int


Update = Snapshot[M] | Change | Gap


class WatchFrames[M: Model]:
    def __init__(self, model: type[M], after: int | None) -> None:
        self._model, self._after = model, after
        self._parts: list[M] = []
        self._awaits_snapshot = after is None
        self._was_restored = False

    def resume(self) -> Mapping[str, object]:
        self._parts = []
        if self._awaits_snapshot:
            return {}
        return {"after": self._after, "on_gap": "snapshot" if self._was_restored else None}

    def recover_from_restore(self) -> bool:
        is_first, self._was_restored = not self._was_restored, True
        return is_first

    def start_over(self) -> Sequence[Update[M]]:
        last, self._after = self._after, None
        self._awaits_snapshot, self._was_restored = True, False
        return () if last is None else [Gap(last, 0)]

    def handle(self, frame: Mapping[str, Any]) -> Sequence[Update[M]]:
        match frame["type"]:
            case "snapshot":
                self._parts += map(self._model.decode, frame["items"])
                # Resuming after part of a snapshot would lose its remaining items.
                self._awaits_snapshot = bool(frame.get("more"))
                if not self._awaits_snapshot:
                    items, self._parts, self._was_restored = self._parts, [], False
                    self._after = frame["revision"]
                    return [Snapshot(frame["revision"], items)]
            case "change":
                events = [Event.decode(it) for it in frame["events"]]
                self._after = frame["revision"]
                return [Change(frame["revision"], events)]
            case "gap":
                self._awaits_snapshot = True
                return [Gap(frame["from"], frame["to"])]
            case "synced" | "progress" if not self._awaits_snapshot:
                self._after = frame["revision"]
        return ()


def open_watch[M: Model](
    core: Core, target: str, model: type[M], after: int | None, heartbeat: Duration | None
) -> Reader[Update[M]]:
    engine = core.engine
    return Reader(engine, engine.caller, target, WatchFrames(model, after), heartbeat)
