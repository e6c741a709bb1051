"""Concurrent sends and publishes share requests, and each keeps its own outcome."""

import asyncio
import contextvars
import json
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import DEADLINE, until

import coracle_client as cc
from coracle_client.combiner import MAX_IN_FLIGHT, MAX_SHARED_IN_FLIGHT
from coracle_client.transport.routes import Routes

COUNT = 10
FIRST_SHARED = MAX_IN_FLIGHT
ALONE = [1] * MAX_IN_FLIGHT

caller = contextvars.ContextVar("caller", default=None)


class Network:
    """Records the sends. `steps` replaces the exchange of the send with a given number."""

    def __init__(self):
        self.sent = []
        self.callers = []
        self.steps = {}

    def sizes(self):
        return [
            len(json.loads(it.body)["sends"]) if it.target.endswith("/combined") else 1
            for it in self.sent
        ]

    def hold(self, *numbers):
        """Returns an event that is set when a send arrives, and one that lets it continue."""
        arrived = threading.Event()
        resume = threading.Event()

        async def step(exchange):
            arrived.set()
            await is_set(resume)
            return await exchange()

        self.steps |= dict.fromkeys(numbers, step)
        return arrived, resume


async def is_set(event):
    """Waits on any event loop, because shared requests run on the keep-alive thread."""
    while not event.is_set():  # noqa: ASYNC110
        await asyncio.sleep(0.01)


@pytest.fixture
def network(monkeypatch):
    network = Network()
    exchange = Routes.exchange
    mutex = threading.Lock()

    def intercept(routes, wire, attempt, **options):
        is_send = "/messages" in attempt.target or attempt.target.endswith("/combined")
        if attempt.method != "POST" or not is_send:
            return exchange(routes, wire, attempt, **options)

        with mutex:
            step = network.steps.get(len(network.sent), lambda exchange: exchange())
            network.sent.append(attempt)
            network.callers.append(caller.get())
        return step(lambda: exchange(routes, wire, attempt, **options))

    monkeypatch.setattr(Routes, "exchange", intercept)
    return network


def run(scenario, **options):
    async def main():
        async with asyncio.timeout(DEADLINE), cc.AsyncCoracle(timeout="1h", **options) as client:
            return await scenario(client)

    return asyncio.run(main())


def start_sends(client, count=COUNT):
    return [asyncio.create_task(client.queue("q").send(str(it))) for it in range(count)]


async def send_all(client):
    return await asyncio.gather(*start_sends(client), return_exceptions=True)


def stored(coracle):
    return sorted((it.value.text() for it in coracle.queue("q").messages()), key=int)


def numbers(count=COUNT):
    return [str(it) for it in range(count)]


async def lose_response(exchange):
    await exchange()
    raise cc.UnreachableError("the connection was closed", "unknown")


def test_sends_share_requests_and_get_their_own_ids(coracle, network):
    results = run(lambda client: asyncio.gather(*start_sends(client, 154)))

    texts = {it.id: it.value.text() for it in coracle.queue("q").messages()}
    assert sorted(network.sizes()) == [*ALONE, 50, 100]
    assert [texts[it.id] for it in results] == numbers(154)


def test_threads_share_requests(coracle, network):
    outboxes = coracle._core.engine.combiner._outboxes
    all_wait = threading.Event()

    def hold(exchange):
        all_wait.wait(DEADLINE)
        return exchange()

    network.steps = dict.fromkeys(range(MAX_IN_FLIGHT), hold)
    with ThreadPoolExecutor(COUNT) as pool:
        sends = pool.map(coracle.queue("q").send, numbers())
        until(lambda: outboxes and len(outboxes["/v1/queues/q"].waiting) == COUNT - MAX_IN_FLIGHT)
        all_wait.set()
        results = list(sends)

    assert network.sizes() == [*ALONE, COUNT - MAX_IN_FLIGHT]
    assert [coracle.queue("q").message(it.id).value.text() for it in results] == numbers()
    assert not outboxes


def test_each_publish_gets_its_own_seq(coracle, network):
    results = run(lambda client: asyncio.gather(*map(client.topic("t").publish, numbers())))

    texts = {it.seq: it.value.text() for it in coracle.topic("t").read(start="first").items}
    assert network.sizes() == [*ALONE, COUNT - MAX_IN_FLIGHT]
    assert [texts[it.seq] for it in results] == numbers()


@pytest.mark.parametrize("headers", [{"color": "red"}, {"color": "grün"}])
def test_a_publish_with_headers_has_a_first_seq(coracle, headers):
    published = coracle.topic("t").publish("1", headers=headers)

    assert published.first_seq == published.seq
    assert published.raw["first_seq"] == published.seq


@pytest.mark.parametrize(
    "content_type", ['Image/PNG; a="b"', " text/html ", "", "application/x-www-form-urlencoded"]
)
def test_a_combined_send_can_be_repeated_alone(coracle, network, content_type):
    value = cc.Value(b"\xff{ not JSON", content_type)

    def scenario(client):
        return asyncio.gather(*(client.queue("q").send(value, group='é"') for _ in range(COUNT)))

    network.steps[FIRST_SHARED] = lose_response
    run(scenario)

    messages = list(coracle.queue("q").messages())
    assert len(messages) == COUNT
    assert len({(it.value, it.group) for it in messages}) == 1


