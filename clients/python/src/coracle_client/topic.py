"""Topics: publishing, live streams and durable subscriptions."""

from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any, Literal, Unpack

from .duration import Duration, milliseconds
from .errors import InvalidError
from .fence import Fencing, fenced
from .generated import bodies, models
from .message_request import batch_headers, needs_batch, single_request
from .queue.consumer import AsyncConsumer, Consumer
from .queue.source import Source
from .resource import AsyncResource, Named, Resource
from .runtime.blocking import blocking
from .stream import AsyncStream, FrameHandler, Reader, Stream
from .transport.request import read, segment, settings_change, timestamp, write
from .value import ValueLike, as_value, batch_items
from .watch import Gap

Start = Literal["new", "first", "last"] | int | datetime
"""Where to start reading: a keyword, a sequence number or a time."""
TopicUpdate = models.TopicMessage | Gap


def _start(start: Start | None) -> str | None:
    if isinstance(start, datetime):
        return timestamp(start)
    return None if start is None else str(start)


class TopicFrames(FrameHandler[TopicUpdate]):
    def __init__(self, start: str | None, after: int | None) -> None:
        if start is not None and after is not None:
            raise InvalidError("pass either start or after")
        self._start, self._after = start, after

    def resume(self) -> Mapping[str, object]:
        return {"from": self._start} if self._after is None else {"after": self._after}

    def start_over(self) -> Sequence[TopicUpdate]:
        last, self._after = self._after, None
        if self._start and self._start.isdigit():  # A sequence number is a position too.
            self._start = "first"
        return () if last is None else [Gap(last, 0)]

    def handle(self, frame: Mapping[str, Any]) -> Sequence[TopicUpdate]:
        updates: list[TopicUpdate] = []
        if frame["type"] == "gap":
            self._after = frame["to"]
            return [Gap(frame["from"], frame["to"])]
        if frame["type"] == "change":
            updates += map(models.TopicMessage.decode, frame["events"])
        if frame["type"] in ("change", "synced", "progress", "lagged", "bye"):
            self._after = frame["after"]
        return updates


def _reader(
    topic: Named, start: Start | None, after: int | None, heartbeat: Duration | None
) -> Reader[TopicUpdate]:
    engine, frames = topic._core.engine, TopicFrames(_start(start), after)
    return Reader(engine, engine.caller, f"{topic._path}/messages", frames, heartbeat)


def _source(topic: Named, name: str) -> Source:
    path = f"{topic._path}/subscriptions/{segment(name)}"
    return Source(path, {"topic": topic.name, "subscription": name})


class AsyncSubscription(AsyncConsumer):
    """A stored position in a topic or pattern. Each message goes to one of its consumers."""

    async def configure(
        self,
        *,
        start: Start | None = None,
        visibility: Duration | None = None,
        max_deliveries: int | None = None,
        dead_letter: str | None = None,
        filter: str | None = None,
        mode: Literal["shared", "exclusive"] | None = None,
        forward_to: str | None = None,
        reset: Sequence[str] = (),
        merge: bool = True,
    ) -> models.Subscription:
        """Creates the subscription, or changes the given settings and keeps all others.

        The settings in `reset`, or `"all"`, return to their defaults. `merge` has no effect.

        `forward_to` names a queue that gets each message, and `""` stops the forwarding. Receiving
        from a subscription that forwards fails with `subscription_forwards`.
        """
        settings = {
            "from": _start(start),
            "visibility": milliseconds(visibility, "visibility"),
            "max_deliveries": max_deliveries,
            "dead_letter": dead_letter,
            "filter": filter,
            "mode": mode,
            "forward_to": forward_to,
        }
        self._source.forget_settings()
        request = settings_change(self._source.path, settings, reset)
        return (await self._core.send(request)).decode(models.Subscription)

    declare = configure

    async def show(self) -> models.Subscription:
        """Returns the settings, position and lag."""
        return (await self._core.send(read(self._source.path))).decode(models.Subscription)

    async def seek(self, to: Start) -> models.Subscription:
        """Moves the position, and discards the outstanding deliveries."""
        request = write("POST", f"{self._source.path}/seek", {"to": _start(to)})
        return (await self._core.send(request)).decode(models.Subscription)

    async def delete(self) -> None:
        (await self._core.send(write("DELETE", self._source.path))).decode(models.Deleted)


class Subscription(Consumer):
    """The blocking form of `AsyncSubscription`."""

    configure = blocking(AsyncSubscription.configure)
    declare = configure
    show = blocking(AsyncSubscription.show)
    seek = blocking(AsyncSubscription.seek)
    delete = blocking(AsyncSubscription.delete)


