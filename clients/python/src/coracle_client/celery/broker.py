"""Stores queues, bindings and broadcasts in the cluster, under the names of one namespace."""

import hashlib
import re
from collections.abc import Callable
from dataclasses import asdict, replace
from datetime import datetime
from functools import partial
from typing import Any
from urllib.parse import unquote

from ..client import Coracle
from ..errors import CoracleError, ProblemError, has_code
from ..generated import codes, models
from ..generated.models import QueueMessage
from ..queue.handle import Queue
from ..runtime.log import log
from ..topic import Topic
from ..value import Value
from .advice import warn_once
from .callers import is_event, is_worker
from .declarations import declare
from .entities import Binding
from .large_tasks import send_task
from .messages import Placement
from .reserve import fits_reserve, send_from_reserve
from .revocations import Revocations
from .settings import Settings
from .space import wait_for_space
from .store import Store

_LISTENERS = Binding("fanout", "", None)
_BROADCAST_RETENTION = "5m"
_MIN_TOPIC_TTL = 1.0
_MAX_TTL = 366 * 86400.0
_RESERVED = re.compile(r"[%*>/]|^\.|\.(?=\.|$)")
"""What would make an exchange's name a topic pattern, an invalid topic or another key prefix."""


def shortest(*ttls: float | None) -> float | None:
    return min((it for it in ttls if it is not None), default=None)


def _escape(exchange: str) -> str:
    return _RESERVED.sub(lambda it: f"%{ord(it[0]):02X}", exchange)


