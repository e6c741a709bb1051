"""AMQP's queue declarations and bindings, and the rules by which a binding matches."""

from collections import deque
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from ..errors import InvalidError
from ..value import Value

EXCHANGE_TYPES = frozenset({"direct", "topic", "fanout"})


@dataclass(frozen=True)
class Binding:
    """It includes the exchange's type, because a publisher need not have declared the exchange."""

    type: str
    routing_key: str
    queue: str | None
    """`None` stands for all listeners of the exchange."""
    ttl: float | None = None

    def matches(self, routing_key: str) -> bool:
        if self.type == "topic":
            return _matches_pattern(self.routing_key, routing_key)
        return self.type == "fanout" or self.routing_key == routing_key


def _matches_pattern(pattern: str, routing_key: str) -> bool:
    """`*` matches one word, and `#` any number of words."""
    words = routing_key.split(".") if routing_key else []
    ends = {0}
    for part in pattern.split(".") if pattern else []:
        if part == "#" and ends:
            ends = set(range(min(ends), len(words) + 1))
        else:
            ends = {at + 1 for at in ends if at < len(words) and part in ("*", words[at])}
    return len(words) in ends


@dataclass
class Listener:
    """What a private queue has bound on one exchange. The cluster stores nothing for it."""

    after: int | None = None
    """The last message that was read from the exchange's topic. `None` starts at new messages."""
    bindings: frozenset[Binding] = frozenset()

    def matches(self, headers: Mapping[str, str] | None) -> bool:
        return any(it.matches((headers or {}).get("routing-key", "")) for it in self.bindings)


@dataclass
class Declaration:
    """A queue as one connection has declared it."""

    auto_delete: bool = False
    ends_with_consumers: bool = False
    """AMQP's own `auto-delete` flag, which `exclusive` does not imply."""
    is_private: bool = False
    """Whether it belongs to one process, like the queues for control replies and for events."""
    ttl: float | None = None
    listeners: dict[str, Listener] = field(default_factory=dict)
    """By exchange. A queue that has any is read from topics instead of a Coracle queue."""
    backlog: deque[Value] = field(default_factory=deque)
    """The messages that were read from those topics and then requeued."""

    def update(self, queue: str, options: Mapping[str, Any]) -> None:
        """Applies the arguments of `queue_declare`."""
        arguments, exclusive = options.get("arguments") or {}, bool(options.get("exclusive"))
        self.ends_with_consumers = bool(options.get("auto_delete"))
        self.auto_delete = exclusive or self.ends_with_consumers
        # Every queue has priorities and is replicated.
        supported = {"x-max-priority", "x-message-ttl", "x-queue-type"}
        if self.auto_delete:
            supported.add("x-expires")
        if unknown := arguments.keys() - supported:
            raise InvalidError(
                f"the Coracle transport does not support the argument {min(unknown)!r} "
                f"of the queue {queue!r}; remove it, and see `coracle queue config --help`"
            )
        is_short_lived = "x-expires" in arguments and not options.get("durable")
        self.is_private = exclusive or is_short_lived
        ttl = arguments.get("x-message-ttl")
        self.ttl = None if ttl is None else ttl / 1000

    def on_last_consumer_gone(self) -> None:
        if self.ends_with_consumers:
            self.backlog = deque()
            for listener in self.listeners.values():
                listener.after = None

    def listens_to(self, exchange_type: str) -> bool:
        return self.is_private or (self.auto_delete and exchange_type == "fanout")
