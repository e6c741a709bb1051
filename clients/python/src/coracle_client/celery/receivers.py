"""Fills a channel's `Prefetch` from queues and topics, on the keep-alive thread."""

import os
import socket
from collections.abc import Callable, Coroutine
from typing import Any

from ..errors import CoracleError, ProblemError
from ..queue.inbox import RECEIVE_STEP, Delivery, Inbox
from ..queue.receiver import Receiver
from ..runtime.log import log
from ..runtime.signal import OnAny, wait_async
from ..stream import Reader
from ..topic import Topic, TopicFrames
from ..transport.retry import Backoff
from ..watch import Gap
from .entities import Listener
from .prefetch import Consumer, Prefetch, Received

_HEARTBEAT = 5.0
_REJECTIONS = (400, 401, 403, 409)
"""The statuses of a receive that only another setting or credential can fix."""


def start(
    prefetch: Prefetch, consumer: Consumer, receiver: Callable[[], Coroutine[Any, Any, None]]
) -> None:
    """Runs a receiver until its consumer is cancelled. Its error is raised by `drain_events`."""

    async def receive_and_report() -> None:
        try:
            with OnAny((prefetch.engine.closed,), lambda: consumer.stop.set()):
                await receiver()
        except Exception as error:
            if not consumer.stop.is_set:
                prefetch.fail(error)

    consumer.tasks.append(prefetch.engine.background.spawn(receive_and_report))


def _query(count: int) -> dict[str, object]:
    return {"max": count, "owner": f"{socket.gethostname()}:{os.getpid()}"}


async def receive(consumer: Consumer, inbox: Inbox, count: int, wait: float) -> list[Delivery]:
    return (await inbox.receive(_query(count), wait, None, consumer.stop, None))[0]


async def from_queue(prefetch: Prefetch, consumer: Consumer, inbox: Inbox) -> None:
    """Receives from a queue through any outage.

    The queues of a channel share its prefetch limit. Those with a backlog take turns to fill it.
    An empty one waits for a single message without reserving room, and gives it back if the room
    is gone by then, so that the message does not wait here while another worker is idle.
    """
    receiver = Receiver(None)
    try:
        await _keep_receiving(prefetch, consumer, inbox, receiver)
    finally:
        # In a `single_active` queue, the session has to outlast the tasks that still run.
        prefetch.engine.background.spawn(receiver.close)


async def _wait_for_one(
    prefetch: Prefetch, consumer: Consumer, inbox: Inbox, receiver: Receiver
) -> list[Delivery]:
    if consumer.no_ack:  # The consumer of an `rpc://` result is too brief to be worth a session.
        return await receive(consumer, inbox, 1, RECEIVE_STEP)
    while True:
        deliveries, _ = await receiver.wait(inbox, _query(1), consumer.stop, lingers=False)
        if deliveries or not prefetch.room(consumer):
            return deliveries


async def _keep_receiving(
    prefetch: Prefetch, consumer: Consumer, inbox: Inbox, receiver: Receiver
) -> None:
    backoff = Backoff()
    while not consumer.stop.is_set:
        try:
            if not await _take_turn(prefetch, consumer, inbox) and not consumer.stop.is_set:
                prefetch.set_checking(consumer, False)
                deliveries = await _wait_for_one(prefetch, consumer, inbox, receiver)
                prefetch.set_checking(consumer, True)
                await inbox.give_back(prefetch.offer(consumer, deliveries))
            backoff = Backoff()
        except CoracleError as error:
            is_rejected = isinstance(error, ProblemError) and error.status in _REJECTIONS
            if is_rejected or consumer.stop.is_set or prefetch.engine.closed.is_set:
                raise
            log.warning("receiving from the %s failed, and is retried: %s", inbox.source, error)
            await wait_async((consumer.stop,), backoff.next(error))


async def requeue_unread(prefetch: Prefetch, consumer: Consumer, inbox: Inbox) -> None:
    """Requeues a `no_ack` consumer's messages when the application stops calling `drain_events`."""
    while not consumer.stop.is_set:
        changed = prefetch.changed.signal
        unread, pause = prefetch.take_unread(consumer)
        if unread:
            await inbox.give_back(unread)
            consumer.is_requeueing = False
            prefetch.changed.notify()
        await wait_async((changed, consumer.stop), pause)


async def _take_turn(prefetch: Prefetch, consumer: Consumer, inbox: Inbox) -> bool:
    """Receives without waiting for messages, and returns whether there were any."""
    prefetch.turns.append(consumer)
    try:
        while not consumer.stop.is_set:
            changed = prefetch.changed.signal
            # A consumer without room, such as one that nobody drains, does not block the others.
            first = next((it for it in prefetch.turns if prefetch.room(it)), None)
            if first is consumer and (room := prefetch.room(consumer)):
                deliveries = await receive(consumer, inbox, room, 0.0)
                await inbox.give_back(prefetch.offer(consumer, deliveries))
                return bool(deliveries)
            await wait_async((changed, consumer.stop))
        return False
    finally:
        prefetch.turns.remove(consumer)
        prefetch.changed.notify()


async def from_topic(
    prefetch: Prefetch, consumer: Consumer, topic: Topic, listener: Listener
) -> None:
    """Streams an exchange's topic through any outage, and keeps the messages that are bound."""
    engine, position = prefetch.engine, listener.after
    target, frames = f"{topic._path}/messages", TopicFrames(None, position)
    reader = Reader(engine, engine.keepalive, target, frames, _HEARTBEAT, has_worked=True)
    consumer.stop.subscribe(reader.stopped.set)
    try:
        while (update := await reader.next()) is not None and not consumer.stop.is_set:
            if isinstance(update, Gap):
                log.warning("the queue %r has missed messages of %r", consumer.queue, topic.name)
            else:
                # Another consumer of the queue may have read the message already.
                if listener.after == position or update.seq > (listener.after or 0):
                    listener.after = update.seq
                    if listener.matches(update.headers):
                        prefetch.add(Received(consumer, update.value))
                position = update.seq
            while not consumer.stop.is_set:
                changed = prefetch.changed.signal
                if prefetch.room(consumer, is_shared=False):
                    break
                await wait_async((changed, consumer.stop))
    finally:
        reader.stop()
