"""Concurrent sends and publishes share requests, and each keeps its own outcome."""

import asyncio
import json
import math
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import DEADLINE, until

import coracle_client as cc
from coracle_client import combiner
from coracle_client.transport.routes import Routes

COUNT = 10


class Network:
    """Records the sends. `steps` replaces the exchange of the send with a given number."""

    def __init__(self):
        self.sent = []
        self.steps = {}

    def sizes(self):
        return [
            len(json.loads(it.body)["items"]) if "batch=" in it.target else 1 for it in self.sent
        ]

    def keys(self):
        return [it.headers["Idempotency-Key"] for it in self.sent]

    def hold(self, number, *, is_applied=False):
        """Returns an event that is set when the send arrives, and one that lets it continue."""
        arrived = asyncio.Event()
        resume = asyncio.Event()

        async def step(exchange):
            response = await exchange() if is_applied else None
            arrived.set()
            await resume.wait()
            return response or await exchange()

        self.steps[number] = step
        return arrived, resume


@pytest.fixture
def network(monkeypatch):
    network = Network()
    exchange = Routes.exchange

    def intercept(routes, wire, attempt, **options):
        if attempt.method != "POST" or "/messages" not in attempt.target:
            return exchange(routes, wire, attempt, **options)
        step = network.steps.get(len(network.sent), lambda exchange: exchange())
        network.sent.append(attempt)
        return step(lambda: exchange(routes, wire, attempt, **options))

    monkeypatch.setattr(Routes, "exchange", intercept)
    monkeypatch.setattr(combiner, "MAX_HOLD", math.inf)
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
    return [it.value.text() for it in coracle.queue("q").messages()]


def numbers(count=COUNT):
    return [str(it) for it in range(count)]


async def lose_response(exchange):
    await exchange()
    raise cc.UnreachableError("the connection was closed", "unknown")


def test_sends_share_requests_in_order_and_get_their_own_ids(coracle, network):
    results = run(lambda client: asyncio.gather(*start_sends(client, 151)))

    assert network.sizes() == [1, 100, 50]
    assert "batch" not in network.sent[0].target
    assert stored(coracle) == numbers(151)
    assert [it.id for it in results] == [it.id for it in coracle.queue("q").messages()]


def test_threads_share_requests(coracle, network):
    def has_all_joined():
        return len(coracle._core.engine.combiner._last["/v1/queues/q/messages"].calls) == COUNT - 1

    def hold(exchange):
        until(has_all_joined)
        return exchange()

    network.steps[0] = hold
    with ThreadPoolExecutor(COUNT) as pool:
        results = list(pool.map(coracle.queue("q").send, numbers()))

    assert network.sizes() == [1, COUNT - 1]
    assert [coracle.queue("q").message(it.id).value.text() for it in results] == numbers()
    assert not coracle._core.engine.combiner._last


def test_each_publish_gets_its_own_seq(coracle, network):
    results = run(lambda client: asyncio.gather(*map(client.topic("t").publish, numbers())))

    messages = coracle.topic("t").read(start="first").items
    assert network.sizes() == [1, COUNT - 1]
    assert [(it.seq, it.value.text()) for it in messages] == [
        (it.seq, text) for it, text in zip(results, numbers(), strict=True)
    ]
    assert {it.first_seq for it in results} == {None}


def test_a_publisher_that_may_not_read_gets_seq_0(coracle, network):
    async def redact(exchange):
        response = await exchange()
        response.body = json.dumps(response.json() | {"first_seq": 0, "seq": 0}).encode()
        return response

    network.steps[1] = redact
    results = run(lambda client: asyncio.gather(*map(client.topic("t").publish, numbers())))

    assert [it.seq for it in results[1:]] == [0] * (COUNT - 1)


def test_a_batch_is_limited_in_bytes(coracle, network):
    run(lambda client: asyncio.gather(*(client.queue("q").send(bytes(30_000)) for _ in range(14))))

    assert network.sizes() == [1, 6, 6, 1]


@pytest.mark.parametrize(
    "content_type",
    [
        "application/json",
        "text/plain; charset=utf-8",
        'Image/PNG; a="b"',
        " text/html ",
        "",
        "application/x-www-form-urlencoded",
    ],
)
def test_a_concurrent_send_stores_what_a_lone_one_does(coracle, network, content_type):
    value = cc.Value(b"\xff{ not JSON", content_type)
    coracle.queue("q").send(value, group="é")
    run(lambda client: asyncio.gather(*(client.queue("q").send(value, group="é") for _ in "abc")))

    assert len({(it.value, it.group) for it in coracle.queue("q").messages()}) == 1


def test_items_keep_their_headers_and_dedup_results(coracle, network):
    def scenario(client):
        sends = (client.queue("q").send("x", dedup_id=it, headers={"Id": it}) for it in "abbc")
        return asyncio.gather(*sends)

    results = run(scenario)

    assert network.sizes() == [1, 3]
    assert [bool(it.duplicate) for it in results] == [False, False, True, False]
    assert [it.headers["Id"] for it in coracle.queue("q").messages()] == ["a", "b", "c"]


