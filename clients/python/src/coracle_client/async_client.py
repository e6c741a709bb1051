"""The asyncio client."""

from collections.abc import Mapping, Sequence
from typing import Literal, Self, Unpack

from .activity import AsyncActivity
from .barrier import AsyncBarrier
from .config import Options, load_config
from .counter import AsyncCounter
from .duration import Duration, milliseconds
from .election import AsyncElection
from .fence import AsyncFence
from .generated.calls import AsyncApi
from .group import AsyncGroup
from .held import BaseHeld, ClaimOptions
from .keepalive import DEFAULT_TTL, KeepAlive
from .kv import AsyncKv
from .latch import AsyncLatch
from .lock import AsyncLock, AsyncLocks, Mode, lock_target, locks_target
from .queue.handle import AsyncQueue
from .rate import AsyncRateLimit
from .runtime.engine import Core
from .runtime.opening import opening
from .schedule import AsyncSchedule
from .semaphore import AsyncSemaphore, semaphore_target
from .service.handle import AsyncService
from .session import AsyncSession, BaseSession
from .session_name import default_session_name
from .topic import AsyncTopic
from .txn import AsyncTxn


class AsyncCoracle(AsyncActivity):
    """A client for one event loop. It has the same names as `Coracle`, and needs aiohttp.

    Renewals run on a thread, so a blocked event loop does not lose its locks.
    """

    def __init__(self, url: str | Sequence[str] | None = None, **options: Unpack[Options]) -> None:
        """Takes the nodes' URLs, by default from `CORACLE_URL`. It does not connect yet."""
        try:
            from .transport.aiohttp_wire import AiohttpWire
        except ModuleNotFoundError as error:
            message = "AsyncCoracle needs aiohttp; install coracle-client with the extra [async]"
            raise ModuleNotFoundError(message, name=error.name) from None
        self._core = Core(load_config(url, options), AiohttpWire)
        self.config = self._core.config
        self.kv = AsyncKv(self._core)
        self.api = AsyncApi(self._core)

    @opening
    async def session(
        self,
        ttl: Duration = DEFAULT_TTL,
        *,
        name: str | None = None,
        meta: Mapping[str, str] | None = None,
        lock_delay: Duration | None = None,
        stall_after: Duration | None = None,
        on_expire: Literal["delete", "release"] | None = None,
    ) -> AsyncSession:
        """Opens a session, which is renewed until it is closed or lost."""
        settings = {
            "ttl": milliseconds(ttl, "ttl"),
            "name": default_session_name() if name is None else name,
            "meta": meta,
            "lock_delay": milliseconds(lock_delay, "lock_delay"),
            "stall_after": milliseconds(stall_after, "stall_after"),
            "on_expire": on_expire,
        }
        engine = self._core.engine
        return AsyncSession(await KeepAlive.open(engine, engine.caller, settings))

    def txn(self) -> AsyncTxn:
        """Starts building a transaction."""
        return AsyncTxn(self._core)

    def lock(
        self,
        name: str,
        *,
        mode: Mode | None = None,
        wait: Duration | None = None,
        ttl: Duration | None = None,
        session: BaseSession | None = None,
        owner: str | None = None,
        note: str | None = None,
        within: BaseHeld | None = None,
    ) -> AsyncLock:
        """Prepares to acquire a lock.

        `wait` limits the wait for it: `None` waits indefinitely, and 0 does not wait. Each claim
        has a session of its own with `ttl`, 15 s by default. Claims that are given the same
        `session` share one hold instead. `owner` and `note` are shown to other clients.

        Locks that are nested in opposite order fail with `would_deadlock`. The client sees the
        `with` blocks on the call stack. Declare any other enclosing lock as `within`.
        """
        target = lock_target(name, mode, owner, note)
        return AsyncLock(self._core, target, ClaimOptions(wait, ttl, session, within))

    def locks(
        self,
        names: Sequence[str] | Mapping[str, Mode],
        *,
        wait: Duration | None = None,
        ttl: Duration | None = None,
        session: BaseSession | None = None,
        owner: str | None = None,
        within: BaseHeld | None = None,
    ) -> AsyncLocks:
        """Prepares to acquire several locks atomically. See `lock()` for the options."""
        return AsyncLocks(
            self._core, locks_target(names, owner), ClaimOptions(wait, ttl, session, within)
        )

    def semaphore(
        self,
        name: str,
        *,
        limit: int | None = None,
        permits: int | None = None,
        wait: Duration | None = None,
        ttl: Duration | None = None,
        session: BaseSession | None = None,
        owner: str | None = None,
        note: str | None = None,
    ) -> AsyncSemaphore:
        """Prepares to acquire permits, one by default. See `lock()` for the options."""
        target = semaphore_target(name, limit, permits, owner, note)
        return AsyncSemaphore(self._core, target, ClaimOptions(wait, ttl, session))

    def election(self, name: str) -> AsyncElection:
        return AsyncElection(self._core, name)

    def fence(self, name: str) -> AsyncFence:
        return AsyncFence(self._core, name)

    def queue(self, name: str) -> AsyncQueue:
        return AsyncQueue(self._core, name)

    def topic(self, name: str) -> AsyncTopic:
        return AsyncTopic(self._core, name)

    def service(self, name: str) -> AsyncService:
        return AsyncService(self._core, name)

    def barrier(self, name: str) -> AsyncBarrier:
        return AsyncBarrier(self._core, name)

    def latch(self, name: str) -> AsyncLatch:
        return AsyncLatch(self._core, name)

    def counter(self, name: str) -> AsyncCounter:
        return AsyncCounter(self._core, name)

    def group(self, name: str) -> AsyncGroup:
        return AsyncGroup(self._core, name)

    def rate(self, name: str, rate: str, *, burst: int | None = None) -> AsyncRateLimit:
        """Returns a rate limit such as `"100/1m"`. `burst` defaults to the count of `rate`."""
        return AsyncRateLimit(self._core, name, rate, burst)

    def schedule(self, name: str) -> AsyncSchedule:
        return AsyncSchedule(self._core, name)

    async def close(self) -> None:
        """Aborts the running calls, and spends up to 5 s on releasing all that the client holds.

        A claim is released only after its block has ended. If a block is still running after 2 s,
        its session is left to expire, and this raises `ClosedError`.
        """
        await self._core.engine.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, _: object, error: BaseException | None, __: object) -> None:
        await self._core.engine.close(may_raise=error is None)

    def __repr__(self) -> str:
        return f"<AsyncCoracle {', '.join(map(repr, self.config.endpoints))}>"
