"""The ways to consume messages that queues and subscriptions share."""

from collections.abc import Awaitable, Callable, Iterable, Mapping

from ..claim import BRIEF_WAIT
from ..duration import Duration, seconds, wait_seconds
from ..keepalive import KeepAlive
from ..runtime.blocking import blocking_as
from ..runtime.engine import Core, Engine
from ..runtime.signal import Signal
from ..session import BaseSession, keepalive_of, session_id
from ..transport.retry import wait_steps
from ..watch import Gap
from .handlers import work_in_tasks, work_in_threads
from .inbox import RECEIVE_STEP, Delivery, Inbox
from .job import AsyncJob, BaseJob, Job
from .source import Source
from .worker import StopFlag, Worker


class Jobs[J: BaseJob](list[J]):
    """The jobs of one receive."""

    def __init__(self, jobs: Iterable[J], gap: Gap | None) -> None:
        super().__init__(jobs)
        self.gap = gap
        """The messages that retention removed before the subscription read them."""


class _Consumer:
    def __init__(self, core: Core, source: Source) -> None:
        self._core, self._source = core, source
        self._inboxes: dict[tuple[Engine, float], Inbox] = {}

    def _worker(
        self,
        concurrency: int,
        visibility: Duration | None,
        session: BaseSession | None,
        owner: str | None,
        on_gap: Callable[[Gap], object] | None,
        time_limit: Duration | None,
    ) -> Worker:
        timeout = None if visibility is None else seconds(visibility, "visibility")
        limit = wait_seconds(time_limit, "time_limit")
        lease = None if session is None else keepalive_of(session)
        return Worker(
            self._core.engine, self._source, concurrency, timeout, owner, on_gap, lease, limit
        )

    async def _receive(
        self,
        engine: Engine,
        query: Mapping[str, object],
        wait: float,
        visibility: float | None,
        stop: Signal,
        timeout: float,
        session: KeepAlive | None,
    ) -> tuple[list[Delivery], Gap | None]:
        if visibility is None:
            await self._source.load_settings(engine, (stop, engine.closed), timeout)
            visibility = self._source.visibility
        key = (engine, visibility)
        inbox = self._inboxes.setdefault(key, Inbox(engine, self._source, visibility))
        for step, _ in wait_steps(wait, RECEIVE_STEP):
            deliveries, gap = await inbox.receive(query, step, timeout, stop, session)
            if deliveries or gap:
                return deliveries, gap
        return [], None


class AsyncConsumer(_Consumer):
    async def work(
        self,
        handler: Callable[[AsyncJob], Awaitable[object]],
        *,
        concurrency: int = 1,
        visibility: Duration | None = None,
        stop: StopFlag | None = None,
        grace: Duration = 10,
        session: BaseSession | None = None,
        owner: str | None = None,
        on_gap: Callable[[Gap], object] | None = None,
        time_limit: Duration | None = None,
    ) -> None:
        """Runs `handler` for each message, in up to `concurrency` tasks, through any outage.

        A return acknowledges the message, and an exception requeues it with a growing delay. A
        handler is cancelled if its delivery is lost. Once `stop` is set, the running handlers have
        `grace` to finish. Cancelling this call cancels them immediately. The messages of cancelled
        handlers are requeued without counting as a failure.

        A handler that exceeds `time_limit` is cancelled, and its delivery counts as a failure.

        `visibility` defaults to the server's setting.
        `owner` names the worker on its messages in flight. Only a queue accepts it.
        """
        worker = self._worker(concurrency, visibility, session, owner, on_gap, time_limit)
        await work_in_tasks(worker, handler, stop, seconds(grace, "grace"))

    async def receive(
        self,
        max: int = 1,
        *,
        wait: Duration | None = 0,
        visibility: Duration | None = None,
        session: BaseSession | None = None,
        owner: str | None = None,
    ) -> Jobs[AsyncJob]:
        """Returns up to `max` jobs, or none after `wait`. Each is renewed until it is settled.

        A job that the application drops is requeued, unless its `message` was read. It is then
        still renewed, because the receipt may be in use. A job ends with its `session`.
        `owner` names the receiver on its messages in flight. Only a queue accepts it.
        """
        engine, stop = self._core.engine, Signal()
        engine.check_open()
        query = {"max": max, "session": session_id(session), "owner": owner}
        limit = wait_seconds(wait)
        timeout = None if visibility is None else seconds(visibility, "visibility")
        call_limit = engine.caller.timeout
        lease = None if session is None else keepalive_of(session)
        task = engine.background.spawn(
            lambda: self._receive(engine, query, limit, timeout, stop, call_limit, lease)
        )

        def give_back() -> None:
            if task.error is None and (unused := task.result()[0]):
                engine.background.spawn(lambda: unused[0].inbox.give_back(unused))

        try:
            await engine.wait(task.done)
        except BaseException as error:
            stop.set()
            task.done.subscribe(give_back)
            if not isinstance(error, GeneratorExit):
                await engine.wait(task.done, timeout=BRIEF_WAIT)
            raise
        if task.error:
            engine.notice_close()
        deliveries, gap = task.result()
        return Jobs(map(AsyncJob, deliveries), gap)


class Consumer(_Consumer):
    def work(
        self,
        handler: Callable[[Job], object],
        *,
        concurrency: int = 1,
        visibility: Duration | None = None,
        stop: StopFlag | None = None,
        grace: Duration = 10,
        session: BaseSession | None = None,
        owner: str | None = None,
        on_gap: Callable[[Gap], object] | None = None,
        time_limit: Duration | None = None,
    ) -> None:
        """Runs `handler` for each message, in `concurrency` threads, through any outage.

        A return acknowledges the message, and an exception requeues it with a growing delay. Once
        `stop` is set, the running handlers have `grace` to finish. After that, or immediately on
        `KeyboardInterrupt`, their `job.lost` is set. If a handler sees that or raises, its message
        is requeued without counting as a failure. If it returns without looking, it acknowledges.

        A handler that exceeds `time_limit` has its `job.lost` set, and its delivery is no longer
        renewed. The delivery counts as a failure if the handler stops early or the delivery times
        out.

        `visibility` defaults to the server's setting.
        `owner` names the worker on its messages in flight. Only a queue accepts it.
        """
        worker = self._worker(concurrency, visibility, session, owner, on_gap, time_limit)
        work_in_threads(worker, handler, stop, seconds(grace, "grace"))

    receive = blocking_as(
        AsyncConsumer.receive,
        lambda jobs: Jobs((Job(it._delivery, it._message) for it in jobs), jobs.gap),
    )
