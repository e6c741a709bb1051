"""The half of a kombu channel that declares exchanges, queues and bindings, and publishes."""

from dataclasses import replace
from functools import partial
from typing import Any
from uuid import uuid4

from amqp.exceptions import NotFound
from amqp.protocol import queue_declare_ok_t
from kombu.transport import virtual
from kombu.transport.base import to_rabbitmq_queue_arguments
from kombu.utils.json import dumps

from ..errors import InvalidError, ProblemError
from ..value import JSON, Value
from .advice import warn_once
from .broker import Broker, shortest
from .callers import is_event
from .declarations import declare
from .entities import EXCHANGE_TYPES, Binding, Declaration, Listener
from .messages import Placement, own_body, place
from .outages import reports_outages
from .space import is_full, warn_full

_TRANSIENT = 1
"""The `delivery_mode` of a message that need not be kept."""
_MAX_TTL = 366 * 86400.0


def _expiration(message: dict[str, Any]) -> float | None:
    """Returns the message's own TTL in seconds."""
    expiration, headers = message["properties"].get("expiration"), message.get("headers") or {}
    # Only a worker that receives an expired task can report it as revoked.
    if expiration is None or (headers.get("task") and headers.get("expires")):
        return None
    return min(max(int(expiration), 1) / 1000, _MAX_TTL)


class Topology(virtual.Channel):  # type: ignore[misc]
    def __init__(self, connection: Any, **options: Any) -> None:
        super().__init__(connection, **options)
        self.broker: Broker = connection.broker
        self.settings = self.broker.settings
        self.declared: dict[str, Declaration] = connection.declared

    def exchange_declare(
        self, exchange: str | None = None, type: str = "direct", *args: Any, **options: Any
    ) -> None:
        if (type or "direct") not in EXCHANGE_TYPES or options.get("arguments"):
            raise InvalidError(
                "the Coracle transport supports only direct, topic and fanout exchanges without "
                f"arguments: exchange={exchange!r} type={type!r}"
            )
        super().exchange_declare(exchange, type, *args, **options)

    @reports_outages
    def exchange_delete(self, exchange: str, if_unused: bool = False, nowait: bool = False) -> None:
        if if_unused:
            raise InvalidError("the Coracle transport does not support if_unused")
        self.broker.unbind_all(exchange)
        self.state.exchanges.pop(exchange, None)

    def prepare_queue_arguments(self, arguments: dict[str, Any], **options: Any) -> Any:
        return to_rabbitmq_queue_arguments(arguments, **options)

    @reports_outages
    def queue_declare(self, queue: str | None = None, passive: bool = False, **options: Any) -> Any:
        queue = queue or f"amq.gen-{uuid4()}"
        declaration = self.declared.get(queue, Declaration())
        if not passive:
            declaration.update(queue, options)
            self.declared[queue] = declaration
        # A queue that is not configured disappears by itself when it is empty.
        if passive or declaration.auto_delete:
            state = self.broker.show(queue)
        else:
            state = declare(partial(self.broker.create, queue), self.broker.store.headroom)
        if state is None and queue not in self.declared:
            raise NotFound(f"no queue {queue!r}")
        return queue_declare_ok_t(queue, state.ready if state else 0, 0)

    @reports_outages
    def queue_delete(
        self, queue: str, if_unused: bool = False, if_empty: bool = False, **options: Any
    ) -> None:
        if if_unused or if_empty:
            raise InvalidError("the Coracle transport does not support if_unused and if_empty")
        if not self.declared.pop(queue, Declaration()).listeners:
            self.broker.delete(queue)

    @reports_outages
    def queue_purge(self, queue: str, **options: Any) -> int:
        return self.broker.queue(queue).purge()

    @reports_outages
    def queue_bind(
        self, queue: str, exchange: str | None = None, routing_key: str = "", **options: Any
    ) -> None:
        exchange = exchange or "amq.direct"
        if exchange not in self.state.exchanges:
            raise NotFound(f"declare the exchange {exchange!r} before binding the queue {queue!r}")
        declaration = self.declared.get(queue, Declaration())
        kind = self.state.exchanges[exchange]["type"]
        binding = Binding(kind, routing_key or "", queue, declaration.ttl)
        if not declaration.listens_to(kind):
            self.broker.bind(exchange, binding)
            return
        listener = declaration.listeners.get(exchange, Listener())
        if listener.after is None:
            listener.after = self.broker.listen(exchange)
        listener.bindings |= {binding}
        if exchange not in declaration.listeners:
            declaration.listeners[exchange] = listener
            for channel in self.connection.channels:
                channel.on_new_listener(queue, exchange)

    @reports_outages
    def queue_unbind(
        self, queue: str, exchange: str | None = None, routing_key: str = "", **options: Any
    ) -> None:
        exchange, key = exchange or "amq.direct", routing_key or ""
        if listener := self.declared.get(queue, Declaration()).listeners.get(exchange):
            listener.bindings = frozenset(it for it in listener.bindings if it.routing_key != key)
        else:
            self.broker.unbind(exchange, Binding("direct", key, queue))

    @reports_outages
    def list_bindings(self) -> list[tuple[str, str, str]]:
        bindings = self.broker.bindings()
        return [(it.queue, exchange, it.routing_key) for exchange, it in bindings if it.queue]

    @reports_outages
    def basic_publish(
        self, message: dict[str, Any], exchange: str, routing_key: str, **options: Any
    ) -> None:
        is_control = bool(exchange and exchange.endswith(".pidbox"))
        command = own_body(message) if is_control else {}
        self.broker.revocations.record(command)
        is_hello = command.get("method") == "hello"
        placement = place(message, self._get_message_priority(message), self.settings)
        if is_hello or (is_control and exchange.startswith("reply.")):
            placement = replace(placement, is_expendable=True)
        try:
            self._publish(message, exchange, routing_key, placement)
        except ProblemError as error:
            if is_full(error) and (placement.is_expendable or is_event()):
                warn_full("events and remote control messages are dropped", error)
            elif is_hello and error.status == 413:
                warn_once("this worker has too many revocations for mingle, and starts without it")
            else:
                raise

    def _publish(
        self, message: dict[str, Any], exchange: str, routing_key: str, placement: Placement
    ) -> None:
        self._inplace_augment_message(message, exchange, routing_key)
        value = Value(dumps(message).encode(), JSON)
        ttl = _expiration(message)
        if exchange:
            self.broker.publish(exchange, routing_key or "", value, placement, ttl)
        elif declaration := self.declared.get(routing_key):
            self.broker.send(routing_key, value, placement, shortest(ttl, declaration.ttl))
        else:
            # This is how `rpc://` sends a result, to a caller that may be gone.
            is_transient = message["properties"].get("delivery_mode") == _TRANSIENT
            reply_ttl = self.settings.reply_ttl if is_transient else None
            self.broker.send(routing_key, value, placement, shortest(ttl, reply_ttl))
