"""The messages that one channel has received and not yet settled.

The keep-alive thread adds them and renews their deliveries, and the application's threads take
and settle them. A forked child must not use its parent's `Prefetch`.

Nothing here may refer to the channel or to a callback. The keep-alive thread would then keep a
dropped connection from being collected.
"""

import math
from collections import deque
from collections.abc import Callable, Coroutine, Mapping
from dataclasses import dataclass, field
from typing import Any
from uuid import uuid4

from amqp.exceptions import RecoverableConnectionError

from ..clock import now
from ..queue.inbox import GIVE_BACK, Delivery
from ..queue.source import MAX_MESSAGES
from ..runtime.background import Task
from ..runtime.blocking import run
from ..runtime.engine import Engine
from ..runtime.signal import Signal
from ..runtime.threads import Mutex
from ..transport.request import write
from ..value import Value
from .wakeup import Wakeup

_LINGER = 0.1
"""How many seconds the unread messages of a `no_ack` consumer wait for another `drain_events`."""


@dataclass(eq=False)
class Consumer:
    queue: str
    no_ack: bool
    backlog: deque[Value]
    """Its queue's `Declaration.backlog`."""
    is_checking: bool = False
    """Whether it reads a Coracle queue that it has not found empty yet."""
    is_requeueing: bool = False
    """Whether it must not receive, because newer messages would overtake the requeued ones."""
    stop: Signal = field(default_factory=Signal)
    tasks: list[Task[None]] = field(default_factory=list)


@dataclass(eq=False)
class Received:
    consumer: Consumer
    value: Value
    delivery: Delivery | None = None
    """`None` for a message from a topic."""
    tag: str = field(default_factory=lambda: str(uuid4()))
    chunk_prefix: str | None = None
    """The keys to delete once the message is acknowledged."""