@pytest.mark.parametrize(
    ("kind", "options"),
    [
        ("queue", {"ttl": "1h"}),
        ("queue", {"id": "a"}),
        ("queue", {"generation": 1}),
        ("queue", {"replace": True, "dedup_id": "a"}),
        ("queue", {"fence": cc.FencingToken("locks", ("a",), 1)}),
        ("queue", {"value": bytes(40_000)}),
        ("queue", {"value": cc.Value(b"", "no media type")}),
        ("topic", {"expect_last_seq": 0}),
        ("topic", {"fence": cc.FencingToken("locks", ("a",), 1)}),
    ],
)
def test_what_an_item_cannot_express_travels_alone(coracle, network, kind, options):
    def scenario(client):
        send = client.queue("q").send if kind == "queue" else client.topic("t").publish
        calls = (send(**{"value": "x", **options}) for _ in range(3))
        return asyncio.gather(*calls, return_exceptions=True)

    run(scenario)

    assert network.sizes() == [1, 1, 1]


def test_a_traced_send_travels_alone(coracle, network):
    run(send_all, traceparent=lambda: f"00-{'1' * 32}-{'2' * 16}-01")

    assert network.sizes() == [1] * COUNT


def test_a_batch_whose_response_is_lost_is_stored_once(coracle, network):
    network.steps[1] = lose_response
    results = run(send_all)

    assert network.keys()[1] == network.keys()[2]
    assert stored(coracle) == numbers()
    assert len({it.id for it in results}) == COUNT


def test_the_calls_of_a_rejected_batch_repeat_alone_in_order(coracle, network):
    coracle.queue("q").configure(max_length=6)
    results = run(send_all)

    assert stored(coracle) == numbers(6)
    assert [getattr(it, "code", None) for it in results] == [None] * 6 + ["queue_full"] * 4


def test_a_batch_is_not_split_after_an_attempt_with_an_unknown_effect(coracle, network):
    coracle.queue("q").configure(max_length=6)
    network.steps[1] = lose_response
    errors = run(send_all)[1:]

    assert network.sizes() == [1, COUNT - 1, COUNT - 1]
    assert {it.code for it in errors} == {"queue_full"}
    assert len(set(map(id, errors))) == COUNT - 1


def test_a_call_that_is_cancelled_before_the_departure_is_not_sent(coracle, network):
    async def scenario(client):
        arrived, resume = network.hold(0)
        tasks = start_sends(client, 4)
        await arrived.wait()
        tasks.pop(1).cancel()
        resume.set()
        await asyncio.gather(*tasks)

    run(scenario)

    assert stored(coracle) == ["0", "2", "3"]


def test_a_cancelled_sender_does_not_keep_a_rejected_batch_from_splitting(coracle, network):
    async def scenario(client):
        arrived, resume = network.hold(1)
        tasks = start_sends(client)
        await arrived.wait()
        tasks[1].cancel()
        await asyncio.wait([tasks.pop(1)])
        resume.set()
        return await asyncio.gather(*tasks, return_exceptions=True)

    coracle.queue("q").configure(max_length=3)
    errors = run(scenario)[3:]

    assert stored(coracle) == ["0", "2", "3"]
    assert {(it.code, it.effect) for it in errors} == {("queue_full", "none")}


def test_a_request_ends_with_its_last_caller(coracle, network):
    async def scenario(client):
        arrived, resume = network.hold(1)
        tasks = start_sends(client)
        await arrived.wait()
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)
        await client.queue("q").send("next")
        resume.set()
        await client.queue("q").send("last")

    run(scenario)

    assert stored(coracle) == ["0", "next", "last"]


async def cancel_after(exchange):
    """Ends the request's own task, as the shutdown of its event loop does."""
    await exchange()
    raise asyncio.CancelledError


def test_the_other_calls_continue_an_interrupted_request(coracle, network):
    network.steps[1] = cancel_after
    results = run(send_all)[2:]

    assert network.keys()[1] == network.keys()[2]
    assert stored(coracle) == numbers()
    assert [coracle.queue("q").message(it.id).value.text() for it in results] == numbers()[2:]


def test_a_continued_batch_keeps_an_expired_key(coracle, network):
    async def expire(_):
        document = {"code": "idempotency_key_expired", "forgotten_until": "2020-01-01T00:00:00Z"}
        raise cc.ProblemError(document)

    network.steps = {1: cancel_after, 2: expire}

    assert {it.effect for it in run(send_all)[2:]} == {"unknown"}
    assert stored(coracle) == numbers()


def test_a_deadline_ends_only_its_own_call(coracle, network):
    async def scenario(client):
        _, resume = network.hold(1)
        tasks = start_sends(client, 2)
        with cc.call_timeout(2):
            hurried = asyncio.create_task(client.queue("q").send("2"))
        with pytest.raises(cc.UnreachableError) as caught:
            await hurried
        resume.set()
        await asyncio.gather(*tasks)
        return caught.value

    assert run(scenario).effect == "unknown"
    assert stored(coracle) == numbers(3)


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


def test_a_stalled_request_does_not_hold_later_calls(coracle, network, monkeypatch):
    async def scenario(client):
        _, resume = network.hold(0)
        stalled, *later = start_sends(client)
        await asyncio.gather(*later)
        await client.queue("q").send("next")
        resume.set()
        await stalled

    monkeypatch.setattr(combiner, "MAX_HOLD", 0.05)
    run(scenario)

    assert stored(coracle) == [*numbers()[1:], "next", "0"]


def test_closing_reports_whether_each_call_has_departed(coracle, network):
    async def scenario(client):
        arrived, _ = network.hold(1)
        tasks = start_sends(client, 3)
        await arrived.wait()
        tasks += start_sends(client, 1)
        await asyncio.sleep(0)
        await client.close()
        errors = await asyncio.gather(*tasks[2:], return_exceptions=True)
        tasks[1].cancel()
        return [(type(it), it.effect) for it in errors]

    assert run(scenario) == [(cc.ClosedError, "unknown"), (cc.ClosedError, "none")]
