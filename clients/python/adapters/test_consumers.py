"""What happens to the messages of consumers that pause, close or are dropped."""

import contextlib
import gc
import threading

import pytest
from cluster import DEADLINE, wait_for
from kombu import Connection, Consumer, Exchange, Queue
from test_kombu import bodies, consume

from coracle_client import ProblemError
from coracle_client.queue.receiver import Receiver


def publish(connection, payloads, **options):
    for payload in payloads:
        connection.Producer().publish(payload, **options)


def drain_until(connection, messages, last):
    while last not in [it.payload for it in messages]:
        connection.drain_events(timeout=DEADLINE)
    return [it.payload for it in messages]


@pytest.mark.parametrize("ending", ["message", "error", "poll"])
def test_a_no_ack_consumer_keeps_nothing_after_drain_events(connect, coracle, ending):
    connection, other, queue = connect(), connect(), coracle.queue("celery.q")

    def on_message(message):
        if ending == "error":
            raise LookupError

    if ending != "poll":
        publish(other, range(3), routing_key="q")
    connection.Consumer([Queue("q")], on_message=on_message, no_ack=True).consume()
    with contextlib.suppress(LookupError, TimeoutError):
        connection.drain_events(timeout=0 if ending == "poll" else DEADLINE)
    if ending == "poll":
        wait_for(lambda: queue.show().waiting == 1)
        publish(other, [1, 2], routing_key="q")
    publish(other, [3], routing_key="q")
    wait_for(lambda: queue.show().ready == 3)
    assert bodies(Queue("q")(other)) == [1, 2, 3]


@pytest.mark.parametrize("timeout", [0, 0.0001])
def test_a_no_ack_consumer_can_poll(connect, timeout):
    connection = connect()
    messages = consume(connection, [Queue("q")], no_ack=True)

    def poll():
        with contextlib.suppress(TimeoutError):
            connection.drain_events(timeout=timeout)
        return len(messages) == 5

    poll()
    publish(connection, range(5), routing_key="q")
    wait_for(poll)
    assert [it.payload for it in messages] == list(range(5))


@pytest.mark.parametrize("use", ["get", "consume", "no_ack", "broadcast", "failure"])
def test_a_dropped_connection_requeues_and_ends_its_thread(broker_url, coracle, use):
    before = set(threading.enumerate())
    connection = Connection(broker_url, transport_options={"visibility_timeout": "1h"})
    publish(connection, ["held", "next"], routing_key="q")
    assert Queue("q")(connection).get()
    if use == "failure":
        consume(connection, [Queue("x" * 1000, no_declare=True)])
        with pytest.raises(ProblemError):
            connection.drain_events(timeout=DEADLINE)
    elif use == "broadcast":
        consume(connection, [Queue("mine", Exchange("e", "fanout"), exclusive=True)])
    elif use != "get":
        consume(connection, [Queue("q")], no_ack=use == "no_ack", prefetch_count=2)
        connection.drain_events(timeout=DEADLINE)
    (thread,) = set(threading.enumerate()) - before
    del connection
    wait_for(lambda: gc.collect() >= 0 and not thread.is_alive())
    state = coracle.queue("celery.q").show()
    assert (state.in_flight, state.ready) == (0, 1 if use == "no_ack" else 2)


@pytest.mark.parametrize("auto_delete", [False, True])
@pytest.mark.parametrize("ending", ["close", "cancel"])
def test_the_next_consumer_gets_no_acknowledged_broadcast(connect, auto_delete, ending):
    connection, first = connect(), []
    channel, queue = connection.default_channel, Queue("mine", no_declare=True)
    channel.exchange_declare("e", "fanout")
    channel.queue_declare("mine", exclusive=True, auto_delete=auto_delete)
    channel.queue_bind("mine", "e")
    consumer = Consumer(connection.channel(), [queue], on_message=first.append)
    consumer.consume()
    publish(connection, ["unacked", "acked", "unread"], exchange="e")
    drain_until(connection, first, "acked")
    first[1].ack()
    if ending == "close":
        consumer.channel.close()
    else:
        consumer.cancel()
        first[0].requeue()
    publish(connection, ["between"], exchange="e")
    second = consume(connection, [queue])
    publish(connection, ["new"], exchange="e")
    kept = [] if auto_delete else ["unacked", "unread", "between"]
    assert drain_until(connection, second, "new") == [*kept, "new"]


def test_the_readers_of_a_private_queue_share_its_broadcasts(connect):
    connection, messages = connect(), []
    queue = Queue("mine", Exchange("e", "fanout"), exclusive=True)(connection)
    channels = [connection.channel(), connection.channel()]
    for channel in channels:
        Consumer(channel, [queue], on_message=messages.append, no_ack=True).consume()
    publish(connection, range(3), exchange="e")
    for _ in range(3):
        connection.drain_events(timeout=DEADLINE)
    assert queue.get() is None
    channels[0].close()
    publish(connection, [3], exchange="e")
    assert sorted(drain_until(connection, messages, 3)) == [0, 1, 2, 3]


def test_an_idle_consumer_writes_nothing_and_its_message_outlasts_it(connect, coracle, monkeypatch):
    waits, wait = [], Receiver.wait
    monkeypatch.setattr("coracle_client.queue.receiver.RECEIVE_STEP", 1.0)
    monkeypatch.setattr(Receiver, "wait", lambda *it, **how: waits.append(it) or wait(*it, **how))
    connection, received = connect(), []
    queue, stored = Queue("idle"), coracle.queue("celery.idle")
    with connection.Consumer([queue], on_message=received.append):
        wait_for(lambda: len(waits) >= 2)
        revision, seen = coracle.api.queues_list().revision, len(waits)
        wait_for(lambda: len(waits) >= seen + 2)
        assert coracle.api.queues_list().revision == revision
        connection.Producer().publish("task", routing_key="idle")
        connection.drain_events(timeout=DEADLINE)
    assert stored.show().in_flight == 1
    received[0].ack()
    wait_for(lambda: not coracle.api.sessions_list().items)
    assert stored.show().length == 0