class Prefetch:
    def __init__(
        self, engine: Engine, wakeup: Wakeup, on_failure: Callable[[Exception], None]
    ) -> None:
        self.engine, self._wakeup, self._on_failure = engine, wakeup, on_failure
        self.consumers: dict[str, Consumer] = {}
        self.turns: deque[Consumer] = deque()
        """The consumers that wait for room. Only the first one receives."""
        self.changed = Wakeup()
        self.unacked: dict[str, Received] = {}
        self._ready: deque[Received] = deque()
        self._limit = 0
        self._is_drained = False
        self._drained_at = -math.inf
        self._settling: set[Signal] = set()
        self._mutex = Mutex()

    def set_limit(self, prefetch_count: int) -> None:
        self._limit = prefetch_count
        self.changed.notify()

    def set_drained(self, is_drained: bool) -> None:
        """Tells whether the application is waiting for messages."""
        with self._mutex:
            self._is_drained, self._drained_at = is_drained, now()
        self.changed.notify()

    def set_checking(self, consumer: Consumer, is_checking: bool) -> None:
        consumer.is_checking = is_checking
        if consumer.no_ack and not is_checking:
            self._wakeup.notify()

    @property
    def is_checking(self) -> bool:
        """Whether a `no_ack` consumer may be about to get a message."""
        return any(it.no_ack and it.is_checking for it in list(self.consumers.values()))

    def take_unread(self, consumer: Consumer) -> tuple[list[Delivery], float]:
        """Removes what the application has stopped draining, and returns when to call again."""
        with self._mutex:
            if self._is_drained or self._wakeup.is_evented:
                return [], math.inf
            if (left := self._drained_at + _LINGER - now()) > 0:
                return [], left
            unread = [it.delivery for it in self._ready if it.consumer is consumer and it.delivery]
            self._ready = deque(it for it in self._ready if it.consumer is not consumer)
            consumer.is_requeueing = bool(unread)
            return unread, math.inf

    def room(self, consumer: Consumer, *, is_shared: bool = True) -> int:
        """Returns how many more messages to receive. Those of a shared queue can go elsewhere."""
        with self._mutex:
            room = MAX_MESSAGES - len(self._ready)
            if is_shared and consumer.no_ack:
                # `ready()` and later threads look for `rpc://` results on other connections.
                room = room if self._is_drained or self._wakeup.is_evented else 0
            elif is_shared and self._limit:
                room = min(room, self._limit - len(self._ready) - len(self.unacked))
            return 0 if consumer.stop.is_set or consumer.is_requeueing else max(room, 0)

    def offer(self, consumer: Consumer, deliveries: list[Delivery]) -> list[Delivery]:
        """Accepts as many deliveries as there is room for, and returns the others."""
        with self._mutex:
            room = self.room(consumer)
            for delivery in deliveries[:room]:
                self.add(Received(consumer, delivery.message.value, delivery))
        return deliveries[room:]

    def add(self, received: Received) -> None:
        with self._mutex:
            if not received.consumer.stop.is_set:
                self._ready.append(received)
            elif not received.delivery:
                received.consumer.backlog.append(received.value)
        self._wakeup.notify()

    def fail(self, error: Exception) -> None:
        self._on_failure(error)
        self._wakeup.notify()

    def take(self) -> Received | None:
        with self._mutex:
            for consumer in self.consumers.values():
                if consumer.backlog:
                    self._ready.appendleft(Received(consumer, consumer.backlog.popleft()))
                    break
            while self._ready:
                received = self._ready.popleft()
                self.changed.notify()
                if not (received.delivery and received.delivery.loss()):
                    self.track(received)
                    return received
        return None

    def track(self, received: Received) -> None:
        """Records a message that the application is about to get."""
        self.unacked[received.tag] = received
        if delivery := received.delivery:
            delivery.finished.subscribe(lambda: self._report_expiry(received.tag, delivery))

    def _report_expiry(self, tag: str, delivery: Delivery) -> None:
        # Only a connection error makes Celery forget the tasks that it has not started.
        if tag in self.unacked and delivery.loss() == "out_of_time":
            self.fail(RecoverableConnectionError(str(delivery.error("out_of_time"))))

    def settle(self, tag: str, verb: str, query: Mapping[str, object]) -> None:
        """Sends an `ack` or `nack`. A failure is logged, and the message is delivered again."""
        received = self.unacked.pop(tag, None)
        self.changed.notify()
        if received and (delivery := received.delivery):

            async def settle() -> None:
                await delivery.inbox.settle(delivery, verb, query)
                if verb == "ack" and (prefix := received.chunk_prefix):
                    await self.engine.keepalive.send(write("DELETE", "/v1/kv", {"prefix": prefix}))

            what = f"the {verb} to the {delivery.inbox.source}"
            done = self.engine.background.spawn(settle, what).done
            self._settling.add(done)
            done.subscribe(lambda: self._settling.discard(done))
            # A worker's event loop must not stall, and it closes the channel before it exits.
            if not self._wakeup.is_evented:
                self._wait(done)

    def requeue(self, tag: str, *, is_failure: bool) -> None:
        received = self.unacked.get(tag)
        self.settle(tag, "nack", {"delay": "0s"} if is_failure else GIVE_BACK)
        if received and not received.delivery:
            if received.consumer in self.consumers.values():
                self.add(Received(received.consumer, received.value))
            else:
                self._keep([received])

    def cancel(self, consumers: list[Consumer]) -> None:
        """Stops receiving, and requeues the messages that the application has not seen."""
        with self._mutex:
            for consumer in consumers:
                consumer.stop.set()
            unseen = [it for it in self._ready if it.consumer.stop.is_set]
            self._ready = deque(it for it in self._ready if not it.consumer.stop.is_set)
            self._keep(unseen)
        self.changed.notify()
        self._give_back(unseen)
        for task in [task for it in consumers for task in it.tasks]:
            self._wait(task.done)

    def close(self) -> None:
        """Requeues all messages that are not settled, without counting a failure."""
        self.cancel(list(self.consumers.values()))
        self.consumers.clear()
        unacked, self.unacked = self.unacked, {}
        self._keep(list(unacked.values()))
        self._give_back(list(unacked.values()))
        for done in list(self._settling):
            self._wait(done)

    def call[T](self, work: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Runs `work` on the keep-alive thread, and returns its result."""
        return run(self.engine.join(self.engine.background.spawn(work)))

    def _keep(self, messages: list[Received]) -> None:
        """Leaves the messages that came from topics for their queue's next consumer."""
        for received in reversed(messages):
            if not received.delivery:
                received.consumer.backlog.appendleft(received.value)
        self._wakeup.notify()

    def _give_back(self, messages: list[Received]) -> None:
        deliveries = [it.delivery for it in messages if it.delivery]

        async def give_back() -> None:
            for inbox in {it.inbox for it in deliveries}:
                await inbox.give_back([it for it in deliveries if it.inbox is inbox])

        if deliveries:
            self._wait(self.engine.background.spawn(give_back, "requeueing messages").done)

    def _wait(self, done: Signal) -> None:
        run(self.engine.wait(done, timeout=self.engine.config.timeout))
