"""The sync client."""

from collections.abc import Mapping, Sequence
from typing import Self, Unpack

from .activity import Activity
from .async_client import AsyncCoracle
from .barrier import Barrier
from .config import Options, load_config
from .counter import Counter
from .duration import Duration
from .election import Election
from .fence import Fence
from .generated.calls import Api
from .group import Group
from .held import BaseHeld, ClaimOptions
from .kv import Kv
from .latch import Latch
from .lock import Lock, Locks, Mode, lock_target, locks_target
from .queue.handle import Queue
from .rate import RateLimit
from .runtime.blocking import blocking, blocking_as
from .runtime.engine import Core
from .schedule import Schedule
from .semaphore import Semaphore, semaphore_target
from .service.handle import Service
from .session import BaseSession, Session
from .topic import Topic
from .transport.socket_wire import BlockingWire
from .txn import Txn


class Coracle(Activity):
    """A client that threads can share, and that keeps working in a forked child."""

    def __init__(self, url: str | Sequence[str] | None = None, **options: Unpack[Options]) -> None:
        """Takes the nodes' URLs, by default from `CORACLE_URL`. It does not connect yet."""
        self._core = Core(load_config(url, options), BlockingWire)
        self.config = self._core.config
        self.kv = Kv(self._core)
        self.api = Api(self._core)

    session = blocking_as(AsyncCoracle.session, lambda session: Session(session._keepalive))

    def txn(self) -> Txn:
        """Starts building a transaction."""
        return Txn(self._core)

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
    ) -> Lock:
        """Prepares to acquire a lock.

        `wait` limits the wait for it: `None` waits indefinitely, and 0 does not wait. Each claim
        has a session of its own with `ttl`, 15 s by default. Claims that are given the same
        `session` share one hold instead. `owner` and `note` are shown to other clients.

        Locks that are nested in opposite order fail with `would_deadlock`. The client sees the
        `with` blocks on the call stack. Declare any other enclosing lock as `within`.
        """
        target = lock_target(name, mode, owner, note)
        return Lock(self._core, target, ClaimOptions(wait, ttl, session, within))

    def locks(
        self,
        names: Sequence[str] | Mapping[str, Mode],
        *,
        wait: Duration | None = None,
        ttl: Duration | None = None,
        session: BaseSession | None = None,
        owner: str | None = None,
        within: BaseHeld | None = None,
    ) -> Locks:
        """Prepares to acquire several locks atomically. See `lock()` for the options."""
        return Locks(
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
    ) -> Semaphore:
        """Prepares to acquire permits, one by default. See `lock()` for the options."""
        target = semaphore_target(name, limit, permits, owner, note)
        return Semaphore(self._core, target, ClaimOptions(wait, ttl, session))

    def election(self, name: str) -> Election:
        return Election(self._core, name)

    def fence(self, name: str) -> Fence:
        return Fence(self._core, name)

    def queue(self, name: str) -> Queue:
        return Queue(self._core, name)

    def topic(self, name: str) -> Topic:
        return Topic(self._core, name)

    def service(self, name: str) -> Service:
        return Service(self._core, name)

    def barrier(self, name: str) -> Barrier:
        return Barrier(self._core, name)

    def latch(self, name: str) -> Latch:
        return Latch(self._core, name)

    def counter(self, name: str) -> Counter:
        return Counter(self._core, name)

    def group(self, name: str) -> Group:
        return Group(self._core, name)

    def rate(self, name: str, rate: str, *, burst: int | None = None) -> RateLimit:
        """Returns a rate limit such as `"100/1m"`. `burst` defaults to the count of `rate`."""
        return RateLimit(self._core, name, rate, burst)

    def schedule(self, name: str) -> Schedule:
        return Schedule(self._core, name)

    close = blocking(AsyncCoracle.close)

    def __enter__(self) -> Self:
        return self

    __exit__ = blocking(AsyncCoracle.__aexit__)

    def __repr__(self) -> str:
        return f"<Coracle {', '.join(map(repr, self.config.endpoints))}>"
