"""Waits for messages again and again, with a session that keeps the position in the wait queue.

An idle receiver then writes nothing to the log. The session is short, so deliveries are detached
from it unless the server requires otherwise. It runs on the keep-alive thread.
"""

import asyncio
import math
from collections.abc import Mapping
from functools import partial

from ..clock import now
from ..duration import milliseconds
from ..errors import ClosedError, CoracleError, ProblemError, SessionLostError, has_code
from ..generated import codes
from ..keepalive import DEFAULT_TTL, SESSION_GONE, KeepAlive
from ..runtime.log import log
from ..runtime.signal import OnAny, Signal, any_set, on_loop, wait_async
from ..session_name import default_session_name
from ..transport.retry import is_temporary
from ..watch import Gap
from .inbox import RECEIVE_STEP, Delivery, Inbox
from .source import MAX_MESSAGES

_SEPARATE_ACKS_PERIOD = 600.0
"""How long acks travel alone after a receive with acks was rejected."""
_WITHDRAWAL_TIMEOUT = 2.0
_NO_SPACE = (codes.QUOTA_EXCEEDED, codes.DISK_FULL, codes.LIMIT_REACHED)
_PASSING = (*SESSION_GONE, codes.LIMIT_REACHED, codes.SUBSCRIPTION_BUSY)


class Receiver:
    def __init__(self, session: KeepAlive | None) -> None:
        """Without `session`, it opens its own."""
        self._given = session
        self._own: KeepAlive | None = None
        self._next_session = -math.inf
        self._separate_acks_until = -math.inf
        self._is_session_required = False
        self._withdrawn = Signal()
        self._attached: set[Delivery] = set()
        """The open deliveries that would end with its own session."""

    async def wait(
        self, inbox: Inbox, query: Mapping[str, object], stop: Signal, *, lingers: bool
    ) -> tuple[list[Delivery], Gap | None]:
        """Makes one receive, and raises `ClosedError` if `stop` was set meanwhile.

        A proxy may keep a request open after its client has left, so only `close` withdraws it for
        certain. If it `lingers`, the request stays open after `stop` until then, and its messages
        are requeued. Otherwise `stop` cancels it.
        """
        own = None if self._given else await self._own_session(inbox, stop)
        session = self._given or own
        keeps = session and "queue" in inbox.source.identity
        flags = {"keep": keeps or None, "detach": own and True}
        query = {**query, "session": session and session.id, **flags}
        until = self._withdrawn if own and lingers else stop

        try:
            while True:
                deliveries, gap = await inbox.receive(query, RECEIVE_STEP, None, until, session)
                # After `stop`, a kept position without a receive would delay the next message.
                if deliveries or not (keeps and stop.is_set):
                    break
        except CoracleError as error:
            if not session and has_code(error, codes.SESSION_REQUIRED):
                self._is_session_required = True
                return [], None
            if own and has_code(error, *SESSION_GONE):
                own.end("expired")
            elif not (own and isinstance(error, ClosedError | SessionLostError)):
                raise
            deliveries, gap = [], None  # The next receive has a new session.

        await self._accept(inbox, deliveries, stop)
        return deliveries, gap

    @property
    def can_exchange(self) -> bool:
        """Whether a receive can carry acks, and no session has to be opened first."""
        if now() < self._separate_acks_until:
            return False
        if session := self._given or self._own:
            return not session.loss()
        return not self._is_session_required and now() < self._next_session

    async def exchange(
        self, inbox: Inbox, free: int, owner: str | None, stop: Signal
    ) -> tuple[list[Delivery], Gap | None]:
        """Sends the waiting acks in a receive without a wait, for their handlers and `free` more.

        `stop` does not abort it, but its messages are then requeued and it raises `ClosedError`.
        After any other failure it returns nothing, and the next `wait` finds a lasting cause.
        """
        carried = inbox.acks.take()
        session = self._given or self._own
        query = {
            "max": min(free + len(carried.open), MAX_MESSAGES),
            "owner": owner,
            "session": session and session.id,
            "detach": self._own and True,
        }

        try:
            with OnAny(
                (stop, inbox.engine.closed), on_loop(asyncio.get_running_loop(), inbox.acks.release)
            ):
                deliveries, gap = await inbox.receive(
                    query, 0.0, None, self._withdrawn, session, carried
                )
        except ClosedError:
            raise
        except CoracleError as error:
            log.debug("a receive with acks from the %s failed: %s", inbox.source, error)
            # A proxy may limit the length of the URL.
            is_passing = isinstance(error, SessionLostError) or has_code(error, *_PASSING)
            if not (is_passing or is_temporary(error)):
                self._separate_acks_until = now() + _SEPARATE_ACKS_PERIOD
            return [], None
        finally:
            inbox.acks.resend(carried)

        await self._accept(inbox, deliveries, stop)
        return deliveries, gap

    async def _accept(self, inbox: Inbox, deliveries: list[Delivery], stop: Signal) -> None:
        if any_set((stop, inbox.engine.closed)):
            await inbox.give_back(deliveries)
            raise ClosedError
        for delivery in deliveries:
            if not self._given and delivery.session:
                self._is_session_required = True
                self._attached.add(delivery)
                delivery.finished.subscribe(partial(self._attached.discard, delivery))

    async def close(self) -> None:
        """Waits for the attached deliveries, and then withdraws the last receive."""
        if own := self._own:
            self._own = None
            for delivery in self._attached.copy():
                await wait_async((delivery.finished, own.ended))
            own.close()
            await wait_async((own.task.done, own.engine.closed), _WITHDRAWAL_TIMEOUT)
        self._withdrawn.set()

    async def _own_session(self, inbox: Inbox, stop: Signal) -> KeepAlive | None:
        if not self._is_session_required and now() < self._next_session:
            return None
        if self._own and self._own.loss():
            self._own = None
        if self._own is None:
            engine = inbox.engine
            settings = {"ttl": milliseconds(DEFAULT_TTL), "name": default_session_name()}
            try:
                aborts = (stop, engine.closed)
                self._own = await KeepAlive.open(engine, engine.keepalive, settings, aborts)
                self._own.is_internal = True
            except ProblemError as error:
                if self._is_session_required or error.code not in _NO_SPACE:
                    raise
                self._next_session = now() + RECEIVE_STEP  # A full cluster needs its workers most.
        return self._own
