"""A read-only mapping of the keys under a prefix that stays current."""

from collections.abc import Callable, ItemsView, Iterator, Mapping, ValuesView

from .duration import Duration, wait_seconds
from .errors import CoracleError
from .generated.models import Entry
from .local_copy import AsyncCopyOwner, CopyOwner, LocalCopy
from .runtime.blocking import blocking
from .runtime.engine import Core, Engine
from .runtime.signal import Signal
from .stream import Reader
from .value import Value
from .watch import Change, Gap, Snapshot, Update, WatchFrames


class _Keys:
    def __init__(self, snapshot: Snapshot[Entry]) -> None:
        self.values = {entry.key: entry.value for entry in snapshot.items}
        self.revision = snapshot.revision


class KeyCopy(LocalCopy[_Keys]):
    def __init__(self, core: Core, target: str, heartbeat: float) -> None:
        super().__init__(core, f"the mirror of {target}")
        self._target, self._heartbeat = target, heartbeat
        self._reader: Reader[Update[Entry]] | None = None
        """The watch, from its snapshot until a gap."""

    @property
    def is_connected(self) -> bool:
        try:
            self.current()
        except CoracleError:
            return False

        reader = self._reader
        return reader is not None and reader.outage is None

    async def _follow(self, engine: Engine, stop: Signal, publish: Callable[[_Keys], None]) -> None:
        self._reader = None
        frames = WatchFrames(Entry, None)
        reader: Reader[Update[Entry]] = Reader(
            engine,
            engine.keepalive,
            self._target,
            frames,
            self._heartbeat,
            is_endless=True,
            copy=self._description,
            has_worked=self._has_state,
        )
        stop.subscribe(reader.stopped.set)
        try:
            while update := await reader.next():
                if isinstance(update, Snapshot):
                    self._reader = reader
                    publish(_Keys(update))
                elif isinstance(update, Gap):
                    self._reader = None
                elif isinstance(update, Change):
                    await self._apply(update)
                    publish(self._state)
        finally:
            reader.disconnect()

    async def _apply(self, change: Change) -> None:
        async with self._changing():
            for event in change.events:
                if event.key is not None and event.op == "delete":
                    self._state.values.pop(event.key, None)
                elif event.key is not None and event.value is not None:
                    self._state.values[event.key] = event.value
            self._state.revision = change.revision


class BaseNextChange:
    def __init__(self, copy: KeyCopy) -> None:
        copy.current()  # Raises like a read, and lets a forked child catch up first.
        self._copy = copy
        self._seen = copy.update_count


class AsyncNextChange(BaseNextChange):
    """The first change to a mirror after the call of its `next_change()`."""

    async def wait(self, timeout: Duration | None = None) -> bool:
        """Returns `True` as soon as the mirror has changed, or `False` at the timeout.

        A reload, as after a compaction, counts as a change even if the keys are the same. It
        raises `ClosedError` once the mirror or the client is closed, or else the error that has
        ended the watch. Any number of callers may wait, also after a timeout or a cancellation.
        """
        return await self._copy.wait_for_update(self._seen, wait_seconds(timeout, "timeout"))


class NextChange(BaseNextChange):
    """The blocking form of `AsyncNextChange`."""

    wait = blocking(AsyncNextChange.wait)


class BaseMirror(Mapping[str, Value]):
    def __init__(self, copy: KeyCopy) -> None:
        self._copy = copy

    @property
    def revision(self) -> int:
        """The revision of the last snapshot or change that was applied."""
        return self._copy.current().revision

    @property
    def is_connected(self) -> bool:
        """`False` while the copy may be out of date: during an outage, and once it has ended."""
        return self._copy.is_connected

    def snapshot(self) -> dict[str, Value]:
        """Returns all keys at one revision. Use it to read keys that change together."""
        keys = self._copy.current()
        with self._copy.mutex():
            return dict(keys.values)

    def items(self) -> ItemsView[str, Value]:
        return self.snapshot().items()

    def values(self) -> ValuesView[Value]:
        return self.snapshot().values()

    def __getitem__(self, key: str) -> Value:
        keys = self._copy.current()
        with self._copy.mutex():
            return keys.values[key]

    def __iter__(self) -> Iterator[str]:
        return iter(self.snapshot())

    def __len__(self) -> int:
        keys = self._copy.current()
        with self._copy.mutex():
            return len(keys.values)


class AsyncMirror(BaseMirror, AsyncCopyOwner):
    """Maps full keys to their values. Reads send no request, and keep working during an outage.

    If the watch ends with an error, such as `permission_denied`, every read raises that error.
    """

    def next_change(self) -> AsyncNextChange:
        """Returns the next change, to `wait()` for. Call it before reading, to miss no change."""
        return AsyncNextChange(self._copy)


class Mirror(BaseMirror, CopyOwner):
    """The blocking form of `AsyncMirror`."""

    def next_change(self) -> NextChange:
        """Returns the next change, to `wait()` for. Call it before reading, to miss no change."""
        return NextChange(self._copy)
