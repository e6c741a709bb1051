"""Receives messages for the free handlers, and settles them, until it is stopped."""

import asyncio
import math
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Protocol

from ..errors import (
    ClosedError,
    CoracleError,
    InvalidError,
    ProtocolError,
    TlsError,
    has_code,
)
from ..generated import codes
from ..keepalive import SESSION_GONE, KeepAlive
from ..runtime.engine import CLOSE_TIMEOUT, Engine
from ..runtime.log import log
from ..runtime.signal import OnAny, Signal, any_set, on_loop, wait_async
from ..transport.credentials import ROTATION_POLL, RotationGrace
from ..transport.retry import Backoff, is_temporary
from ..value import InexactValueError
from ..watch import Gap
from .acks import Ack, Outcome
from .inbox import Delivery, Inbox
from .job import conclude
from .receiver import Receiver
from .source import MAX_MESSAGES, Source

_STOP_POLL = 0.1
_ACK_PATIENCE = 1.0
_START_PATIENCE = 0.01
"""How many seconds a blocked event loop or busy threads can delay the next receive."""

Dispatch = Callable[[Sequence[Delivery], Signal], object]
"""Passes deliveries to handlers, and sets the signal once all of them have started."""


class StopFlag(Protocol):
    """A `threading.Event` or an `asyncio.Event`."""

    def is_set(self) -> bool: ...


@dataclass(slots=True)
class _TimeLimit:
    """The timer that the handlers of one receive share."""

    timer: asyncio.TimerHandle
    users: int


