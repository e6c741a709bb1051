"""Runs a worker's handler for each delivery, in threads or tasks."""

import asyncio
import contextvars
import inspect
import threading
from collections.abc import Awaitable, Callable, Sequence
from functools import partial

from ..errors import ClosedError, InvalidError
from ..lease import CancelOnLoss
from ..runtime.blocking import run
from ..runtime.mailbox import Mailbox
from ..runtime.signal import Signal, on_loop
from .inbox import Delivery
from .job import AsyncJob, Job
from .worker import StopFlag, Worker


def _check_result(result: object) -> None:
    """Keeps a message from being acknowledged by a handler whose code has not run."""
    if inspect.isawaitable(result) or inspect.isgenerator(result) or inspect.isasyncgen(result):
        raise InvalidError(f"the handler returned {result!r} instead of doing its work")


def work_in_threads(
    worker: Worker, handler: Callable[[Job], object], stop: StopFlag | None, grace: float
) -> None:
    if not callable(handler) or inspect.iscoroutinefunction(handler):
        raise InvalidError("the handler must be a plain function; use AsyncCoracle for coroutines")
    pending = Mailbox[Delivery | Signal | None]()

    def dispatch(deliveries: Sequence[Delivery], started: Signal) -> None:
        for delivery in deliveries:
            pending.put(delivery)
        pending.put(started)

    def serve() -> None:
        while delivery := pending.get():
            if isinstance(delivery, Signal):
                delivery.set()
                continue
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
        run(worker.supervise(dispatch, stop, grace))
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

    def finished(delivery: Delivery, task: asyncio.Task[None]) -> None:
        tasks.discard(task)
        worker.finish(delivery, asyncio.CancelledError() if task.cancelled() else task.exception())

    def start(deliveries: Sequence[Delivery], started: Signal) -> None:
        for delivery in deliveries:
            task = loop.create_task(handle(delivery), context=context.copy())
            tasks.add(task)
            task.add_done_callback(partial(finished, delivery))
        # A handler that returns at once has reported that after two iterations of the loop.
        loop.call_soon(loop.call_soon, started.set)

    def dispatch(deliveries: Sequence[Delivery], started: Signal) -> None:
        on_loop(loop, partial(start, deliveries, started))()

    try:
        await worker.supervise(dispatch, stop, grace)
    except ClosedError:
        if tasks:
            await asyncio.wait(tasks)
        raise
