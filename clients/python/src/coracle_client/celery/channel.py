"""The half of a kombu channel that consumes and settles messages."""

import os
import weakref
from collections.abc import Callable
from typing import Any

from amqp.exceptions import RecoverableConnectionError
from kombu.utils.json import loads

from ..generated.models import QueueMessage
from ..queue.inbox import Inbox
from ..runtime.log import log
from . import receivers
from .entities import Declaration
from .large_tasks import reference_in
from .late_acks import attach_receipt
from .messages import convert_priority, from_plain_task
from .outages import reports_outages
from .prefetch import Consumer, Prefetch, Received
from .topology import Topology


class Channel(Topology):
    def __init__(self, connection: Any, **options: Any) -> None:
        super().__init__(connection, **options)
        self._prefetch: Prefetch | None = None
        self._callbacks: dict[Consumer, Callable[[Any], object]] = {}
        self._failure: Exception | None = None

    @property
    def prefetch(self) -> Prefetch:
        """A forked child starts with an empty one, and so leaves its parent's messages alone."""
        if self._prefetch is None or self._prefetch.engine.pid != os.getpid():
            engine, reference = self.broker.client._core.engine, weakref.ref(self)

            def on_failure(error: Exception) -> None:
                if channel := reference():
                    channel._failure = channel._failure or error

            self._callbacks, self._failure = {}, None
            self._prefetch = Prefetch(engine, self.connection.wakeup, on_failure)
        return self._prefetch

    @property
    def failure(self) -> Exception | None:
        """What has ended this process's consuming. Once raised, it refers to the channel."""
        return self._failure if self._prefetch and not self._prefetch.engine.is_orphaned else None

    def basic_qos(
        self, prefetch_size: int = 0, prefetch_count: int = 0, apply_global: bool = False
    ) -> None:
        self.prefetch.set_limit(prefetch_count)

    @reports_outages
    def basic_consume(
        self,
        queue: str,
        no_ack: bool,
        callback: Callable[[Any], object],
        consumer_tag: str,
        **options: Any,
    ) -> str:
        prefetch, consumer = self.prefetch, self._consumer(queue, no_ack)
        prefetch.consumers[consumer_tag], self._callbacks[consumer] = consumer, callback
        if listeners := self._declaration(queue).listeners:
            for exchange in listeners:
                self._listen(consumer, exchange)
        else:
            inbox, consumer.is_checking = self._inbox(queue), True
            receivers.start(
                prefetch, consumer, lambda: receivers.from_queue(prefetch, consumer, inbox)
            )
            if no_ack:
                receivers.start(
                    prefetch, consumer, lambda: receivers.requeue_unread(prefetch, consumer, inbox)
                )
        return consumer_tag

    def on_new_listener(self, queue: str, exchange: str) -> None:
        for consumer in self.prefetch.consumers.values():
            if consumer.queue == queue:
                self._listen(consumer, exchange)

    def basic_cancel(self, consumer_tag: str) -> None:
        if not self.closed and (consumer := self.prefetch.consumers.pop(consumer_tag, None)):
            self.prefetch.cancel([consumer])
            self._forget(consumer)

    @reports_outages
    def basic_get(self, queue: str, no_ack: bool = False, **options: Any) -> Any:
        while received := self._get_one(self._consumer(queue, no_ack)):
            self.prefetch.track(received)
            if message := self._open(received):
                return message
        return None

    def deliver(self) -> bool:
        """Passes one prefetched message to its consumer, and returns whether there was one."""
        if failure := self.failure:
            raise failure
        while received := self.prefetch.take():
            callback = self._callbacks[received.consumer]
            if message := self._open(received):
                if received.delivery and not received.consumer.no_ack:
                    self._apply_revocations(message, received.delivery.message)
                callback(message)
                return True
        return False

    def basic_ack(self, delivery_tag: str, multiple: bool = False) -> None:
        self._check_open()
        tags = list(self.prefetch.unacked) if multiple else [delivery_tag]
        if delivery_tag in tags:
            for tag in tags[: tags.index(delivery_tag) + 1]:
                self.prefetch.settle(tag, "ack", {})

    def basic_reject(self, delivery_tag: str, requeue: bool = False) -> None:
        self._check_open()
        if not (received := self.prefetch.unacked.get(delivery_tag)):
            return
        # Dead letters would outlive an auto-delete queue, and `rpc://` requeues on every poll.
        keeps_failures = not self._declaration(received.consumer.queue).auto_delete
        if requeue:
            self.prefetch.requeue(delivery_tag, is_failure=keeps_failures)
        elif keeps_failures:
            self.prefetch.settle(delivery_tag, "nack", {"fatal": True, "reason": "rejected"})
        else:
            self.prefetch.settle(delivery_tag, "ack", {})

    def basic_recover(self, requeue: bool = False) -> None:
        for tag in list(self.prefetch.unacked):
            self.prefetch.requeue(tag, is_failure=False)

    def close(self) -> None:
        if not self.closed and self._prefetch and not self._prefetch.engine.is_orphaned:
            self._prefetch.close()
            for consumer in list(self._callbacks):
                self._forget(consumer)
        super().close()

    @reports_outages
    def _apply_revocations(self, message: Any, stored: object) -> None:
        assert isinstance(stored, QueueMessage)
        self.broker.revocations.apply(message, stored.sent.timestamp())

    @reports_outages
    def _read_chunks(self, received: Received, reference: str) -> bytes | None:
        received.chunk_prefix = self.broker.store.chunks.prefix(reference)
        return self.broker.store.chunks.read(reference)

    def _check_open(self) -> None:
        if self.closed:
            raise RecoverableConnectionError("the channel is closed, and has requeued the message")

    def _declaration(self, queue: str) -> Declaration:
        return self.declared.get(queue, Declaration())

    def _consumer(self, queue: str, no_ack: bool) -> Consumer:
        return Consumer(queue, bool(no_ack), self._declaration(queue).backlog)

    def _forget(self, consumer: Consumer) -> None:
        del self._callbacks[consumer]
        others = (it for channel in self.connection.channels for it in channel._callbacks)
        if all(it.queue != consumer.queue for it in others):
            self._declaration(consumer.queue).on_last_consumer_gone()

    def _inbox(self, queue: str) -> Inbox:
        source = self.broker.queue(queue)._source
        return Inbox(self.prefetch.engine, source, self.broker.settings.visibility_timeout)

    def _listen(self, consumer: Consumer, exchange: str) -> None:
        prefetch, topic = self.prefetch, self.broker.topic(exchange)
        listener = self.declared[consumer.queue].listeners[exchange]
        if listener.after is None:
            listener.after = self.broker.listen(exchange)
        receivers.start(
            prefetch, consumer, lambda: receivers.from_topic(prefetch, consumer, topic, listener)
        )

    def _get_one(self, consumer: Consumer) -> Received | None:
        if consumer.backlog:
            return Received(consumer, consumer.backlog.popleft())
        listeners = self._declaration(consumer.queue).listeners
        for exchange, listener in listeners.items():
            if listener.after is None:
                listener.after = self.broker.listen(exchange)
            while items := self.broker.topic(exchange).read(after=listener.after, limit=1).items:
                listener.after = items[0].seq
                if listener.matches(items[0].headers):
                    return Received(consumer, items[0].value)
        if not listeners:
            inbox = self._inbox(consumer.queue)
            for delivery in self.prefetch.call(lambda: receivers.receive(consumer, inbox, 1, 0.0)):
                return Received(consumer, delivery.message.value, delivery)
        return None

    def _open(self, received: Received) -> Any:
        """Returns kombu's message, or rejects a value that is not one and returns `None`."""
        delivery, reference = received.delivery, reference_in(received.value)
        data = self._read_chunks(received, reference) if reference else received.value.data
        try:
            payload = loads(data)
            run = delivery and (delivery.message.headers or {}).get("schedule-run")
            if delivery and run and "properties" not in payload:
                queue = received.consumer.queue
                expires = self.broker.starting_deadline(queue, delivery.message)
                payload = from_plain_task(payload, queue, run, expires)
                if priority := getattr(delivery.message, "priority", None):
                    payload["properties"]["priority"] = convert_priority(priority, self.settings)
            properties = payload["properties"]
            # The sender's tag is the same in every copy and every delivery of the message.
            properties["delivery_tag"] = received.tag
            is_redelivered = bool(delivery and (delivery.message.deliveries or 1) > 1)
            properties.setdefault("delivery_info", {})["redelivered"] = is_redelivered
            if delivery and not reference:  # Only the channel's own ack deletes chunks.
                attach_receipt(properties, delivery, self.settings)
            message = self.Message(payload, channel=self)
        except Exception as error:
            queue = received.consumer.queue
            reason = "a task whose chunks are gone" if data is None else "not a kombu message"
            log.error("a message in the queue %r is %s: %r", queue, reason, error)
            self.prefetch.settle(received.tag, "nack", {"fatal": True, "reason": reason})
            return None
        if received.consumer.no_ack:
            self.prefetch.settle(received.tag, "ack", {})
        return message
