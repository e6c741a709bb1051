"""Runs a handler for each message, in threads or tasks, until it is stopped."""

from __future__ import annotations

import asyncio
import contextvars
import inspect
import math
import threading
from collections import deque
from collections.abc import Awaitable, Callable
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
from ..lease import CancelOnLoss
from ..runtime.background import log
from ..runtime.blocking import run
from ..runtime.engine import Engine
from ..runtime.mailbox import Mailbox
from ..runtime.signal import OnAny, Signal, on_loop, wait_async
from ..transport.credentials import ROTATION_POLL, RotationGrace
from ..transport.retry import Backoff, is_temporary
from ..value import InexactValueError
from ..watch import Gap
from .inbox import Delivery, Inbox
from .job import AsyncJob, Job, conclude
from .receiver import Receiver
from .source import MAX_MESSAGES, Source

_STOP_POLL = 0.1
_ACK_PATIENCE = 1.0
_SETTLE_TIMEOUT = 5.0
"""How many seconds a stopped worker retries an `ack` or `nack`. The message then times out."""


class StopFlag(Protocol):
    """A `threading.Event` or an `asyncio.Event`."""

    def is_set(self) -> bool: ...


class Worker:
    """Receives on the keep-alive thread, and passes each delivery to `dispatch`."""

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
        self._timers: dict[Delivery, asyncio.TimerHandle] = {}
        self._engine, self._source, self._visibility = engine, source, visibility
        self._owner, self._on_gap = owner, on_gap
        self._session, self._receiver = session, Receiver(session)
        self._active: set[Delivery] = set()
        self._running: set[Delivery] = set()
        """The active deliveries whose handler has not ended."""
        self._gaps: deque[Gap] = deque()
        self._slot_freed, self._stop = Signal(), Signal()
        self._interrupted = Signal()
        self._settled = Signal()
        """Set once the worker is stopping, and has no active delivery."""
        self._stop.subscribe(self._check_settled)

    async def supervise(
        self, dispatch: Callable[[Delivery], object], stop: StopFlag | None, grace: float
    ) -> None:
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
        else:
            self._engine.background.spawn(lambda: self._conclude(delivery, error))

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

    def _enforce_time_limit(self, delivery: Delivery) -> None:
        if delivery in self._running and not (delivery.finished.is_set or delivery.is_settling):
            log.warning(
                "a handler of the %s has exceeded the time limit of %g s",
                self._source,
                self._time_limit,
            )
            delivery.is_renewed = False
            delivery.end("time_limit")

    async def _conclude(self, delivery: Delivery, error: BaseException | None) -> None:
        if timer := self._timers.pop(delivery, None):
            timer.cancel()
        loop = asyncio.get_running_loop()
        give_up = on_loop(loop, lambda: loop.call_later(_SETTLE_TIMEOUT, delivery.finish, "closed"))
        try:
            with OnAny((self._interrupted,), give_up):
                await conclude(delivery, error)
        except CoracleError as failure:
            log.warning("a message may be delivered again: %s", failure)
        finally:
            self._active.discard(delivery)
            self._check_settled()
            self._slot_freed.set()

    async def _run(self, dispatch: Callable[[Delivery], object]) -> None:
        closed = self._engine.closed
        withdrawal = asyncio.create_task(self._withdraw())
        try:
            await self._keep_receiving(dispatch)
        finally:
            self._stop.set()
            while self._active and not closed.is_set:
                self._slot_freed = Signal()
                await wait_async((self._slot_freed, closed))
            await withdrawal
            await self._receiver.close()  # A session may have been opened meanwhile.

    async def _withdraw(self) -> None:
        await wait_async((self._settled, self._engine.closed))
        await self._receiver.close()

    async def _keep_receiving(self, dispatch: Callable[[Delivery], object]) -> None:
        engine, aborts = self._engine, (self._stop, self._engine.closed)
        inbox: Inbox | None = None
        backoff, has_received = Backoff(), False
        grace, loop = RotationGrace(engine.keepalive.credentials), asyncio.get_running_loop()
        while not (self._stop.is_set or engine.closed.is_set):
            if len(self._active) == self.concurrency:
                self._slot_freed = Signal()
                await wait_async((self._slot_freed, *aborts))
                continue
            if inbox and (acked := inbox.acks.in_flight):
                # One receive then also serves the handlers that this request frees.
                await wait_async((acked, *aborts), _ACK_PATIENCE)
                await asyncio.sleep(0)
            try:
                if (visibility := self._visibility) is None:
                    await self._source.load_settings(engine, aborts)
                    visibility = self._source.visibility
                if inbox is None or inbox.visibility != visibility:
                    inbox = Inbox(engine, self._source, visibility)
                free = self.concurrency - len(self._active)
                query = {"max": min(free, MAX_MESSAGES), "owner": self._owner}
                deliveries, gap = await self._receiver.wait(inbox, query, self._stop, lingers=True)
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
            backoff, has_received = Backoff(), True
            grace.reset()
            if gap:
                self._gaps.append(gap)
            for delivery in deliveries:
                self._active.add(delivery)
                self._running.add(delivery)
                delivery.enter_handler()
                if self._time_limit < math.inf:
                    self._timers[delivery] = loop.call_later(
                        self._time_limit, self._enforce_time_limit, delivery
                    )
                if self._interrupted.is_set:
                    delivery.end("closed")
                dispatch(delivery)


