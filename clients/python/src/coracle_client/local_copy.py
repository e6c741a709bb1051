"""A copy of cluster state that the keep-alive thread keeps current, for mirrors and resolvers."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import Generic, TypeVar

from .errors import ClosedError, UnreachableError
from .runtime.background import Task
from .runtime.engine import Core, Engine
from .runtime.signal import Signal

T = TypeVar("T")


class LocalCopy(ABC, Generic[T]):
    def __init__(self, core: Core) -> None:
        self._core = core
        self._state: T
        self._loaded = Signal()
        self._is_closed = False
        self._following: tuple[Engine, Signal, Task[None]] | None = None

    @abstractmethod
    async def _follow(self, engine: Engine, stop: Signal, publish: Callable[[T], None]) -> None:
        """Publishes each new state until `stop` is set or the client is closed."""

    async def load(self) -> None:
        """Starts following, and waits for the first state."""
        engine, _, task = self._start()
        try:
            await engine.wait(self._loaded, task.done, timeout=engine.config.timeout + 1)
            if task.done.is_set:
                task.result()
            engine.check_open()
            if not self._loaded.is_set:
                raise UnreachableError("the first state did not arrive before the timeout")
        except BaseException:
            self.close()
            raise

    def current(self) -> T:
        """Returns the latest state, or raises the error that has ended the updates."""
        if self._is_closed or self._following is None:
            raise ClosedError("this local copy is closed")
        engine, _, task = self._following
        if engine is not self._core.engine:
            # A forked child starts with its parent's copy, and follows the cluster by itself.
            engine, _, task = self._start()
        engine.check_open()
        if task.error:
            raise task.error.with_traceback(None)
        return self._state

    def close(self) -> None:
        self._is_closed = True
        if self._following and not self._following[0].is_orphaned:
            self._following[1].set()

    def _start(self) -> tuple[Engine, Signal, Task[None]]:
        engine, stop = self._core.engine, Signal()
        engine.check_open()
        task = engine.background.spawn(lambda: self._follow(engine, stop, self._publish))
        self._following = (engine, stop, task)
        return self._following

    def _publish(self, state: T) -> None:
        self._state = state
        self._loaded.set()
