"""Keeps a resolver's instances current, by applying the changes of a watch."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any

from ..clock import now
from ..errors import CoracleError, ProtocolError
from ..generated.models import Event, Instance
from ..local_copy import LocalCopy
from ..runtime.engine import Core, Engine
from ..runtime.log import log
from ..runtime.signal import OnAny, Signal, any_set, wait_async
from ..stream import Reader
from ..transport.request import with_query
from ..transport.retry import Backoff
from ..watch import Change, Snapshot, Update, WatchFrames
from .picker import Picker

_HEARTBEAT = 5.0
_MIN_INTERVAL = 0.1
"""The least time between two downloads of all instances."""

_Load = Callable[[Sequence[Instance], str | None], Awaitable[None]]
"""Receives all instances, and the service's strategy."""


class _ServiceFrames(WatchFrames[Instance]):
    strategy: str | None = None

    def handle(self, frame: Mapping[str, Any]) -> Sequence[Update[Instance]]:
        if frame["type"] == "snapshot" and (not self._parts or "strategy" in frame):
            self.strategy = frame.get("strategy")
        return super().handle(frame)


def _instance(event: Event) -> Instance | None:
    try:
        return None if event.value is None else Instance.decode(event.value.json())
    except ValueError:
        raise ProtocolError(f"the event of the instance {event.item!r} is invalid") from None


class InstanceCopy(LocalCopy[Picker]):
    def __init__(self, core: Core, name: str, path: str, filters: Mapping[str, object]) -> None:
        super().__init__(core, f"the resolver of {name!r}")
        self.name, self._target = name, with_query(path, {**filters, "healthy": True})
        self._reader: Reader[Update[Instance]] | None = None
        self._error: CoracleError | None = None

    @property
    def error(self) -> CoracleError | None:
        reader = self._reader
        return (reader.outage if reader else None) or self._error

    async def _follow(
        self, engine: Engine, stop: Signal, publish: Callable[[Picker], None]
    ) -> None:
        aborts, backoff, picker = (stop, engine.closed), Backoff(), Picker()

        async def load(instances: Sequence[Instance], strategy: str | None) -> None:
            nonlocal backoff
            async with self._changing():
                picker.replace(instances, strategy)
            self._error, backoff = None, Backoff()
            publish(picker)

        while not any_set(aborts):
            started = now()
            try:
                await self._watch(engine, stop, picker, load)
            except CoracleError as error:
                if any_set(aborts) or not self._has_state:
                    raise
                log.warning("%s may be out of date: %s", self._description, error)
                self._error = error
                await wait_async(aborts, backoff.next(error))
            await wait_async(aborts, started + _MIN_INTERVAL - now())

    async def _watch(self, engine: Engine, stop: Signal, picker: Picker, load: _Load) -> None:
        """Applies one watch, until it is stopped or cannot keep the copy current."""
        frames = _ServiceFrames(Instance, None)
        reader = self._reader = Reader[Update[Instance]](
            engine,
            engine.keepalive,
            self._target,
            frames,
            _HEARTBEAT,
            is_endless=True,
            copy=self._description,
            has_worked=self._has_state,
        )
        try:
            with OnAny((stop,), reader.stopped.set):
                while update := await reader.next():
                    if isinstance(update, Snapshot):
                        await load(update.items, frames.strategy)
                    elif isinstance(update, Change):
                        # Only a snapshot has the strategy.
                        if any(it.op in ("configured", "reset") for it in update.events):
                            return
                        changes = [(it.item, _instance(it)) for it in update.events if it.item]
                        async with self._changing():
                            for id, instance in changes:
                                picker.set(id, instance)
        finally:
            self._reader = None
            reader.disconnect()
