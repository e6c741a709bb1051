"""What workers, resolvers and loss notifications cost, counted in requests and log entries."""

import asyncio
import contextlib
import random
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import DEADLINE, open_sockets, until

from coracle_client import AsyncCoracle
from coracle_client.generated.models import Instance
from coracle_client.service.picker import Picker
from coracle_client.transport import socket_wire
from coracle_client.transport.routes import Routes

JOBS = 1200


@pytest.fixture
def requests(monkeypatch):
    """The target of each attempt, without probes."""
    targets, exchange = [], Routes.exchange

    def record(routes, wire, attempt, **options):
        targets.append(attempt.target)
        return exchange(routes, wire, attempt, **options)

    monkeypatch.setattr(Routes, "exchange", record)
    return targets


def register(client, id, **fields):
    instance = {"address": "127.0.0.1", "port": 1, **fields}
    client.api.services_instances_put("web", id, instance, permanent=True)


@pytest.mark.parametrize("face", ["sync", "asyncio"])
def test_draining_a_queue_takes_few_writes_per_job(coracle, requests, face):
    queue, stop, handled = coracle.queue("q"), threading.Event(), []
    queue.configure()
    for _ in range(JOBS // 100):
        queue.send_many(["job"] * 100)

    def handle(job):
        handled.append(job.id)
        if len(handled) >= JOBS:
            stop.set()

    async def work():
        async def handle_async(job):
            handle(job)

        async with AsyncCoracle() as client:
            await client.queue("q").work(handle_async, concurrency=60, stop=stop)

    requests.clear()
    if face == "sync":
        queue.work(handle, concurrency=60, stop=stop)
    else:
        asyncio.run(work())
    assert len(requests) <= JOBS / 8
    assert len(set(handled)) == len(handled) == JOBS
    assert queue.show().length == 0


def test_each_ack_of_a_batch_has_its_own_result(coracle, requests):
    coracle.queue("q").send_many(["job"] * 10)

    async def run():
        async with AsyncCoracle() as client:
            jobs = await client.queue("q").receive(10)
            await client.queue("q").delete_message(jobs[7].id)
            return await asyncio.gather(*(it.ack() for it in jobs), return_exceptions=True)

    failures = {index: it.reason for index, it in enumerate(asyncio.run(run())) if it}
    assert failures == {7: "revoked"}
    assert sum("/ack" in it for it in requests) < 10


def test_a_resolver_downloads_only_the_change(coracle, requests, monkeypatch):
    for index in range(50):
        register(coracle, f"i{index}")
    with coracle.service("web").resolver() as resolver:
        decoded, decode = [], Instance.decode
        monkeypatch.setattr(Instance, "decode", lambda it: decoded.append(it) or decode(it))
        register(coracle, "new")
        until(lambda: len(resolver.instances) == 51)
    assert {it["id"] for it in decoded} == {"new"}
    assert sum("healthy=true" in it for it in requests) == 1


def test_a_mirror_loads_a_large_snapshot_through_a_buffering_proxy(coracle, requests, monkeypatch):
    for index in range(5):
        coracle.kv.put(f"k/{index}", "x" * 900_000)
    read = socket_wire._Body.read

    async def read_all(body, timeout, aborts, reminders=()):
        parts = []
        while part := await read(body, timeout, aborts, reminders):
            parts.append(part)
        return b"".join(parts)

    monkeypatch.setattr(socket_wire._Body, "read", read_all)
    with coracle.kv.mirror("k/") as mirror:
        assert len(mirror) == 5
        coracle.kv.delete("k/0")
        until(lambda: len(mirror) == 4)
    assert any("limit=4" in it for it in requests)


def test_all_locks_of_a_client_share_one_loss_channel(coracle, requests):
    with contextlib.ExitStack() as stack:
        locks = [coracle.lock(f"l{it}", ttl="1h").acquire() for it in range(40)]
        for held in locks[1:]:
            stack.callback(held.release)
        for held in locks:
            held.lost.wait(0)
        until(lambda: any(it.startswith("/v1/changes") for it in requests))
        coracle.api.locks_delete("l0")
        assert locks[0].lost.wait(DEADLINE)
        assert not any(it.lost for it in locks[1:])
        assert len(open_sockets()) < 20


def test_a_loss_before_the_channel_opens_is_reported(coracle):
    held = coracle.lock("a", ttl="1h").acquire()
    coracle.api.locks_delete("a")
    assert held.lost.wait(DEADLINE)


def test_a_worker_with_more_handlers_than_a_session_has_items_detaches_them(coracle, requests):
    async def work():
        async with AsyncCoracle() as client:
            await client.queue("q").work(print, concurrency=1001, stop=stop)

    stop = threading.Event()
    with ThreadPoolExecutor(1) as pool:
        worker = pool.submit(asyncio.run, work())
        try:
            until(lambda: any("/receive" in it for it in requests))
        finally:
            stop.set()
        worker.result()
    assert all("detach=true" in it for it in requests if "/receive" in it)


def instance(id, weight=1, zone=None):
    made = Instance()
    vars(made).update(id=id, weight=weight, zone=zone)
    return made


class CountedLookups(set):
    lookups = 0

    def __contains__(self, item):
        self.lookups += 1
        return super().__contains__(item)


@pytest.mark.parametrize("strategy", ["round_robin", "random", "weighted"])
def test_a_pick_does_not_scan_the_instances(strategy):
    picker, excluded = Picker(), CountedLookups({"0"})
    picker.replace([instance(str(it)) for it in range(1000)], None)
    for _ in range(100):
        assert picker.pools(None)[0].pick(strategy, excluded).id != "0"
    assert excluded.lookups <= 200


def test_a_change_does_not_restart_the_rotation():
    picker, picks = Picker(), Counter()
    picker.replace(map(instance, "abc"), None)
    for _ in range(30):
        picks[picker.pools(None)[0].pick("round_robin", ()).id] += 1
        picker.set("a", instance("a"))
        picker.replace(map(instance, "abc"), None)
    assert picks == {"a": 10, "b": 10, "c": 10}


def test_picks_with_exclusions_do_not_skew_the_rotation():
    picker = Picker()
    picker.replace(map(instance, "ab"), None)
    (pool,) = picker.pools(None)

    picks = Counter()
    for _ in range(100):
        picks[pool.pick("round_robin", ()).id] += 1
        assert pool.pick("round_robin", ["a"]).id == "b"
    assert picks == {"a": 50, "b": 50}


def test_a_picker_agrees_with_a_list_of_its_instances():
    picker, model, choose = Picker(), {}, random.Random(1).choice
    for _ in range(3000):
        id, zone, excluded = choose("abcde"), choose([None, "x", "y"]), choose(["", "a", "abcd"])
        model[id] = choose([None, instance(id, choose([0, 1, 5]), choose([None, "x", "y"]))])
        picker.set(id, model[id])
        usable = [it for it in model.values() if it and it.weight and it.id not in excluded]
        usable = [it for it in usable if zone and it.zone == zone] or usable
        for strategy in ("round_robin", "random", "weighted"):
            picks = (it.pick(strategy, excluded) for it in picker.pools(zone))
            picked = next(filter(None, picks), None)
            assert any(picked is it for it in usable or [None])


def test_a_member_reads_only_its_own_slots(coracle, requests):
    group = coracle.group("g")
    with group.join("a") as replaced, group.join("b") as other:
        shares = [it.slots for it in group.shares(64).members]
        requests.clear()
        assert [replaced.slots(64), other.slots(64)] == shares
        assert all("/members/" in it for it in requests if it.startswith("/v1/groups"))
        with group.join("a") as successor:
            assert (replaced.slots(64), successor.slots(64)) == ([], shares[0])
        assert (successor.slots(64), len(other.slots(64))) == ([], 64)


def test_a_full_batch_of_requeues_waits_for_no_other(coracle, monkeypatch):
    queue = coracle.queue("q")
    for _ in range(2):
        queue.send_many(["job"] * 100)
    exchange = Routes.exchange
    nacks = []

    async def stall_until_second_nack(routes, wire, attempt, **options):
        if "/nack" in attempt.target:
            nacks.append(attempt)
            while len(nacks) < 2:  # noqa: ASYNC110
                await asyncio.sleep(0.01)
        return await exchange(routes, wire, attempt, **options)

    async def work():
        stop = threading.Event()
        running = []

        async def handle(job):
            running.append(job)
            if len(running) == 200:
                stop.set()
            await asyncio.sleep(DEADLINE)

        async with AsyncCoracle() as client:
            await client.queue("q").work(handle, concurrency=200, stop=stop, grace=0)

    monkeypatch.setattr(Routes, "exchange", stall_until_second_nack)
    asyncio.run(work())

    assert queue.show().ready == 200
