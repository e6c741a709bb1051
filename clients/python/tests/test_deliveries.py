"""Jobs that are dropped or overdue, and workers that follow their queue."""

import contextlib
import threading

import pytest
from conftest import until

import coracle_client as cc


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


def test_the_receipt_of_a_dropped_job_stays_valid_until_it_times_out(coracle):
    queue = coracle.queue("q")
    queue.send_many(["1", "2"])
    first, _ = (it.message.receipt for it in queue.receive(2, visibility=5))
    queue.ack(first)
    assert queue.receive(wait="1m")[0].deliveries == 2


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
