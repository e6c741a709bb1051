"""One stalled request must not use up the time of a shutdown for the other messages."""

import asyncio
import contextlib
import socket
import threading
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Any
from urllib.parse import urlsplit

import pytest
from conftest import DEADLINE, until

import coracle_client as cc
from coracle_client.runtime.signal import Signal, wait_async, wait_blocking
from coracle_client.transport.endpoints import Endpoint, Route
from coracle_client.transport.routes import Routes
from coracle_client.transport.socket_wire import SocketWire
from coracle_client.transport.wire import Attempt

JOBS = 20
HANDLERS = JOBS + 1
"""A worker with a free handler sends acks in requests of their own, and not in its receives."""


class Stall:
    """Holds the first ack or nack, with its retries, until another has arrived."""

    def __init__(self) -> None:
        self.began = Signal()
        self._overtaken = Signal()
        self._first: str | None = None

    async def hold(self, target: str) -> None:
        if not urlsplit(target).path.endswith(("/ack", "/nack")):
            return
        self._first = self._first or target
        self.began.set()
        if target != self._first:
            self._overtaken.set()

        await wait_async((self._overtaken,), DEADLINE / 4)
        if not self._overtaken.is_set:
            raise cc.ClosedError(effect="unknown")


@pytest.fixture
def stall(monkeypatch: pytest.MonkeyPatch) -> Stall:
    stall = Stall()
    exchange: Callable[..., Any] = Routes.exchange

    async def intercept(routes: Routes, wire: object, attempt: Any, **options: object) -> object:
        await stall.hold(attempt.target)
        return await exchange(routes, wire, attempt, **options)

    monkeypatch.setattr(Routes, "exchange", intercept)
    return stall


def shut_down_threads(stall: Stall, ending: str, verb: str) -> None:
    running: list[cc.Job] = []
    stop = threading.Event()

    def handle(job: cc.Job) -> None:
        running.append(job)
        if job is not running[0]:
            wait_blocking((stall.began,), DEADLINE)
        until(lambda: len(running) == JOBS)
        if verb == "nack":
            job.lost.wait(DEADLINE)

    def work() -> None:
        with contextlib.suppress(cc.ClosedError):
            client.queue("q").work(handle, concurrency=HANDLERS, stop=stop, grace=0)

    with cc.Coracle() as client:
        worker = threading.Thread(target=work)
        worker.start()
        until(lambda: len(running) == JOBS)
        if verb == "ack":
            until(lambda: stall.began.is_set)

        if ending == "close":
            client.close()
        stop.set()
        worker.join()


def shut_down_tasks(stall: Stall, ending: str, verb: str) -> None:
    running: list[cc.AsyncJob] = []
    stop = asyncio.Event()
    all_running = Signal()

    async def handle(job: cc.AsyncJob) -> None:
        running.append(job)
        if len(running) == JOBS:
            all_running.set()
        try:
            await wait_async((all_running,) if verb == "ack" else ())
        finally:
            if job is not running[0]:
                await wait_async((stall.began,))

    async def main() -> None:
        async with asyncio.timeout(DEADLINE), cc.AsyncCoracle() as client:
            grace = DEADLINE if verb == "ack" else 0
            work = client.queue("q").work(handle, concurrency=HANDLERS, stop=stop, grace=grace)
            worker = asyncio.create_task(work)
            await wait_async((stall.began if verb == "ack" else all_running,))

            if ending == "close":
                await client.close()
            stop.set()
            with contextlib.suppress(cc.ClosedError):
                await worker

    asyncio.run(main())


@pytest.mark.parametrize("shut_down", [shut_down_threads, shut_down_tasks])
@pytest.mark.parametrize("ending", ["stop", "close"])
@pytest.mark.parametrize(("verb", "left"), [("ack", 0), ("nack", JOBS)])
def test_a_stalled_request_does_not_hold_back_the_others(
    coracle: cc.Coracle,
    stall: Stall,
    shut_down: Callable[[Stall, str, str], None],
    ending: str,
    verb: str,
    left: int,
) -> None:
    queue = coracle.queue("q")
    queue.configure(visibility=10 * DEADLINE)
    queue.send_many(["job"] * JOBS)

    shut_down(stall, ending, verb)

    assert [it.state for it in queue.messages()] == ["ready"] * left


