"""Keeps a resolver's instances current, by applying the changes of a watch."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any

from ..clock import now
from ..errors import CoracleError, ProblemError, ProtocolError, has_code
from ..generated import codes
from ..generated.models import Event, Instance, ServiceInstances
from ..local_copy import LocalCopy
from ..runtime.background import log
from ..runtime.engine import Core, Engine
from ..runtime.signal import OnAny, Signal, any_set, wait_async
from ..stream import Reader
from ..transport.request import read, with_query
from ..transport.retry import WAIT_STEP, Backoff
from ..watch import Change, Snapshot, Update, WatchFrames
from .picker import Picker

_HEARTBEAT = 5.0
_MIN_INTERVAL = 0.1
"""The least time between two downloads of all instances."""

_Load = Callable[[Sequence[Instance], str | None], None]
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
        affinity, has_watched = engine.keepalive.routes.affinity, False

        def load(instances: Sequence[Instance], strategy: str | None) -> None:
            nonlocal backoff
            with self.mutex():
                picker.replace(instances, strategy)
            self._error, backoff = None, Backoff()
            publish(picker)

        while not any_set(aborts):
            started = now()
            try:
                if has_watched and not affinity.chosen.header:
                    await self._poll(engine, aborts, load)
                else:
                    await self._watch(engine, stop, picker, load)
                    has_watched = True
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
                    # Release 0.1.2 is the first to name its cluster, and to protect watches.
                    if not engine.keepalive.routes.affinity.chosen.header:
                        return
                    if isinstance(update, Snapshot):
                        load(update.items, frames.strategy)
                    elif isinstance(update, Change):
                        # Only a snapshot has the strategy.
                        if any(it.op in ("configured", "reset") for it in update.events):
                            return
                        changes = [(it.item, _instance(it)) for it in update.events if it.item]
                        with self.mutex():
                            for id, instance in changes:
                                picker.set(id, instance)
        finally:
            self._reader = None
            reader.disconnect()

    async def _poll(self, engine: Engine, aborts: Sequence[Signal], load: _Load) -> None:
        """Downloads all instances after each change, until the server is upgraded."""
        after: int | None = None
        while not engine.keepalive.routes.affinity.chosen.header:
            started = now()
            request = read(self._target, {"after": after}, 0 if after is None else WAIT_STEP)
            try:
                response = await engine.keepalive.send(request, aborts=aborts)
            except ProblemError as error:
                if not has_code(error, codes.SERVICE_NOT_FOUND):
                    raise
                load((), None)
                after = error.members.get("revision")
            else:
                if response.status != 304:
                    service = response.decode(ServiceInstances)
                    load(service.items, service.strategy)
                after = after if response.revision is None else response.revision
            await wait_async(aborts, started + _MIN_INTERVAL - now())
