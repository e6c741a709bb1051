"""Activity across the cluster: its summary, the names that change, and past events."""

from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, TypedDict, Unpack

from .duration import Duration, milliseconds
from .generated.models import ChangedNames, History, HistoryEvent, Summary
from .runtime.blocking import blocking, run
from .runtime.engine import Core
from .stream import AsyncStream, FrameHandler, Reader, Stream
from .transport.request import read, with_query
from .watch import Gap


@dataclass(frozen=True)
class Changed:
    """The objects that have changed since the previous update, up to a revision."""

    revision: int
    changes: list[ChangedNames]


class _Selection(TypedDict, total=False):
    families: str | Sequence[str] | None
    """Resource types, such as `locks` and `kv`. The default is all."""
    prefix: str | None
    name: str | None
    """An exact name: the key for `kv`, or the ID for `sessions`."""


class ChangesOptions(_Selection, total=False):
    interval: Duration | None
    """The shortest time between two updates. The default is 500 ms."""
    after: int | None
    """The revision to start after. The default is the current one."""
    heartbeat: Duration | None


class HistoryFilter(_Selection, total=False):
    item: str | None
    """A message, instance, member or subscription."""
    ops: str | Sequence[str] | None
    """Operations, such as `acquired` and `broken`. The default is all."""
    principal: str | None
    """The user or token that made the change, such as `user:ann`."""


def _commas(names: str | Sequence[str] | None) -> str | None:
    return names if isinstance(names, str) else ",".join(names or ()) or None


class _ChangedFrames(FrameHandler[Changed | Gap]):
    """Needs no recovery from a restore, which the server reports as a gap."""

    def __init__(self, after: int | None) -> None:
        self._after = after

    def resume(self) -> Mapping[str, object]:
        return {"after": self._after}

    def start_over(self) -> Sequence[Changed | Gap]:
        if self._after is None:
            return ()
        # From revision 0, no change is lost while the application reloads.
        last, self._after = self._after, 0
        return [Gap(last, 0)]

    def handle(self, frame: Mapping[str, Any]) -> Sequence[Changed | Gap]:
        match frame["type"]:
            case "changed":
                changes = [ChangedNames.decode(it) for it in frame["changes"]]
                self._after = frame["revision"]
                return [Changed(frame["revision"], changes)]
            case "gap":
                self._after = frame["to"]
                return [Gap(frame["from"], frame["to"])]
            case "synced" | "progress":
                self._after = frame["revision"]
        return ()


class _SummaryFrames(FrameHandler[Summary]):
    """Each summary is complete, so there is no position to resume from."""

    def resume(self) -> Mapping[str, object]:
        return {}

    def start_over(self) -> Sequence[Summary]:
        return ()

    def handle(self, frame: Mapping[str, Any]) -> Sequence[Summary]:
        return [Summary.decode(frame["summary"])] if frame["type"] == "summary" else ()


def _history_target(
    *,
    families: str | Sequence[str] | None = None,
    prefix: str | None = None,
    name: str | None = None,
    item: str | None = None,
    ops: str | Sequence[str] | None = None,
    principal: str | None = None,
) -> str:
    selection = {"family": _commas(families), "prefix": prefix, "name": name}
    query = {**selection, "item": item, "op": _commas(ops), "principal": principal, "limit": 1000}
    return with_query("/v1/history", query)


class _Activity:
    _core: Core

    def _summaries(self) -> Reader[Summary]:
        engine = self._core.engine
        return Reader(engine, engine.caller, "/v1/summary", _SummaryFrames(), 5)

    def _changes(
        self,
        *,
        families: str | Sequence[str] | None = None,
        prefix: str | None = None,
        name: str | None = None,
        interval: Duration | None = None,
        after: int | None = None,
        heartbeat: Duration | None = None,
    ) -> Reader[Changed | Gap]:
        query = {"family": _commas(families), "prefix": prefix, "name": name}
        target = with_query("/v1/changes", query | {"interval": milliseconds(interval, "interval")})
        engine = self._core.engine
        return Reader(engine, engine.caller, target, _ChangedFrames(after), heartbeat)

    async def _history_page(self, target: str, cursor: str | None) -> History:
        return (await self._core.send(read(target, {"cursor": cursor}))).decode(History)


class AsyncActivity(_Activity):
    """The methods of `AsyncCoracle` that cover the whole cluster."""

    async def summary(self) -> Summary:
        """Returns the cluster's health, its object counts, and what needs attention."""
        return (await self._core.send(read("/v1/summary"))).decode(Summary)

    def watch_summary(self) -> AsyncStream[Summary]:
        """Streams a summary about every 2 s. Its `samples` are omitted if they are unchanged."""
        return AsyncStream(self._summaries())

    def changes(self, **options: Unpack[ChangesOptions]) -> AsyncStream[Changed | Gap]:
        """Streams the names of the objects that change. After a `Gap`, any may have changed."""
        return AsyncStream(self._changes(**options))

    async def history(self, **filters: Unpack[HistoryFilter]) -> AsyncIterator[HistoryEvent]:
        """Yields past events without their values, newest first. It reads pages as needed."""
        target, cursor = _history_target(**filters), None
        while True:
            page = await self._history_page(target, cursor)
            for event in page.items:
                yield event
            if (cursor := page.next_cursor) is None:
                return


class Activity(_Activity):
    """The blocking form of `AsyncActivity`."""

    summary = blocking(AsyncActivity.summary)

    def watch_summary(self) -> Stream[Summary]:
        """Streams a summary about every 2 s. Its `samples` are omitted if they are unchanged."""
        return Stream(self._summaries())

    def changes(self, **options: Unpack[ChangesOptions]) -> Stream[Changed | Gap]:
        """Streams the names of the objects that change. After a `Gap`, any may have changed."""
        return Stream(self._changes(**options))

    def history(self, **filters: Unpack[HistoryFilter]) -> Iterator[HistoryEvent]:
        """Yields past events without their values, newest first. It reads pages as needed."""
        target, cursor = _history_target(**filters), None
        while True:
            page = run(self._history_page(target, cursor))
            yield from page.items
            if (cursor := page.next_cursor) is None:
                return