class Worker:
    """Receives on the keep-alive thread, and passes the deliveries to `dispatch`."""

    def __init__(
        self,
        engine: Engine,
        source: Source,
        concurrency: int,
        visibility: float | None,
        owner: str | None,
        on_gap: Callable[[Gap], object] | None,
        session: KeepAlive | None,
        time_limit: float,
    ) -> None:
        if type(concurrency) is not int or concurrency < 1:
            raise InvalidError(f"concurrency must be an int of at least 1, not {concurrency!r}")
        if not time_limit:
            raise InvalidError("time_limit must be greater than zero, or None")
        engine.check_open()
        self.concurrency, self._time_limit = concurrency, time_limit
        self._timers: dict[Delivery, _TimeLimit] = {}
        self._engine, self._source, self._visibility = engine, source, visibility
        self._owner, self._on_gap = owner, on_gap
        self._session, self._receiver = session, Receiver(session)
        self._active: set[Delivery] = set()
        self._running: set[Delivery] = set()
        """The active deliveries whose handler has not ended."""
        self._returned: deque[Delivery] = deque()
        """Those whose handler has succeeded, on their way to the keep-alive thread."""
        self._is_collecting = False
        self._acking: set[Delivery] = set()
        self._inbox: Inbox | None = None
        self._gaps: deque[Gap] = deque()
        self._changed = Signal()
        """Set when a handler returns or becomes free."""
        self._stop = Signal()
        self._interrupted = Signal()
        self._settled = Signal()
        """Set once the worker is stopping, and has no active delivery."""
        self._stop.subscribe(self._check_settled)

    async def supervise(self, dispatch: Dispatch, stop: StopFlag | None, grace: float) -> None:
        """Runs in the caller's thread or task until the worker has stopped and settled its jobs."""
        if stop is not None and not callable(getattr(stop, "is_set", None)):
            raise InvalidError(f"stop must be a threading.Event or an asyncio.Event, not {stop!r}")
        engine = self._engine
        task = engine.background.spawn(lambda: self._run(dispatch))
        try:
            while not (self._stop.is_set or (stop and stop.is_set())):
                await engine.wait(self._stop, timeout=_STOP_POLL)
                self._report_gaps()
            self._stop.set()
            await engine.wait(task.done, timeout=grace)
        finally:
            self._stop.set()
            self._interrupted.set()
            for delivery in self._active.copy():
                delivery.end("closed")
            await engine.wait(task.done)
        self._report_gaps()
        if engine.closed.is_set:  # Unlike `check_open`, this tells the handlers nothing.
            raise ClosedError
        engine.check_open()
        task.result()

    def finish(self, delivery: Delivery, error: BaseException | None) -> None:
        """Reports the outcome of a handler, from any thread."""
        self._running.discard(delivery)
        if error is not None and delivery.loss() in (None, "released"):
            if not isinstance(error, Exception):
                # A handler that exits or cancels itself has failed, or it would run forever.
                error = RuntimeError(f"the handler raised {error!r}")
            log.error("a handler of the %s failed", self._source, exc_info=error)
        # Closing waits for a handler only briefly.
        if self._engine.closed.is_set and delivery.finished.is_set:
            delivery.leave_handler()
        elif error is not None:
            self._start_concluding(delivery, error)
        else:
            self._returned.append(delivery)
            if not self._is_collecting:
                self._is_collecting = True
                self._engine.background.spawn(self._collect)

    async def _collect(self) -> None:
        """Acknowledges the usual delivery, which has ended in no other way, without a task."""
        self._is_collecting = False
        while self._returned:
            delivery = self._returned.popleft()
            is_interrupted = self._interrupted.is_set or self._engine.closed.is_set
            if is_interrupted or delivery.loss() or delivery.is_settling:
                self._start_concluding(delivery, None)
                continue

            delivery.is_settling = True
            self._acking.add(delivery)
            report = partial(self._on_acked, delivery)
            delivery.inbox.acks.add(Ack(delivery.receipt, delivery.finished, report))
        self._changed.set()

    def _on_acked(self, delivery: Delivery, outcome: Outcome) -> None:
        if delivery not in self._acking:
            return
        self._acking.remove(delivery)

        if failure := delivery.inbox.apply_outcome(delivery, "ack", outcome):
            log.warning("a message may be delivered again: %s", failure)
            delivery.finish("released")
        delivery.is_settling = False
        delivery.leave_handler()
        self._free_slot(delivery)

    def _give_up_acks(self) -> None:
        for delivery in self._acking.copy():
            delivery.finish("closed")
            self._on_acked(delivery, ClosedError(effect="unknown"))

    def _free_slot(self, delivery: Delivery) -> None:
        if limit := self._timers.pop(delivery, None):
            limit.users -= 1
            if not limit.users:
                limit.timer.cancel()

        self._active.discard(delivery)
        self._check_settled()
        self._changed.set()

    def _check_settled(self) -> None:
        if self._stop.is_set and not self._active:
            self._settled.set()

    def _report_gaps(self) -> None:
        while self._gaps:
            gap = self._gaps.popleft()
            if self._on_gap:
                self._on_gap(gap)
            else:
                log.warning("retention removed messages before the %s read them", self._source)

    def _enforce_time_limit(self, deliveries: Sequence[Delivery]) -> None:
        for delivery in deliveries:
            if delivery not in self._running or delivery.finished.is_set or delivery.is_settling:
                continue
            log.warning(
                "a handler of the %s has exceeded the time limit of %g s",
                self._source,
                self._time_limit,
            )
            delivery.is_renewed = False
            delivery.end("time_limit")

    def _start_concluding(self, delivery: Delivery, error: BaseException | None) -> None:
        purpose = f"the ack or nack of a message of the {self._source}"
        self._engine.background.spawn(partial(self._conclude, delivery, error), purpose)

    async def _conclude(self, delivery: Delivery, error: BaseException | None) -> None:
        loop = asyncio.get_running_loop()
        give_up = on_loop(loop, lambda: loop.call_later(CLOSE_TIMEOUT, delivery.finish, "closed"))
        try:
            with OnAny((self._interrupted,), give_up):
                await conclude(delivery, error)
        except CoracleError as failure:
            log.warning("a message may be delivered again: %s", failure)
        finally:
            self._free_slot(delivery)

    async def _run(self, dispatch: Dispatch) -> None:
        closed = self._engine.closed
        loop = asyncio.get_running_loop()
        withdrawal = asyncio.create_task(self._withdraw())
        self._interrupted.subscribe(
            on_loop(loop, lambda: loop.call_later(CLOSE_TIMEOUT, self._give_up_acks))
        )

        try:
            await self._keep_receiving(dispatch)
        finally:
            self._stop.set()
            self._release_acks()
            while self._active and not closed.is_set:
                self._changed = Signal()
                await wait_async((self._changed, closed))
            await withdrawal
            await self._receiver.close()  # A session may have been opened meanwhile.

    async def _withdraw(self) -> None:
        await wait_async((self._settled, self._engine.closed))
        await self._receiver.close()

    async def _keep_receiving(self, dispatch: Dispatch) -> None:
        engine = self._engine
        aborts = (self._stop, engine.closed)
        backoff = Backoff()
        has_received = False
        grace = RotationGrace(engine.keepalive.credentials)

        while await self._wait_for_handler(aborts):
            try:
                deliveries, gap = await self._receive(aborts)
            except ClosedError:
                return
            except CoracleError as error:
                if grace.covers(error):
                    await wait_async(aborts, min(backoff.next(), ROTATION_POLL))
                    continue
                if has_code(error, codes.SUBSCRIPTION_BUSY):
                    continue  # Another session was the exclusive consumer for the whole wait.
                # The next receive has a new session, unless the caller has passed one.
                is_unnamed = not self._session and has_code(error, *SESSION_GONE)
                if not (is_unnamed or _may_pass(error, has_received)):
                    raise
                if self._session and not engine.closed.is_set:
                    self._session.check()
                log.warning("cannot receive from the %s yet: %s", self._source, error)
                await wait_async(aborts, backoff.next(error))
                continue

            backoff = Backoff()
            has_received = True
            grace.reset()
            if gap:
                self._gaps.append(gap)
            if deliveries:
                await self._start(deliveries, dispatch, aborts)
            else:
                self._release_acks()

    async def _wait_for_handler(self, aborts: Sequence[Signal]) -> bool:
        """Waits until a handler is free, or will be with its ack. Returns `False` at a stop."""
        while not any_set(aborts):
            if self._inbox and (acked := self._inbox.acks.in_flight):
                # One receive then also serves the handlers that this request frees.
                await wait_async((acked, *aborts), _ACK_PATIENCE)
            if self._inbox_with_acks():
                break
            if self._inbox and self._inbox.acks.are_held:
                self._release_acks()
            if len(self._active) < self.concurrency:
                break

            self._changed = Signal()
            await wait_async((self._changed, *aborts))
        return not any_set(aborts)

    def _inbox_with_acks(self) -> Inbox | None:
        """Returns the inbox if it holds acks, and a receive can take them along at once."""
        inbox = self._inbox
        if not (inbox and inbox.acks.are_held and self._receiver.can_exchange):
            return None
        if self._visibility is not None:
            return inbox
        source = self._source
        is_current = source.has_current_settings and source.visibility == inbox.visibility
        return inbox if is_current else None

    def _release_acks(self) -> None:
        if self._inbox:
            self._inbox.acks.release()

    async def _receive(self, aborts: Sequence[Signal]) -> tuple[list[Delivery], Gap | None]:
        if inbox := self._inbox_with_acks():
            free = self.concurrency - len(self._active)
            return await self._receiver.exchange(inbox, free, self._owner, self._stop)

        self._release_acks()
        if (visibility := self._visibility) is None:
            await self._source.load_settings(self._engine, aborts)
            visibility = self._source.visibility
        if self._inbox is None or self._inbox.visibility != visibility:
            self._inbox = Inbox(self._engine, self._source, visibility, self._stop)

        free = self.concurrency - len(self._active)
        if free < 1:
            return [], None
        query = {"max": min(free, MAX_MESSAGES), "owner": self._owner}
        return await self._receiver.wait(self._inbox, query, self._stop, lingers=True)

    async def _start(
        self, deliveries: list[Delivery], dispatch: Dispatch, aborts: Sequence[Signal]
    ) -> None:
        deliveries[0].inbox.acks.hold()
        if self._time_limit < math.inf:
            loop = asyncio.get_running_loop()
            timer = loop.call_later(self._time_limit, self._enforce_time_limit, deliveries)
            self._timers |= dict.fromkeys(deliveries, _TimeLimit(timer, len(deliveries)))

        self._active.update(deliveries)
        self._running.update(deliveries)
        for delivery in deliveries:
            delivery.enter_handler()
            if self._interrupted.is_set:
                delivery.end("closed")

        started = Signal()
        dispatch(deliveries, started)
        if len(self._active) >= self.concurrency or len(deliveries) == MAX_MESSAGES:
            # The handlers that return at once then share the next request.
            await wait_async((started, *aborts), _START_PATIENCE)
            await asyncio.sleep(0)


def _may_pass(error: CoracleError, has_received: bool) -> bool:
    if isinstance(error, ProtocolError | TlsError):
        # Before the first success, these point to a wrong URL instead of an outage.
        return has_received and not isinstance(error, InexactValueError)
    return is_temporary(error) or has_code(error, codes.LIMIT_REACHED)
