"""The calls that neither the conformance suite nor the examples make."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta

import pytest
from conftest import DEADLINE, until

import coracle_client as cc
from coracle_client import kv
from coracle_client.claim import Claim
from coracle_client.transport import retry


@pytest.fixture
def pool(coracle):
    with ThreadPoolExecutor() as pool:
        yield pool
        coracle.close()


@pytest.fixture
def short_steps(monkeypatch):
    """Makes each wait span many requests."""
    monkeypatch.setattr(retry.wait_steps, "__defaults__", (0.05,))


def test_keys(coracle, monkeypatch):
    monkeypatch.setattr(kv, "_PAGE_SIZE", 2)
    for text in "12345":
        coracle.kv.put(b"k/\xff", text)
        coracle.kv.append("k/", text)
    assert [it.entry.value.text() for it in coracle.kv.history(b"k/\xff")] == list("12345")
    assert [it.value.text() for it in coracle.kv.list("k/")] == list("123455")
    assert len(coracle.kv.list("k/", revision=coracle.kv.list("k/")[2].mod_revision)) == 4
    binary = coracle.kv.keys("k/")[-1]
    with pytest.raises(cc.ProblemError, match=r"already_exists|revision_mismatch"):
        coracle.kv.put(binary, "", if_absent=True)
    assert coracle.txn().get(binary).commit().results[0].entry.key == binary
    assert (coracle.kv.delete(binary), coracle.kv.delete(binary)) == (True, False)
    with pytest.raises(cc.ProblemError):
        coracle.kv.delete_range(prefix="")
    assert coracle.kv.delete_range(prefix="k/") == 5


def test_a_session_owns_keys_and_reports_progress(coracle):
    with coracle.session("6s", name="job", meta={"value": "1"}) as session:
        coracle.kv.put("alive", "", session=session)
        session.report(40, "copying")
        shown = until(lambda: (it := coracle.api.sessions_get(session.id)).progress and it)
        assert (shown.progress.note, shown.meta) == ("copying", {"value": "1"})
    assert coracle.kv.get("alive") is None


def test_transaction_conditions(coracle):
    coracle.kv.put("a", cc.Value.from_json({"n": 1}))
    with coracle.session() as session, coracle.lock("a%41/b") as held:
        txn = coracle.txn().when_held(held).when_alive(session).when_value("a", '{"n":1}')
        txn.when_version("a", 1).when_counter("c", 1, "less").add("c").otherwise().delete("a")
        assert (txn.commit(fence=held).succeeded, txn.commit().succeeded) == (True, False)
    assert (coracle.kv.get("a"), coracle.counter("c").get()) == (None, 1)


def test_several_locks_are_lost_and_released_together(coracle):
    held = coracle.locks({"a": "exclusive", "b": "shared"}, owner="ann").acquire()
    coracle.kv.put("k", "", fence=held)
    with coracle.lock("b", mode="shared", wait=0), pytest.raises(cc.NotAcquiredError, match="ann"):
        coracle.lock("a", wait=0).acquire()
    coracle.lock("a").force_release()
    assert held.lost.wait(DEADLINE)
    with pytest.raises(cc.ClaimLostError):
        held.release()
    until(lambda: not coracle.api.locks_list().items)


def test_leaving_a_block_reports_an_unnoticed_loss_unless_the_block_raised(coracle):
    lock = coracle.lock("a", ttl="10m")
    with pytest.raises(cc.ClaimLostError), lock:
        lock.force_release()
    with pytest.raises(KeyError), lock:
        raise KeyError(lock.force_release())


def test_a_shared_session_makes_a_lock_reentrant(coracle):
    lock = coracle.lock("a", session=coracle.session(), wait=0)
    with lock as outer:
        with lock as inner:
            assert inner.token == outer.token
        coracle.kv.put("k", "", fence=outer)
    assert not coracle.api.locks_list().items


def test_proclaim_and_transfer(coracle, pool):
    cron, successor = coracle.election("cron"), coracle.session()
    with cron.campaign("a") as term:
        term.proclaim("b")
        assert cron.leader().value.text() == "b"
        with pytest.raises(cc.ProblemError):
            term.transfer("0123456789abcdef")
        term.check()
        candidate = pool.submit(cron.campaign("c", session=successor).acquire)
        until(lambda: cron.show().candidates)
        term.transfer(successor.id)
    assert candidate.result().token > term.token


def test_a_transaction_with_a_false_condition_is_false(coracle: cc.Coracle) -> None:
    create = coracle.txn().when_exists("a", False).put("a", "1")
    assert create.commit()
    assert not create.commit()


def test_a_fence_rejects_an_older_token(coracle):
    coracle.fence("printer").check(812)
    with pytest.raises(cc.ProblemError, match="fence_stale"):
        coracle.fence("printer").check(811)


@pytest.mark.usefixtures("short_steps")
def test_a_double_barrier_waits_on_entry_and_exit(coracle, pool):
    barrier = coracle.barrier("d")
    barrier.create(kind="double", parties=2)
    first = pool.submit(lambda: barrier.enter("a").leave())
    until(lambda: barrier.show().waiting)
    assert is_still_running(first)
    with barrier.enter("b") as party:
        until(lambda: barrier.show().inside == 1)
        assert is_still_running(first)
        party.check()
    first.result()


def is_still_running(future):
    with pytest.raises(TimeoutError):
        future.result(0.3)
    return True


@pytest.mark.usefixtures("short_steps")
def test_a_party_that_gives_up_breaks_a_cyclic_barrier(coracle, pool):
    barrier = coracle.barrier("c")
    barrier.create(kind="cyclic", parties=3)
    first = pool.submit(barrier.enter, "a")
    until(lambda: barrier.show().waiting)
    with pytest.raises(cc.NotAcquiredError, match="2 of 3"):
        barrier.enter("b", wait=0.2)
    assert first.exception().code == cc.codes.BARRIER_BROKEN


@pytest.mark.usefixtures("short_steps")
def test_gates_and_latches_can_be_awaited_before_they_exist(coracle, pool):
    gate, latch = coracle.barrier("g"), coracle.latch("l")
    waiters = [pool.submit(gate.wait_open), pool.submit(latch.wait_open)]
    assert is_still_running(waiters[0])
    gate.close()
    latch.create(count=1, ttl=timedelta(hours=1))
    for closed in (gate, latch):
        for wait in (0, 0.1):
            with pytest.raises(cc.NotAcquiredError):
                closed.wait_open(wait)
    gate.open()
    latch.count_down("a")
    assert [it.exception() for it in waiters] == [None, None]


@pytest.mark.usefixtures("short_steps")
def test_producers_of_a_barrier_queue_continue_together(coracle, pool):
    queue = coracle.queue("q")
    queue.configure(kind="barrier", barrier={"size": 2, "delivery": "self"})
    first = pool.submit(queue.send_and_wait, "a", id="a")
    until(lambda: queue.show().held)
    assert is_still_running(first)
    turns = [queue.send_and_wait("b", id="b"), first.result()]
    assert [it.ordinal for it in turns] == [1, 0]
    for turn in turns:
        queue.ack(turn.receipt)
    assert queue.show().length == 0


def test_a_broadcast_is_received_without_settling(coracle):
    queue = coracle.queue("q")
    queue.configure(kind="barrier", barrier={"signals": ["go"], "delivery": "broadcast"})
    queue.send("a", id="a", headers={"Trace": "é"})
    queue.open(signal="go")
    received = queue.receive_broadcast()
    assert [(it.value.text(), it.headers) for it in received.items] == [("a", {"Trace": "é"})]
    assert queue.receive_broadcast(received.generation, wait=0.05) is None


def test_a_member_rejoins_after_its_session_ends_but_not_after_its_removal(coracle):
    group = coracle.group("g")
    with group.join("a", "1") as member:
        member.update("2", progress=50)
        old = group.show().members[0].session
        coracle.api.sessions_delete(old)
        new = group.wait_for(1).members[0]
        assert (new.session != old, new.value.text(), new.progress) == (True, "2", 50)
        assert group.remove("a")
        assert member.lost.wait(DEADLINE)
    with pytest.raises(cc.NotAcquiredError):
        group.wait_for(1, wait=0)


def test_a_job_block_requeues_with_a_reason_that_fits(coracle):
    queue = coracle.queue("q")
    queue.configure(max_deliveries=1, visibility=30.5)
    queue.send_many([{"value": "a", "ttl": 3600.0, "group": "g"}])
    with pytest.raises(KeyError), queue.receive()[0]:
        raise KeyError("é\n" * 1000)
    assert queue.messages("dead")[0].dead.reason.startswith("KeyError: 'é")
    assert (queue.redrive(), queue.purge()) == (1, 1)


def test_a_handler_that_returns_because_it_was_interrupted_is_not_acknowledged(coracle):
    queue, stop = coracle.queue("q"), threading.Event()
    queue.configure(max_deliveries=1)
    queue.send("a")
    queue.work(lambda job: (stop.set(), job.lost.wait()), stop=stop, grace=0)
    assert queue.show().ready == 1


def test_more_deliveries_than_fit_in_one_request_are_requeued_on_close(coracle):
    coracle.queue("q").send_many(["a"] * 150)
    with cc.Coracle() as client:
        queue = client.queue("q")
        assert (
            len(queue.receive(100, visibility="10m") + queue.receive(100, visibility="10m")) == 150
        )
    assert coracle.queue("q").show().ready == 150


def test_topic_positions_and_gaps(coracle):
    topic = coracle.topic("t")
    topic.configure(max_messages=2)
    subscription = topic.subscription("s")
    subscription.configure(start="first")
    topic.publish("1")
    topic.publish_many(["2", {"value": "3", "key": "k"}])
    assert [it.seq for it in topic.read(start=datetime(2020, 1, 1, tzinfo=UTC)).items] == [2, 3]
    with topic.subscribe(after=0) as stream:
        assert (next(stream), next(stream).seq) == (cc.Gap(0, 1), 2)
    assert subscription.receive().gap == cc.Gap(0, 1)
    subscription.seek(3)
    assert [job.id for job in subscription.receive(10)] == ["t:3"]


def test_picking_and_watching_instances(coracle):
    web = coracle.service("web")
    web.configure(protect=0.1, eject_for=1.5)
    with web.watch() as watch:
        assert next(watch).items == []
        east = web.register(id="e", address="10.0.0.1", zone="east", tags=["a"], linger=0)
        assert next(watch).events[0].value.json()["address"] == "10.0.0.1"
    web.register(id="w", address="10.0.0.2", meta={"a b": "c"})
    web.register(id="idle", address="10.0.0.3", weight=0)
    with web.resolver() as resolver:
        assert {resolver.pick().id, resolver.pick().id} == {"e", "w"}
        assert resolver.pick("weighted", zone="east").id == "e"
        assert resolver.pick("random", zone="east", exclude=["e"]).id == "w"
    assert [it.id for it in web.instances(meta={"a b": "c"})] == ["w"]
    assert web.pick(tags=["a"]).id == "e"
    web.report("e", ok=True)
    east.update(load=0.25, status="warning")
    until(lambda: web.instances(tags=["a"])[0].load == 0.25)


def test_an_explicit_nack_shortens_its_reason(coracle):
    queue = coracle.queue("q")
    queue.send("a")
    queue.receive()[0].nack("first\nsecond " + "é" * 600, fatal=True)
    assert queue.messages("dead")[0].dead.reason.startswith("first second é")


def test_a_generator_is_not_a_handler_that_has_succeeded(coracle):
    async def generate(job):
        yield

    async def work(handler):
        async with cc.AsyncCoracle() as client:
            await client.queue("q").work(handler, stop=stop, grace=DEADLINE)

    def handle(job):
        stop.set()
        return generate(job)

    queue, stop = coracle.queue("q"), threading.Event()
    queue.configure(max_deliveries=1)
    queue.send("a")
    queue.work(handle, stop=stop, grace=DEADLINE)
    stop.clear()
    queue.send("b")
    asyncio.run(work(handle))
    assert len(queue.messages("dead")) == 2


def test_a_broken_lock_that_is_never_released_does_not_keep_its_session(coracle):
    held = coracle.lock("a", ttl="10m").acquire()
    coracle.lock("a").force_release()
    assert held.lost.wait(DEADLINE)
    until(lambda: not coracle.api.sessions_list().items)
    with pytest.raises(cc.ClaimLostError, match="broken"):
        held.release()


def test_an_update_during_a_rejoin_is_published(coracle, monkeypatch):
    group, acquire = coracle.group("g"), Claim.acquire

    async def update_then_acquire(*arguments):
        member.update("new")
        return await acquire(*arguments)

    with group.join("m", "old") as member:
        monkeypatch.setattr(Claim, "acquire", update_then_acquire)
        coracle.api.sessions_delete(member._member.claim.session.id)
        until(lambda: [it.value.text() for it in group.show().members] == ["new"])


def test_a_member_accepts_the_same_updates_as_the_server(coracle):
    with coracle.group("g").join("m") as member:
        member.update("x" * 4096, progress=100)
        for value, progress in [("x" * 4097, None), ("", 101)]:
            with pytest.raises(cc.InvalidError):
                member.update(value, progress=progress)
            with pytest.raises(cc.ProblemError, match=r"4096|100"):
                coracle.api.groups_members_put("g", "n", value, progress=progress, ttl="1m")
