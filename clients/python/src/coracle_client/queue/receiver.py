"""Waits for messages again and again, with a session that keeps the position in the wait queue.

An idle receiver then writes nothing to the log. It runs on the keep-alive thread.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from functools import partial

from ..clock import now
from ..duration import milliseconds
from ..errors import ClosedError, CoracleError, ProblemError, SessionLostError, has_code
from ..generated import codes
from ..keepalive import DEFAULT_TTL, SESSION_GONE, KeepAlive
from ..runtime.signal import Signal, any_set, wait_async
from ..transport.retry import is_unsupported
from ..watch import Gap
from .inbox import RECEIVE_STEP, Delivery, Inbox

_MAX_SESSION_DELIVERIES = 900
"""Stays clear of the 1,000 items that can be attached to a session."""
_MAX_SESSION_TTL = 86400.0
_KEEP_RETRY_INTERVAL = 600.0
_WITHDRAWAL_TIMEOUT = 2.0
_NO_SPACE = (codes.QUOTA_EXCEEDED, codes.DISK_FULL, codes.LIMIT_REACHED)


class Receiver:
    def __init__(self, session: KeepAlive | None, concurrency: int = 1) -> None:
        """Without `session`, it opens its own."""
        self._given = session
        self._own: KeepAlive | None = None
        self._next_session = -math.inf if concurrency <= _MAX_SESSION_DELIVERIES else math.inf
        self._next_keep = -math.inf
        self._attached: set[Delivery] = set()
        """The open deliveries that would end with its own session."""

    async def wait(
        self, inbox: Inbox, query: Mapping[str, object], stop: Signal, settled: Signal | None
    ) -> tuple[list[Delivery], Gap | None]:
        """Makes one receive, and raises `ClosedError` if `stop` was set meanwhile.

        A proxy may keep a request open after its client has left, so only `close` withdraws it for
        certain. That also ends the open deliveries. So after `stop`, the request stays open until
        `settled` is set, and its messages are requeued. Without `settled`, `stop` cancels it.
        """
        session = self._given or await self._own_session(inbox, stop)
        own, ends = None if self._given else session, (stop, inbox.engine.closed)
        keeps = session and "queue" in inbox.source.identity and now() >= self._next_keep
        query = {**query, "session": session and session.id, "keep": True if keeps else None}
        until = settled if own and settled else stop
        try:
            while True:
                deliveries, gap = await inbox.receive(
                    query, RECEIVE_STEP, None, until, session, closes_session=bool(own and settled)
                )
                # After `stop`, a kept position without a receive would delay the next message.
                if deliveries or not (keeps and stop.is_set):
                    break
        except CoracleError as error:
            if keeps and is_unsupported(error):
                self._next_keep = now() + _KEEP_RETRY_INTERVAL
                return [], None
            if own and has_code(error, *SESSION_GONE):
                own.end("expired")
            if not (own and isinstance(error, ClosedError | SessionLostError)):
                raise
            deliveries, gap = [], None  # The next receive has a new session.
        if any_set(ends):
            await inbox.give_back(deliveries)
            raise ClosedError
        for delivery in deliveries if own else ():
            self._attached.add(delivery)
            delivery.finished.subscribe(partial(self._attached.discard, delivery))
        return deliveries, gap

    async def close(self) -> None:
        """Waits for the open deliveries, and then withdraws the last receive.

        That requeues its messages without counting their delivery.
        """
        if own := self._own:
            for delivery in self._attached.copy():
                await wait_async((delivery.finished, own.ended))
            own.close()
            await wait_async((own.task.done, own.engine.closed), _WITHDRAWAL_TIMEOUT)

    async def _own_session(self, inbox: Inbox, stop: Signal) -> KeepAlive | None:
        if len(self._attached) >= _MAX_SESSION_DELIVERIES:
            return None
        if self._own and self._own.loss():
            self._own = None
        if self._own is None and now() >= self._next_session:
            # With this TTL, the session outlasts any outage that a delivery would.
            ttl = min(max(1.5 * inbox.visibility, DEFAULT_TTL), _MAX_SESSION_TTL)
            engine, settings = inbox.engine, {"ttl": milliseconds(ttl)}
            try:
                aborts = (stop, engine.closed)
                self._own = await KeepAlive.open(engine, engine.keepalive, settings, aborts)
                self._own.is_internal = True
            except ProblemError as error:
                if error.code not in _NO_SPACE:
                    raise
                self._next_session = now() + RECEIVE_STEP  # A full cluster needs its workers most.
        return self._own
