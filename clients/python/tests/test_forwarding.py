"""Subscriptions that forward into a queue, and jobs that are found by their sender's ID."""

import pytest

import coracle_client as cc


def test_declaring_keeps_the_other_settings(coracle):
    subscription = coracle.topic("orders").subscription("billing")
    subscription.configure(filter="ann", forward_to="jobs")
    declared = subscription.declare(max_deliveries=3)
    assert declared.filter == "ann"
    assert declared.forward_to == "jobs"
    assert subscription.declare(forward_to="").forward_to is None

    subscription.declare(forward_to="jobs")
    replaced = subscription.configure(reset="all")
    assert replaced.filter is None
    assert replaced.forward_to is None


def test_a_forwarded_message_arrives_only_in_the_queue(coracle):
    subscription = coracle.topic("orders.*").subscription("billing")
    subscription.declare(forward_to="jobs")
    coracle.topic("orders.paid").publish("4711")
    with coracle.queue("jobs").receive(wait="1m")[0] as job:
        assert job.topic == "orders.paid"
        assert job.seq == 1

    with pytest.raises(cc.ProblemError) as caught:
        subscription.work(lambda job: None)
    assert caught.value.code == "subscription_forwards"


def test_a_cancellation_reports_what_may_still_run(coracle):
    queue = coracle.queue("jobs")
    queue.send("call Ann", dedup_id="ann")
    queue.send("call Bob", dedup_id="bob")
    assert [it.dedup_id for it in queue.messages(dedup_id="bob")] == ["bob"]

    (job,) = queue.receive()
    assert queue.cancel_messages("ann").remaining == 1
    job.nack(delay="1h")
    assert queue.cancel("ann") is True
    assert queue.cancel_messages("ann").remaining == 0
