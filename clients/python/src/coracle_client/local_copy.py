"""A copy of cluster state that the keep-alive thread keeps current, for mirrors and resolvers."""

import asyncio
import contextlib
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Callable
from typing import Any, Self

from .call_timeout import current_timeout
from .clock import now
from .errors import ClosedError, CoracleError, UnreachableError
from .runtime.blocking import blocking
from .runtime.engine import Core, Engine
from .runtime.log import log
from .runtime.signal import Signal, any_set, wait_blocking
from .runtime.threads import Mutex
from .transport.wire import ATTEMPT_TIMEOUT

_CATCH_UP_TIMEOUT = ATTEMPT_TIMEOUT + 2
"""How long a forked child waits for the current state. It is enough to pass one frozen node."""
_CATCH_UP_POLL = 0.02
_READER_PATIENCE = 0.02
"""How many seconds the keep-alive thread waits for a reader before it does its other work."""


class _Following:
    """The updates of a copy in one process."""

    def __init__(self, engine: Engine) -> None:
        self.engine, self.stop = engine, Signal()
        self.loaded, self.ended = Signal(), Signal()
        self.updated = Signal()
        """Each update sets this signal and replaces it."""
        self.error: BaseException | None = None
        self.catch_up_until = now() + min(engine.config.timeout, _CATCH_UP_TIMEOUT)
        self.first_route = engine.keepalive.routes.current.number


class LocalCopy[T](ABC):
    def __init__(self, core: Core, description: str) -> None:
        self._core, self._description = core, description
        self._state: T
        self._has_state = self._is_closed = False
        self.update_count = 0
        """How many states were published. Unlike a revision, it never repeats after a restore."""
        self._following: dict[Engine, _Following] = {}
        self._mutexes: dict[Engine, Mutex] = {}

    def mutex(self) -> Mutex:
        """Makes a revision appear at once. A forked child gets its own, which no thread holds."""
        engine = self._core.engine
        return self._mutexes.get(engine) or self._mutexes.setdefault(engine, Mutex())

    @contextlib.asynccontextmanager
    async def _changing(self) -> AsyncIterator[None]:
        """Holds the mutex on the keep-alive thread. The block must not suspend."""
        mutex = self.mutex()
        while not mutex.acquire(timeout=_READER_PATIENCE):  # noqa: ASYNC110
            await asyncio.sleep(_READER_PATIENCE)
        try:
            yield
        finally:
            mutex.release()

    @abstractmethod
    async def _follow(self, engine: Engine, stop: Signal, publish: Callable[[T], None]) -> None:
        """Publishes each new state until `stop` is set or the client is closed."""

    async def load(self) -> None:
        """Starts following, and waits for the first state."""
        try:
            following = self._follow_in_this_process()
            engine = following.engine
            # The background's own timeout comes first, and has the more precise error.
            limit = current_timeout.get() or engine.config.timeout + 1
            await engine.wait(following.loaded, following.ended, timeout=limit)
            engine.check_open()
            if following.error:
                raise following.error
            if not following.loaded.is_set:
                raise UnreachableError("the first state did not arrive before the timeout")
        except BaseException:
            self.close()
            raise

    def current(self) -> T:
        """Returns the latest state, or raises the error that has ended the updates."""
        self._check_open()
        following = self._follow_in_this_process()
        if not following.loaded.is_set:
            self._catch_up(following)
        if following.error:
            raise following.error.with_traceback(None)
        return self._state

    async def wait_for_update(self, seen: int, timeout: float) -> bool:
        """Returns whether `update_count` passes `seen` in time. It raises like `current`."""
        self._check_open()
        following, end = self._follow_in_this_process(), now() + timeout
        engine = following.engine

        while True:
            # Taking the signal first means that an update after the checks below sets it.
            updated, has_ended = following.updated, following.ended.is_set
            self._check_open()
            engine.check_open()
            if following.error:
                raise following.error.with_traceback(None)
            if has_ended:
                raise ClosedError(f"{self._description} is no longer updated")

            if self.update_count != seen:
                return True
            if (left := end - now()) <= 0:
                return False
            await engine.wait(updated, following.stop, following.ended, engine.closed, timeout=left)

    def close(self) -> None:
        self._is_closed = True
        for following in self._following.copy().values():
            if not following.engine.is_orphaned:
                following.stop.set()

    def _check_open(self) -> None:
        if self._is_closed:
            raise ClosedError("this local copy is closed")

    def _follow_in_this_process(self) -> _Following:
        engine = self._core.engine
        engine.check_open()
        if engine not in self._following:
            following = _Following(engine)
            if self._following.setdefault(engine, following) is following:
                try:
                    engine.background.spawn(lambda: self._run(following))
                except BaseException:
                    del self._following[engine]
                    raise
        return self._following[engine]

    def _catch_up(self, following: _Following) -> None:
        """Waits in a forked child, whose inherited state is as old as the fork, or older."""
        routes, done = following.engine.keepalive.routes, (following.loaded, following.ended)
        while not any_set(done):
            has_tried_all = routes.current.number >= following.first_route + len(routes.endpoints)
            if has_tried_all or now() >= following.catch_up_until:
                log.warning(
                    "%s is inherited from the parent process, and may be out of date",
                    self._description,
                )
                following.loaded.set()
            wait_blocking(done, _CATCH_UP_POLL)

    async def _run(self, following: _Following) -> None:
        def publish(state: T) -> None:
            self._state, self._has_state = state, True
            self.update_count += 1
            updated, following.updated = following.updated, Signal()
            following.loaded.set()
            updated.set()

        try:
            await self._follow(following.engine, following.stop, publish)
        except Exception as error:
            following.error = error
            if not isinstance(error, CoracleError):
                raise
            if self._has_state and not isinstance(error, ClosedError):
                log.warning("%s is no longer updated: %s", self._description, error)
        finally:
            following.ended.set()


class AsyncCopyOwner:
    """Closes the copy of a mirror or resolver."""

    _copy: Any

    async def close(self) -> None:
        self._copy.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exc_info: object) -> None:
        self._copy.close()


class CopyOwner:
    """The blocking form of `AsyncCopyOwner`."""

    close = blocking(AsyncCopyOwner.close)
    __exit__ = blocking(AsyncCopyOwner.__aexit__)

    def __enter__(self) -> Self:
        return self
