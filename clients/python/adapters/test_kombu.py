"""The transport's routing and consuming, through kombu's own interface."""

import os

import pytest
from cluster import DEADLINE, wait_for
from kombu import Connection, Exchange, Queue

import coracle_client.celery  # noqa: F401  It registers the scheme `coracle`.
from coracle_client import InvalidError, ProblemError


def bodies(queue):
    return [it.payload for it in iter(lambda: queue.get(no_ack=True), None)]


def consume(connection, queues, **options):
    """Returns the list to which `drain_events` appends the messages."""
    messages = []
    connection.Consumer(queues, on_message=messages.append, **options).consume()
    return messages


@pytest.mark.parametrize("exclusive", [False, True])
def test_bindings_are_shared_between_connections(connect, exclusive):
    name, consumer, producer = ".a..*/>%é", connect(), connect().Producer()
    expected = {
        "a.*": ["a.b"],
        "a.#": ["a", "a.b", "a.b.c"],
        "#.c": ["a.b.c", "c"],
        "#": ["a", "a.b", "a.b.c", "c", "ab", ""],
        "a": ["a"],
    }
    queues = {
        key: Queue(f"q{key}", Exchange(name, type="topic"), key, exclusive=exclusive)(consumer)
        for key in expected
    }
    for queue in queues.values():
        queue.declare()
    for key in expected["#"]:
        producer.publish(key, exchange=name, routing_key=key, serializer="json")
    assert {key: bodies(it) for key, it in queues.items()} == expected

    queues["#"].queue_unbind()
    queues["a"].delete()
    producer.publish("again", exchange=name, routing_key="a")
    assert [key for key, it in queues.items() if bodies(it)] == ["a.#"]


def test_a_private_queue_can_be_bound_while_it_is_consumed(connect):
    connection = connect()
    queue = Queue("mine", Exchange("first"), "k", exclusive=True)(connection)
    messages = consume(connection, [queue])
    Exchange("second")(connection).declare()
    queue.bind_to("second", "k")
    connect().Producer().publish("hello", exchange="second", routing_key="k")
    connection.drain_events(timeout=DEADLINE)
    messages[0].requeue()
    connection.drain_events(timeout=DEADLINE)
    assert [it.payload for it in messages] == ["hello", "hello"]


def test_queues_take_turns_within_one_prefetch_limit(connect, coracle):
    connection, queues = connect(), [Queue(it) for it in ("a", "b", "idle")]
    producer = connection.Producer()
    for name in "aaaabbbb":
        producer.publish(name, routing_key=name, declare=queues)
    messages = consume(connection, queues, prefetch_count=1)
    for _ in range(4):
        connection.drain_events(timeout=DEADLINE)
        messages[-1].ack()
    assert "".join(it.payload for it in messages) == "abab"

    # The limit is reached, so the waiting receive of `idle` must not keep its message.
    connection.drain_events(timeout=DEADLINE)
    assert coracle.queue("celery.idle").show().waiting == 1
    producer.publish("x", routing_key="idle")
    wait_for(lambda: coracle.queue("celery.idle").show().ready == 1)
    with pytest.raises(TimeoutError):
        connection.drain_events(timeout=0.5)
    assert sum(coracle.queue(f"celery.{it.name}").show().in_flight for it in queues) == 1


def test_a_forked_child_publishes_and_leaves_the_parents_message_alone(connect, coracle):
    connection = connect()
    producer, messages = connection.Producer(), consume(connection, [Queue("q")], prefetch_count=1)
    producer.publish("parent", routing_key="q")
    connection.drain_events(timeout=DEADLINE)
    if (pid := os.fork()) == 0:
        status = 1
        try:
            producer.publish("child", routing_key="q")
            connection.close()
            status = 0
        finally:
            os._exit(status)
    assert os.waitpid(pid, 0)[1] == 0
    state = coracle.queue("celery.q").show()
    assert (state.in_flight, state.ready) == (1, 1)
    messages[0].ack()
    connection.drain_events(timeout=DEADLINE)
    assert [it.payload for it in messages] == ["parent", "child"]


def test_requeueing_has_no_limit_unless_an_operator_sets_one(connect, coracle):
    coracle.queue("celery.limited").configure(max_deliveries=2)
    connection = connect()
    for name, deliveries in (("unlimited", 8), ("limited", 2)):
        queue = Queue(name)(connection)
        connection.Producer().publish("x", routing_key=name, declare=[queue])
        for _ in range(deliveries):
            queue.get().requeue()
        assert (queue.get() is None) == (name == "limited")


def test_messages_expire_by_the_queues_ttl_and_replies_by_reply_ttl(broker_url, coracle):
    with Connection(broker_url, transport_options={"reply_ttl": 1}) as connection:
        producer, queue = connection.Producer(), Queue("brief", Exchange("e"), "k", message_ttl=1)
        producer.publish("x", routing_key="kept")
        producer.publish("x", routing_key="reply", delivery_mode=1)
        producer.publish("x", routing_key="brief", declare=[queue])
        producer.publish("x", exchange="e", routing_key="k")
    wait_for(lambda: coracle.queue("celery.brief").show().dropped == 2)
    wait_for(lambda: coracle.queue("celery.reply").show().dropped == 1)
    assert coracle.queue("celery.kept").show().ready == 1


def test_messages_expire_by_their_own_expiration(connect, coracle):
    connection = connect()
    producer, exchange = connection.Producer(), Exchange("e")
    Queue("long", exchange, "k", message_ttl=3600)(connection).declare()
    Queue("short", exchange, "short", message_ttl=0.1)(connection).declare()
    private = Queue("private", exchange, "k", exclusive=True)(connection)
    private.declare()
    producer.publish("kept", exchange="e", routing_key="k", expiration=10**9)
    producer.publish("x", exchange="e", routing_key="short", expiration=3600)
    producer.publish("x", exchange="e", routing_key="k", expiration=0.1)
    producer.publish("x", routing_key="long", expiration=0)
    producer.publish("x", routing_key="reply", delivery_mode=1, expiration=0.1)
    for name, dropped in {"long": 2, "short": 1, "reply": 1}.items():
        wait_for(
            lambda it=name, count=dropped: coracle.queue(f"celery.{it}").show().dropped == count
        )
    wait_for(lambda: len(coracle.topic("celery.e").read(start="first").items) == 2)
    assert bodies(Queue("long")(connection)) == bodies(private) == ["kept"]


def test_namespaces_are_separate_and_undeclared_queues_have_priorities(connect):
    shop = connect("/shop")
    for priority in (0, 3):
        shop.Producer().publish(priority, routing_key="q", priority=priority)
    assert bodies(Queue("q")(connect())) == []
    assert bodies(Queue("q")(shop)) == [3, 0]


def test_what_cannot_be_done_is_an_error(connect):
    connection = connect()
    with pytest.raises(InvalidError, match="x-max-length"):
        Queue("q", max_length=5)(connection).declare()
    with pytest.raises(InvalidError, match="headers"):
        Exchange("e", type="headers")(connection).declare()
    with pytest.raises(connection.channel_errors, match="no queue"):
        Queue("missing")(connection).queue_declare(passive=True)
    with pytest.raises(ProblemError, match="too_large"):
        connection.Producer().publish("x" * 800_000, routing_key="q", retry=True)
    connection.Producer().publish("x" * 750_000, routing_key="q")
