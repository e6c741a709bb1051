"""The connections, thread and shutdown state of one client in one process."""

from __future__ import annotations

import math
import os
import sys
from collections.abc import Callable
from typing import TYPE_CHECKING

from ..combiner import Combiner
from ..config import Config
from ..errors import ClosedError
from ..nesting import LockBlocks
from ..renewer import Renewer
from ..transport.credentials import Credentials
from ..transport.idempotency import IdempotencyKeys
from ..transport.liveness import Liveness
from ..transport.request import Request
from ..transport.response import Response
from ..transport.retry import Transport
from ..transport.routes import Routes
from ..transport.socket_wire import BackgroundWire
from ..transport.wire import Wire
from .background import Background, Task
from .blocking import run
from .signal import Signal

if TYPE_CHECKING:
    from ..loss_channel import LossChannel


CLOSE_TIMEOUT = 5.0
"""How many seconds `close()`, or a worker that stops, spends on releasing what it holds."""

_inherited: list[Engine] = []
"""The engines of parent processes. Their finalizers would disturb the parent's connections."""


class Engine:
    """Everything that a forked child must not share with its parent."""

    def __init__(self, config: Config, wire: Wire) -> None:
        self.pid = os.getpid()
        self.config = config
        self.closed = Signal()
        """Aborts the application's calls. Sessions and other holders subscribe to clean up."""
        self.pending_releases: dict[Signal, frozenset[tuple[str, str]]] = {}
        """The objects that each unfinished release refers to."""
        self.expiring_sessions: list[str] = []
        """The sessions that closing left open for a running block, until that is reported."""
        self.loss_channels: list[LossChannel] = []
        """Exists while a session is listened to. Only the background thread uses it."""
        self.lock_blocks = LockBlocks()
        self.successors: dict[int, Engine] = {}
        """Lets the threads of a forked child agree on the engine that replaces this one."""
        background_wire = BackgroundWire()
        self.background = Background(background_wire.close)
        routes, keys = Routes(config, self.background, self.closed), IdempotencyKeys()
        routes.monitor = Liveness(routes, self.background, self.closed).monitor
        credentials = Credentials(config, routes, self.background, background_wire)
        self.caller = Transport(wire, routes, keys, credentials, config.timeout, self.closed)
        """The transport for the application's threads or event loop."""
        self.caller.traceparent = config.traceparent
        self.combiner = Combiner(self)
        self.keepalive = Transport(background_wire, routes, keys, credentials, config.timeout, None)
        """The transport for the background thread, which keeps working during `close()`."""
        self.keepalive.stops = (self.closed,)
        self.renewer = Renewer(self.keepalive, self.background)

    def inherit(self, parent: Engine) -> None:
        """Continues with the cluster and credentials of the parent process."""
        ours, theirs = self.caller, parent.caller
        ours.routes.affinity.chosen = theirs.routes.affinity.chosen
        ours.routes.tls.inherit(theirs.routes.tls)
        ours.credentials.inherit(theirs.credentials)
        if parent.closed.is_set:
            self.closed.set()

    @property
    def is_orphaned(self) -> bool:
        """Whether the keep-alive thread is gone: in a forked child, or at interpreter exit."""
        return self.pid != os.getpid() or sys.is_finalizing()

    def notice_close(self) -> None:
        """Records that the application sees the close, if any, so its handlers may stop early."""
        if self.closed.is_set:
            self.caller.has_reported_close = True

    def check_open(self) -> None:
        if self.closed.is_set:
            self.notice_close()
            raise ClosedError
        if sys.is_finalizing():
            raise ClosedError("the interpreter is exiting")
        if self.is_orphaned:
            raise ClosedError("this object belongs to the parent process; create it after the fork")

    async def wait(self, *signals: Signal, timeout: float = math.inf) -> None:
        """Waits in the application's thread or task."""
        await self.caller.wire.wait(signals, timeout)

    async def join[T](self, task: Task[T]) -> T:
        """Returns the result of a background task, which continues if the caller is cancelled."""
        await self.wait(task.done)
        if isinstance(task.error, ClosedError):
            self.notice_close()
        return task.result()

    async def close(self, *, may_raise: bool = True) -> None:
        if self.is_orphaned:
            await self.caller.wire.close()
            return
        try:
            self.closed.set()
            await self.wait(self.background.stop(CLOSE_TIMEOUT), timeout=2 * CLOSE_TIMEOUT)
            self.background.join()
        finally:
            self.caller.routes.balancer.close_idle()
            await self.caller.wire.close()
        expiring, self.expiring_sessions = self.expiring_sessions, []
        if expiring and may_raise:
            raise ClosedError(
                "the client is closed, but a block that holds a claim is still running; these "
                f"sessions and their claims expire with their TTL: {', '.join(expiring)}"
            )


class Core:
    """What all handles of one client share. It replaces the engine after a fork."""

    def __init__(self, config: Config, new_wire: Callable[[], Wire]) -> None:
        self.config = config
        self._new_wire = new_wire
        self._latest = Engine(config, new_wire())

    @property
    def engine(self) -> Engine:
        # Some servers, such as uWSGI, fork without running Python's fork handlers.
        pid, engine = os.getpid(), self._latest
        if engine.pid != pid:
            _inherited.append(engine)
            fresh = Engine(self.config, self._new_wire())
            fresh.inherit(engine)
            engine = self._latest = engine.successors.setdefault(pid, fresh)
        return engine

    def abandon(self) -> None:
        """Starts closing a sync client without waiting, so it is safe in a finalizer."""
        if not (engine := self._latest).is_orphaned:
            engine.closed.set()
            engine.background.stop(CLOSE_TIMEOUT)
            engine.caller.routes.balancer.close_idle()
            run(engine.caller.wire.close())

    async def send(self, request: Request) -> Response:
        return await self.engine.caller.send(request)