class Broker:
    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        self.client = Coracle(settings.urls, **settings.client_options)
        self._bindings = f"{settings.namespace}.bindings/"
        self.store = Store(self.client, settings.namespace)
        self.revocations = Revocations(self.store, settings)
        self._grouped: set[str] = set()

    def check(self) -> None:
        """Fails unless the cluster responds and accepts the credentials."""
        self.client.kv.get(self._bindings)

    def queue(self, name: str) -> Queue:
        return self.client.queue(f"{self.settings.namespace}.{name}")

    def topic(self, exchange: str) -> Topic:
        return self.client.topic(f"{self.settings.namespace}.{_escape(exchange)}")

    def show(self, queue: str) -> models.Queue | None:
        try:
            return self.queue(queue).show()
        except ProblemError as error:
            if error.code == codes.QUEUE_NOT_FOUND:
                return None
            raise

    def create(self, queue: str) -> models.Queue:
        """Configures a queue, but keeps the settings of one that is configured already."""
        if (state := self.show(queue)) and state.configured:
            return state
        return self.queue(queue).configure(kind="priority", max_deliveries=0)

    def delete(self, queue: str) -> None:
        for exchange, binding in self.bindings():
            if binding.queue == queue:
                self.unbind(exchange, binding)
        try:
            self.queue(queue).delete()
        except ProblemError as error:
            if error.code != codes.QUEUE_NOT_FOUND:
                raise

    def send(self, queue: str, value: Value, place: Placement, ttl: float | None) -> None:
        """The `ttl` starts when the message is due."""
        send = partial(self._configure_and_send, queue, place=place, ttl=ttl)
        if place.is_task:
            send = partial(send_task, send, chunks=self.store.chunks)
        self._write(partial(send, value), value, place)

    def _write(self, write: Callable[[], object], value: Value, place: Placement) -> None:
        """Each copy of a message waits by itself, so that no queue gets it twice."""
        if place.is_expendable:
            write()
        else:
            wait_for_space(write, self.store.headroom, len(value.data))

    def _configure_and_send(
        self, queue: str, value: Value, place: Placement, ttl: float | None
    ) -> None:
        if place.is_task:
            self.store.headroom.keep()
        if place.group and queue not in self._grouped:
            flow = self.create(queue).config
            # By default, a queue would run only one task of each group at a time.
            if flow.order != "fair" and flow.group_concurrency in (None, 1):
                self.queue(queue).set_flow(order="fair", group_concurrency=0)
            self._grouped.add(queue)
        try:
            self._send(queue, value, place, ttl)
        except ProblemError as error:
            is_fifo = has_code(error, codes.QUEUE_KIND_MISMATCH)
            if not (is_fifo or (place.delay and error.status in (400, 413))):
                raise
            config = self.create(queue).config
            if place.priority and config.kind == "fifo":
                self.queue(queue).configure(kind="priority")
            if config.retention and place.delay >= config.retention.total_seconds():
                warn_once(
                    f"a countdown exceeds the retention of the queue {self.queue(queue).name}, so "
                    "its task waits in a worker and can be lost; raise the retention"
                )
                place = replace(place, delay=0)
            self._send(queue, value, place, ttl)

    def starting_deadline(self, queue: str, run: object) -> datetime | None:
        """Reads the message of a schedule's run, because a delivery does not have its expiry."""
        if not isinstance(run, QueueMessage):
            return None
        try:
            message = self.client.api.queues_messages_get(self.queue(queue).name, run.id)
        except CoracleError as error:
            log.warning("cannot read a task's starting_deadline, so it may start late: %s", error)
            return None
        return message.expires if message else None

    def _send(self, queue: str, value: Value, place: Placement, ttl: float | None) -> None:
        target, size = self.queue(queue), len(value.data)
        options: dict[str, Any] = {
            "priority": place.priority or None,
            "group": place.group,
            "delay": min(place.delay, _MAX_TTL) or None,
            "ttl": ttl and min(ttl + place.delay, _MAX_TTL),
        }
        try:
            target.send(value, **options)
        except ProblemError as error:
            if not (fits_reserve(size, error) and is_worker()) or is_event():
                raise
            namespace = self.settings.namespace
            send_from_reserve(
                self.store, namespace, size, lambda txn: txn.send(target.name, value, **options)
            )

    def publish(
        self, exchange: str, routing_key: str, value: Value, place: Placement, ttl: float | None
    ) -> None:
        """Reads the bindings each time, so that those of other processes apply at once."""
        entries = self.client.kv.list(self._prefix(exchange))
        bindings = [Binding(**it.value.json()) for it in entries]
        queues = {it.queue: it.ttl for it in bindings if it.matches(routing_key)}
        for queue, queue_ttl in queues.items():
            if queue is None:
                headers, topic_ttl = {"routing-key": routing_key}, ttl and max(ttl, _MIN_TOPIC_TTL)
                publish = self.topic(exchange).publish
                self._write(partial(publish, value, headers=headers, ttl=topic_ttl), value, place)
            else:
                self.send(queue, value, place, shortest(ttl, queue_ttl))

    def bindings(self) -> list[tuple[str, Binding]]:
        """Returns all stored bindings, each with its exchange."""
        entries = self.client.kv.list(self._bindings)
        return [(unquote(it.key.split("/")[1]), Binding(**it.value.json())) for it in entries]

    def bind(self, exchange: str, binding: Binding) -> None:
        declare(partial(self._bind, exchange, binding), self.store.headroom)

    def _bind(self, exchange: str, binding: Binding) -> None:
        key, value = self._key(exchange, binding), Value.from_json(asdict(binding))
        # Celery repeats some declarations for every task, and a read is cheaper than a write.
        if (entry := self.client.kv.get(key)) is None or entry.value != value:
            if binding.queue is None:
                self.topic(exchange).configure(max_age=_BROADCAST_RETENTION)
            self.client.kv.put(key, value)

    def unbind(self, exchange: str, binding: Binding) -> None:
        self.client.kv.delete(self._key(exchange, binding))

    def unbind_all(self, exchange: str) -> None:
        self.client.kv.delete_range(prefix=self._prefix(exchange))

    def listen(self, exchange: str) -> int:
        """Makes publishers copy the exchange's messages to its topic, and returns its position."""
        self.bind(exchange, _LISTENERS)
        return self.topic(exchange).read(start="new").after

    def _prefix(self, exchange: str) -> str:
        return f"{self._bindings}{_escape(exchange)}/"

    def _key(self, exchange: str, binding: Binding) -> str:
        # The two names together can be longer than a key.
        names = Value.from_json([binding.queue, binding.routing_key]).data
        return self._prefix(exchange) + hashlib.sha256(names).hexdigest()[:32]
