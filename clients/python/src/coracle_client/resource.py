"""What the handles of all named objects share: a path, `show()` and `watch()`."""

from typing import ClassVar

from .duration import Duration
from .model import Model
from .runtime.blocking import run
from .runtime.engine import Core
from .stream import AsyncStream, Stream
from .transport.request import read, segment
from .watch import Update, open_watch


class Named:
    """A handle. Creating one sends no request."""

    _family: ClassVar[str]

    def __init__(self, core: Core, name: str) -> None:
        self._core = core
        self.name = name
        self._path = f"/v1/{self._family}/{segment(name)}"

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.name!r}>"


class _Resource[M: Model](Named):
    _model: type[M]

    async def _show(self) -> M:
        return (await self._core.send(read(self._path, {"format": "json"}))).decode(self._model)


class AsyncResource[M: Model](_Resource[M]):
    async def show(self) -> M:
        """Returns the object's current state."""
        return await self._show()

    def watch(
        self, *, after: int | None = None, heartbeat: Duration | None = None
    ) -> AsyncStream[Update[M]]:
        """Streams the object's state and then its changes, or the changes after a revision."""
        return AsyncStream(open_watch(self._core, self._path, self._model, after, heartbeat))


class Resource[M: Model](_Resource[M]):
    def show(self) -> M:
        """Returns the object's current state."""
        return run(self._show())

    def watch(
        self, *, after: int | None = None, heartbeat: Duration | None = None
    ) -> Stream[Update[M]]:
        """Streams the object's state and then its changes, or the changes after a revision."""
        return Stream(open_watch(self._core, self._path, self._model, after, heartbeat))