@pytest.mark.parametrize(
    ("headers", "content_type", "is_shared"),
    [
        ({"id": "a b"}, "text/plain", True),
        ({"Id": "a"}, "text/plain", False),
        ({"id": " é"}, "text/plain", False),
        ({"id": "a"}, "application/x-www-form-urlencoded", False),
    ],
)
def test_a_message_with_headers_is_stored_exactly(
    coracle, network, headers, content_type, is_shared
):
    value = cc.Value(b"x", content_type)

    def scenario(client):
        sends = (client.queue("q").send(value, headers=headers) for _ in range(COUNT))
        return asyncio.gather(*sends)

    run(scenario)

    messages = coracle.queue("q").messages()
    assert [(it.value, it.headers) for it in messages] == [(value, headers)] * COUNT
    assert (len(network.sent) < COUNT) == is_shared


def test_a_large_value_travels_alone(coracle, network):
    run(lambda client: asyncio.gather(*(client.queue("q").send(bytes(40_000)) for _ in numbers())))

    assert network.sizes() == [1] * COUNT


@pytest.mark.parametrize(("count", "last_caller"), [(COUNT, None), (MAX_IN_FLIGHT + 1, 4)])
def test_only_a_single_request_runs_in_a_callers_context(coracle, network, count, last_caller):
    async def send(client, number):
        caller.set(number)
        await client.queue("q").send("x")

    run(lambda client: asyncio.gather(*(send(client, it) for it in range(count))))

    assert network.callers == [0, 1, 2, 3, last_caller]


def test_each_call_has_its_own_error_after_a_lost_response(coracle, network):
    coracle.queue("q").configure(max_length=7)
    network.steps[FIRST_SHARED] = lose_response
    errors = [it for it in run(send_all) if isinstance(it, Exception)]

    assert [(it.code, it.effect) for it in errors] == [("queue_full", "none")] * 3


def test_retries_share_requests(coracle, network):
    async def scenario(client):
        _, resume = network.hold(*range(MAX_IN_FLIGHT))
        network.steps[FIRST_SHARED] = lose_response
        tasks = start_sends(client, MAX_IN_FLIGHT + 100)
        await asyncio.gather(*tasks[MAX_IN_FLIGHT:])
        resume.set()
        await asyncio.gather(*tasks)

    run(scenario)

    assert network.sizes().count(100) == 2
    assert stored(coracle) == numbers(MAX_IN_FLIGHT + 100)


def test_a_burst_has_a_bounded_number_of_requests_in_flight(coracle, network):
    count = MAX_IN_FLIGHT + 100 * (MAX_SHARED_IN_FLIGHT - MAX_IN_FLIGHT) + 250

    async def scenario(client):
        _, resume = network.hold(*range(MAX_SHARED_IN_FLIGHT))
        tasks = start_sends(client, count)
        await asyncio.sleep(0)
        waiting = len(client._core.engine.combiner._outboxes["/v1/queues/q"].waiting)
        resume.set()
        await asyncio.gather(*tasks)
        return waiting

    assert run(scenario) == 250
    assert max(network.sizes()) == 100
    assert coracle.queue("q").show().ready == count


def test_a_call_that_is_cancelled_while_it_waits_is_not_sent(coracle, network):
    async def scenario(client):
        arrived, resume = network.hold(*range(MAX_IN_FLIGHT))
        tasks = start_sends(client)
        await is_set(arrived)
        tasks[-1].cancel()
        await asyncio.wait([tasks.pop()])
        resume.set()
        await asyncio.gather(*tasks)

    run(scenario)

    assert stored(coracle) == numbers(COUNT - 1)


def test_a_shared_request_outlasts_its_cancelled_caller(coracle, network):
    async def scenario(client):
        arrived, resume = network.hold(FIRST_SHARED)
        tasks = start_sends(client)
        await is_set(arrived)
        tasks[MAX_IN_FLIGHT].cancel()
        await asyncio.wait([tasks.pop(MAX_IN_FLIGHT)])
        resume.set()
        await asyncio.gather(*tasks)
        assert not client._core.engine.combiner._outboxes

    run(scenario)

    assert stored(coracle) == numbers()


@pytest.mark.parametrize(("held", "effect"), [(range(4), "none"), ([FIRST_SHARED], "unknown")])
def test_a_deadline_ends_only_its_own_call(coracle, network, held, effect):
    async def scenario(client):
        _, resume = network.hold(*held)
        tasks = start_sends(client, COUNT - 1)
        with cc.call_timeout(2):
            hurried = asyncio.create_task(client.queue("q").send(str(COUNT - 1)))
        with pytest.raises(cc.UnreachableError) as caught:
            await hurried
        resume.set()
        await asyncio.gather(*tasks)
        return caught.value

    assert run(scenario).effect == effect
    assert stored(coracle) == numbers(COUNT - (effect == "none"))


def test_an_outage_fails_each_call_without_effect(coracle, network):
    async def refuse(_):
        await asyncio.sleep(0)
        raise cc.UnreachableError("the connection was refused")

    async def scenario(client):
        with cc.call_timeout(2):
            return await send_all(client)

    network.steps = dict.fromkeys(range(10_000), refuse)
    errors = run(scenario)

    assert {(type(it), it.effect) for it in errors} == {(cc.UnreachableError, "none")}


def test_closing_reports_whether_each_call_has_left(coracle, network):
    async def scenario(client):
        arrived, resume = network.hold(*range(MAX_IN_FLIGHT + 1))
        tasks = start_sends(client, MAX_IN_FLIGHT + 101)
        await is_set(arrived)
        closing = asyncio.create_task(client.close())
        errors = await asyncio.gather(*tasks[-2:], return_exceptions=True)
        resume.set()
        await asyncio.gather(closing, *tasks, return_exceptions=True)
        return [(type(it), it.effect) for it in errors]

    assert run(scenario) == [(cc.ClosedError, "unknown"), (cc.ClosedError, "none")]