def _may_pass(error: CoracleError, has_received: bool) -> bool:
    if isinstance(error, ProtocolError | TlsError):
        # Before the first success, these point to a wrong URL instead of an outage.
        return has_received and not isinstance(error, InexactValueError)
    return is_temporary(error) or has_code(error, codes.LIMIT_REACHED)


def _check_result(result: object) -> None:
    """Keeps a message from being acknowledged by a handler whose code has not run."""
    if inspect.isawaitable(result) or inspect.isgenerator(result) or inspect.isasyncgen(result):
        raise InvalidError(f"the handler returned {result!r} instead of doing its work")


def work_in_threads(
    worker: Worker, handler: Callable[[Job], object], stop: StopFlag | None, grace: float
) -> None:
    if not callable(handler) or inspect.iscoroutinefunction(handler):
        raise InvalidError("the handler must be a plain function; use AsyncCoracle for coroutines")
    pending = Mailbox[Delivery | None]()

    def serve() -> None:
        while delivery := pending.get():
            try:
                delivery.check()
                _check_result(handler(Job(delivery)))
            except BaseException as error:
                worker.finish(delivery, error)
            else:
                worker.finish(delivery, None)

    threads: list[threading.Thread] = []
    try:
        for _ in range(worker.concurrency):
            thread = threading.Thread(target=serve, name="coracle-worker", daemon=True)
            thread.start()
            threads.append(thread)
        run(worker.supervise(pending.put, stop, grace))
    finally:
        for _ in threads:
            pending.put(None)
    for thread in threads:
        thread.join()


async def work_in_tasks(
    worker: Worker,
    handler: Callable[[AsyncJob], Awaitable[object]],
    stop: StopFlag | None,
    grace: float,
) -> None:
    if not callable(handler):
        raise InvalidError("the handler must be an async function that takes a job")
    loop = asyncio.get_running_loop()
    tasks: set[asyncio.Task[None]] = set()
    context = contextvars.copy_context()

    async def handle(delivery: Delivery) -> None:
        delivery.check()
        guard = CancelOnLoss(delivery)
        try:
            result: object = handler(AsyncJob(delivery))
            if inspect.isawaitable(result):
                result = await result
            # A task or future that the handler has started and returned is already running.
            if not asyncio.isfuture(result):
                _check_result(result)
        finally:
            guard.finish(None)

    def start(delivery: Delivery) -> None:
        def finished(task: asyncio.Task[None]) -> None:
            tasks.discard(task)
            is_cancelled = task.cancelled()
            worker.finish(delivery, asyncio.CancelledError() if is_cancelled else task.exception())

        task = loop.create_task(handle(delivery), context=context.copy())
        tasks.add(task)
        task.add_done_callback(finished)

    try:
        await worker.supervise(lambda it: on_loop(loop, lambda: start(it))(), stop, grace)
    except ClosedError:
        if tasks:
            await asyncio.wait(tasks)
        raise