class AsyncTopic(AsyncResource[models.Topic]):
    """A topic, or for reading also a pattern such as `orders.*`."""

    _family, _model = "topics", models.Topic

    async def publish(
        self,
        value: ValueLike,
        *,
        headers: Mapping[str, str] | None = None,
        key: str | None = None,
        ttl: Duration | None = None,
        expect_last_seq: int | None = None,
        fence: Fencing | None = None,
        idempotency_key: str | None = None,
    ) -> models.Published:
        """Publishes a message.

        For up to an hour, the same call with the same `idempotency_key` returns the first result
        instead of publishing again, also in another process.
        """
        fields = {"key": key, "ttl": milliseconds(ttl, "ttl")}
        query = {"expect_last_seq": expect_last_seq}
        value = as_value(value)

        if needs_batch(value, headers):
            request = write("POST", f"{self._path}/messages", {**query, "batch": True})
            item = {**fields, "headers": batch_headers(headers), "value": value}
            request.with_json({"items": [item]})
            request.with_key(idempotency_key)
            return (await self._core.send(fenced(request, fence))).decode(models.Published)

        request = single_request(self._path, {**query, **fields}, value, headers)
        request.with_key(idempotency_key)
        response = await self._core.engine.combiner.send(self._path, fenced(request, fence))
        published = response.decode(models.Published)
        if headers:  # Callers get the result of a batch, whether or not these headers need one.
            return models.Published.decode({**published.raw, "first_seq": published.seq})
        return published

    async def publish_many(
        self,
        messages: Sequence[ValueLike | bodies.PublishItem],
        *,
        expect_last_seq: int | None = None,
        fence: Fencing | None = None,
        idempotency_key: str | None = None,
    ) -> models.Published:
        """Publishes messages atomically. Each is a value, or a dict with `value` and options."""
        query = {"batch": True, "expect_last_seq": expect_last_seq}
        request = write("POST", f"{self._path}/messages", query)
        request.with_json({"items": batch_items(messages)}).with_key(idempotency_key)
        return (await self._core.send(fenced(request, fence))).decode(models.Published)

    async def read(
        self, *, start: Start | None = None, after: int | None = None, limit: int | None = None
    ) -> models.TopicMessages:
        """Returns a page of messages. While it has `more`, pass its `after` to get the next."""
        query = {"from": _start(start), "after": after, "limit": limit}
        request = read(f"{self._path}/messages", query)
        return (await self._core.send(request)).decode(models.TopicMessages)

    async def configure(
        self,
        *,
        reset: Sequence[str] = (),
        merge: bool = True,
        **settings: Unpack[bodies.TopicConfigRequest],
    ) -> models.Topic:
        """Changes the given settings. Those in `reset`, or `"all"`, return to their defaults.

        `merge` has no effect.
        """
        request = settings_change(self._path, settings, reset)
        return (await self._core.send(request)).decode(models.Topic)

    async def delete(self) -> None:
        """Deletes the topic with its messages and subscriptions."""
        (await self._core.send(write("DELETE", self._path))).decode(models.TopicDeleted)

    def subscribe(
        self,
        *,
        start: Start | None = None,
        after: int | None = None,
        heartbeat: Duration | None = None,
    ) -> AsyncStream[TopicUpdate]:
        """Streams messages, by default the new ones. `after` is a `seq` or a pattern's revision."""
        return AsyncStream(_reader(self, start, after, heartbeat))

    def subscription(self, name: str) -> AsyncSubscription:
        return AsyncSubscription(self._core, _source(self, name))


class Topic(Resource[models.Topic]):
    """The blocking form of `AsyncTopic`."""

    _family, _model = "topics", models.Topic

    publish = blocking(AsyncTopic.publish)
    publish_many = blocking(AsyncTopic.publish_many)
    read = blocking(AsyncTopic.read)
    configure = blocking(AsyncTopic.configure)
    delete = blocking(AsyncTopic.delete)

    def subscribe(
        self,
        *,
        start: Start | None = None,
        after: int | None = None,
        heartbeat: Duration | None = None,
    ) -> Stream[TopicUpdate]:
        """Streams messages, by default the new ones. `after` is a `seq` or a pattern's revision."""
        return Stream(_reader(self, start, after, heartbeat))

    def subscription(self, name: str) -> Subscription:
        return Subscription(self._core, _source(self, name))
