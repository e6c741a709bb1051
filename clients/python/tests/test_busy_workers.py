"""A busy worker acknowledges and receives in one request."""

import asyncio
from types import SimpleNamespace
from urllib.parse import parse_qs, urlsplit

import pytest
from conftest import DEADLINE

import coracle_client as cc
from coracle_client.queue import worker
from coracle_client.queue.handlers import work_in_tasks
from coracle_client.runtime.signal import Signal, wait_async
from coracle_client.transport.routes import Routes


class Network:
    """Records a worker's receives and acks. `step` replaces the exchange of those with both."""

    def __init__(self):
        self.combined = []
        self.separate_acks = 0
        self.step = lambda exchange: exchange()

    def hold(self):
        """Returns a signal for the arrival of a response, and one that passes it on."""
        arrived = Signal()
        resume = Signal()

        async def step(exchange):
            response = await exchange()
            arrived.set()
            await wait_async((resume,))
            return response

        self.step = step
        return arrived, resume


@pytest.fixture
def network(monkeypatch):
    network = Network()
    exchange = Routes.exchange

    def intercept(routes, wire, attempt, **options):
        url = urlsplit(attempt.target)
        query = parse_qs(url.query)
        network.separate_acks += url.path.endswith("/ack")
        if "acks" not in query:
            return exchange(routes, wire, attempt, **options)
        network.combined.append(query)
        return network.step(lambda: exchange(routes, wire, attempt, **options))

    monkeypatch.setattr(Routes, "exchange", intercept)
    return network


@pytest.fixture
def queue(coracle):
    queue = coracle.queue("q")
    queue.configure()
    queue.send_many(["0", "1", "2", "3"])
    return queue


def run(scenario):
    async def main():
        async with asyncio.timeout(DEADLINE), cc.AsyncCoracle() as client:
            return await scenario(client)

    return asyncio.run(main())


def drain(source=lambda client: client.queue("q"), on_job=lambda job: None, **options):
    """Handles four jobs, and returns their values."""
    handled = []
    stop = asyncio.Event()

    async def handle(job):
        handled.append(job.text())
        on_job(job)
        if len(handled) == 4:
            stop.set()

    run(lambda client: source(client).work(handle, stop=stop, **options))
    return handled


def test_a_receive_carries_the_acks_of_its_handlers(queue, network):
    assert drain(concurrency=2) == ["0", "1", "2", "3"]
    assert queue.show().length == 0
    assert network.combined
    for query in network.combined:
        assert not {"wait", "keep"} & set(query)
        assert len(query["acks"]) <= int(query["max"][0]) <= 2


def test_a_subscription_carries_acks_too(coracle, network):
    subscription = coracle.topic("t").subscription("s")
    subscription.configure()
    coracle.topic("t").publish_many(["0", "1", "2", "3"])

    assert drain(lambda client: client.topic("t").subscription("s")) == ["0", "1", "2", "3"]
    assert len(network.combined) >= 3
    assert subscription.show().in_flight == 0


def test_a_stale_receipt_is_reported_and_harms_no_other(queue, network, caplog):
    handled = drain(on_job=lambda job: job.text() == "1" and queue.delete_message(job.id))

    assert handled == ["0", "1", "2", "3"]
    assert caplog.text.count("a message may be delivered again") == 1


@pytest.mark.parametrize(
    ("code", "retry", "is_lasting"),
    [("invalid_parameter", "never", True), ("overloaded", "same_request", False)],
)
def test_the_acks_of_a_rejected_receive_are_sent_alone(queue, network, code, retry, is_lasting):
    async def reject(_):
        raise cc.ProblemError({"code": code, "retry": retry, "effect": "none"})

    network.step = reject

    assert drain() == ["0", "1", "2", "3"]
    assert queue.show().length == 0
    assert network.separate_acks == 4
    assert len(network.combined) in ([1] if is_lasting else [3, 4])


def test_a_lost_response_is_replayed_with_its_results(queue, network, caplog):
    async def lose_first(exchange):
        response = await exchange()
        if len(network.combined) == 1:
            raise cc.UnreachableError("the connection was closed", "unknown")
        return response

    network.step = lose_first

    assert drain(visibility="1h") == ["0", "1", "2", "3"]
    assert network.combined[0] == network.combined[1]
    assert not caplog.text


def test_an_ack_that_a_failed_receive_has_applied_is_not_reported_as_stale(queue, network, caplog):
    async def garble(exchange):
        response = await exchange()
        queue.send("4")
        response.body = b"<html>"
        return response

    network.step = garble

    assert drain(visibility="1h") == ["0", "2", "3", "4"]
    assert not caplog.text


def test_a_stop_requeues_what_the_last_receive_returns(queue, network):
    async def scenario(client):
        arrived, resume = network.hold()
        stop = asyncio.Event()
        consumer = client.queue("q")._worker(1, 3600, None, None, None, None)
        working = asyncio.create_task(work_in_tasks(consumer, lambda job: None, stop, DEADLINE))
        await wait_async((arrived,))
        stop.set()
        await wait_async((consumer._stop,))
        resume.set()
        await working

    run(scenario)

    assert [(it.value.text(), it.state, it.deliveries) for it in queue.messages()] == [
        (text, "ready", 0) for text in "123"
    ]


def test_a_stop_gives_up_on_a_receive_that_never_returns(queue, monkeypatch, caplog):
    exchange = Routes.exchange

    async def stall(routes, wire, attempt, **options):
        if "acks=" not in attempt.target or stalled.is_set:
            return await exchange(routes, wire, attempt, **options)
        stalled.set()
        await wait_async(attempt.aborts)
        raise cc.UnreachableError("no response", "unknown")

    stalled = Signal()
    monkeypatch.setattr(Routes, "exchange", stall)
    monkeypatch.setattr(worker, "CLOSE_TIMEOUT", 0.05)
    stop = SimpleNamespace(is_set=lambda: stalled.is_set)
    run(lambda client: client.queue("q").work(lambda job: None, stop=stop, grace=0))

    assert "was not confirmed in time" in caplog.text
    assert [it.state for it in queue.messages()] == ["in_flight", "ready", "ready", "ready"]


def test_a_handler_that_acknowledges_by_itself_is_not_free(queue, network):
    async def scenario(client):
        stop = asyncio.Event()

        async def handle(job):
            await job.ack()
            stop.set()

        await client.queue("q").work(handle, stop=stop)

    run(scenario)

    assert not network.combined


def test_a_time_limit_ends_only_the_overdue_jobs_of_a_receive(queue):
    async def scenario(client):
        stop = asyncio.Event()

        async def handle(job):
            stop.set()
            if job.text() in "13":
                await asyncio.Event().wait()

        await client.queue("q").work(handle, concurrency=4, time_limit=1, stop=stop, grace="1h")

    run(scenario)

    assert [(it.value.text(), it.deliveries) for it in queue.messages()] == [("1", 1), ("3", 1)]
