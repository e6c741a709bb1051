"""Jobs that are dropped or overdue, and workers that follow their queue."""

import contextlib
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import DEADLINE, until

import coracle_client as cc
from coracle_client import keepalive


def test_an_exception_requeues_the_rest_of_a_batch(coracle, caplog):
    queue = coracle.queue("q")
    queue.send_many(["1", "2", "3"])
    with contextlib.suppress(ValueError):
        for job in queue.receive(3, visibility="1h"):
            with job:
                raise ValueError
    until(lambda: queue.show().in_flight == 0)
    assert [(it.value.text(), it.deliveries) for it in queue.messages() if it.deliveries] == [
        ("1", 1)
    ]
    assert "dropped without an ack or nack" in caplog.text


def test_a_dropped_job_is_renewed_if_its_receipt_was_read(coracle):
    queue = coracle.queue("q")
    queue.send("1")
    receipt = queue.receive(visibility=3)[0].message.receipt
    assert not queue.receive(wait=4)
    queue.ack(receipt)


@pytest.mark.parametrize("ending", ["close", "delete"])
def test_a_received_job_ends_with_its_session(coracle, ending):
    queue, session = coracle.queue("q"), coracle.session("1h")
    queue.send("1")
    (job,) = queue.receive(visibility="1h", session=session)
    session.close() if ending == "close" else coracle.api.sessions_delete(session.id)
    assert job.lost.wait(DEADLINE)


@pytest.mark.parametrize("is_worker", [True, False])
def test_closing_a_session_notifies_a_handler_and_waits_for_it(coracle, monkeypatch, is_worker):
    monkeypatch.setattr(keepalive, "BLOCK_GRACE", DEADLINE)
    queue, session, stop, seen = coracle.queue("q"), coracle.session("1h"), threading.Event(), []
    queue.send("1")

    def handle(job):
        stop.set()
        pool.submit(session.close)
        seen.extend((job.lost.wait(DEADLINE), len(queue.receive(wait=0.5))))

    with ThreadPoolExecutor(1) as pool:
        if is_worker:
            queue.work(handle, visibility="1h", session=session, stop=stop, grace="1h")
        else:
            with queue.receive(visibility="1h", session=session)[0] as job:
                handle(job)
    assert seen == [True, 0]
    assert queue.receive()[0].deliveries == 1


def test_a_handler_that_does_not_notice_the_close_is_acknowledged(coracle):
    coracle.queue("q").configure()
    coracle.queue("q").send("1")
    client = cc.Coracle()

    def handle(job):
        pool.submit(client.close)
        until(lambda: job._delivery.ended.is_set)

    with ThreadPoolExecutor(1) as pool, client.kv.mirror("k/"), pytest.raises(cc.ClosedError):
        client.queue("q").work(handle)
    assert coracle.queue("q").show().length == 0


def test_a_transaction_keeps_its_job(coracle):
    queue = coracle.queue("q")
    queue.send_many(["1", "2"])
    jobs = queue.receive(2, visibility="1h")
    txn = coracle.txn().ack(jobs[0])
    del jobs
    until(lambda: queue.show().ready)
    assert txn.commit().succeeded


def test_an_overdue_handler_that_finishes_without_noticing_is_acknowledged(coracle, caplog):
    queue, stop = coracle.queue("q"), threading.Event()
    queue.configure(max_deliveries=1)
    queue.send("1")

    def handle(job):
        until(lambda: "exceeded the time limit" in caplog.text)
        stop.set()

    queue.work(handle, time_limit=0.1, visibility="1h", stop=stop)
    assert (queue.messages(), queue.messages("dead")) == ([], [])
    with pytest.raises(cc.InvalidError, match="time_limit"):
        queue.work(handle, time_limit=0)


def test_a_running_worker_follows_a_new_visibility(coracle):
    queue, stop, seen = coracle.queue("q"), threading.Event(), []
    queue.configure(visibility="1m")
    queue.send_many(["1", "2"])

    def handle(job):
        seen.append(job.message.valid_for.total_seconds() > 60)
        queue.configure(visibility="1h")
        if len(seen) == 2:
            stop.set()

    queue.work(handle, stop=stop)
    assert seen == [False, True]


def test_a_guard_controls_a_barrier_queue(coracle):
    queue = coracle.queue("q")
    queue.configure(kind="barrier", barrier={"size": 9, "guard": "locks/boss"})
    with coracle.lock("boss") as boss:
        queue.send("1")
        with pytest.raises(cc.ProblemError):
            queue.release_generation()
        queue.release_generation(token=boss.token)
        queue.receive(wait="1m")[0].ack()
        queue.send("2")
        queue.break_generation(token=boss.token, items="drop")
        until(lambda: not queue.messages())
        queue.pause()
        queue.resume()


def test_one_message_can_be_read_and_deleted(coracle):
    queue = coracle.queue("q")
    queue.configure()
    id = queue.send("1").id
    assert queue.message(id).value.text() == "1"
    queue.delete_message(id)
    assert queue.messages() == []