def swallow_first(monkeypatch: pytest.MonkeyPatch, method: str, suffix: str) -> Signal:
    """Sends the first such request to a socket that never responds, and then sets the result."""
    swallowed = Signal()
    exchange: Callable[..., Any] = SocketWire.exchange

    async def intercept(wire: SocketWire, attempt: Attempt) -> object:
        is_match = attempt.method == method and suffix in urlsplit(attempt.target).path
        if swallowed.is_set or not is_match:
            return await exchange(wire, attempt)

        swallowed.set()
        with socket.create_server(("127.0.0.1", 0)) as silent:
            endpoint = Endpoint.parse(f"127.0.0.1:{silent.getsockname()[1]}")
            return await exchange(
                wire, replace(attempt, route=Route(0, endpoint, attempt.route.tls))
            )

    monkeypatch.setattr(SocketWire, "exchange", intercept)
    return swallowed


@pytest.mark.parametrize("ending", ["stop", "close"])
@pytest.mark.parametrize(("verb", "left"), [("ack", []), ("nack", ["ready"])])
def test_a_shutdown_repeats_a_request_without_a_response(
    coracle: cc.Coracle, monkeypatch: pytest.MonkeyPatch, ending: str, verb: str, left: list[str]
) -> None:
    swallowed = swallow_first(monkeypatch, "POST", f"/{verb}")
    coracle.queue("q").configure(visibility=10 * DEADLINE)
    coracle.queue("q").send("job")
    handling = Signal()
    stop = threading.Event()

    def handle(job: cc.Job) -> None:
        handling.set()
        if verb == "nack":
            job.lost.wait(DEADLINE)

    def work() -> None:
        with contextlib.suppress(cc.ClosedError):
            client.queue("q").work(handle, concurrency=2, stop=stop, grace=0)

    with cc.Coracle() as client:
        worker = threading.Thread(target=work)
        worker.start()
        # The attempt of an ack begins before the shutdown, and that of a nack during it.
        wait_blocking((swallowed if verb == "ack" else handling,), DEADLINE)
        if ending == "close":
            client.close()
        stop.set()
        worker.join()

    assert swallowed.is_set
    assert [it.state for it in coracle.queue("q").messages()] == left


def test_closing_repeats_the_deletion_of_a_session(
    coracle: cc.Coracle, monkeypatch: pytest.MonkeyPatch
) -> None:
    swallowed = swallow_first(monkeypatch, "DELETE", "/sessions/")

    with cc.Coracle() as client:
        client.lock("a", ttl="10m").acquire()

    assert swallowed.is_set
    assert not coracle.api.locks_list().items


def test_a_stopping_worker_gives_up_requeuing_a_late_receive(
    coracle: cc.Coracle, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    stop = threading.Event()
    exchange: Callable[..., Any] = Routes.exchange

    async def intercept(routes: Routes, wire: object, attempt: Any, **options: object) -> object:
        path = urlsplit(attempt.target).path
        if path.endswith("/nack"):
            raise cc.UnreachableError("the node is down", "none")
        response = await exchange(routes, wire, attempt, **options)
        if path.endswith("/receive") and not stop.is_set():
            stop.set()
            await wait_async(attempt.aborts)
        return response

    monkeypatch.setattr(Routes, "exchange", intercept)
    coracle.queue("q").configure(visibility=10 * DEADLINE)
    coracle.queue("q").send("job")

    with cc.Coracle(timeout=10 * DEADLINE) as client:
        work = partial(client.queue("q").work, print, stop=stop, grace=0)
        worker = threading.Thread(target=work)
        worker.start()
        until(lambda: not worker.is_alive())

    assert "were not requeued" in caplog.text


@pytest.mark.parametrize("verb", ["ack", "requeue", "nack"])
def test_closing_names_the_queue_of_a_message_that_it_could_not_settle(
    coracle: cc.Coracle,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
    verb: str,
) -> None:
    handling = Signal()
    settling = Signal()
    exchange: Callable[..., Any] = Routes.exchange

    async def intercept(routes: Routes, wire: object, attempt: Any, **options: object) -> object:
        if urlsplit(attempt.target).path.endswith(("/ack", "/nack")):
            settling.set()
            await asyncio.sleep(DEADLINE)
        return await exchange(routes, wire, attempt, **options)

    def handle(job: cc.Job) -> None:
        handling.set()
        if verb == "requeue":
            job.lost.wait(DEADLINE)
        if verb == "nack":
            raise RuntimeError

    def work() -> None:
        with contextlib.suppress(cc.ClosedError):
            client.queue("orders").work(handle, concurrency=2)

    monkeypatch.setattr(Routes, "exchange", intercept)
    coracle.queue("orders").send("job")

    with cc.Coracle() as client:
        worker = threading.Thread(target=work)
        worker.start()
        until(lambda: (handling if verb == "requeue" else settling).is_set)
    worker.join()

    cancelled = [it for it in caplog.messages if it.startswith("closing the client has cancelled")]
    assert any("orders" in it for it in cancelled)
