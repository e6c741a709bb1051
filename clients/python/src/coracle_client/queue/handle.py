"""Sends to a queue, and manages it."""

from collections.abc import Mapping, Sequence
from typing import Literal, Unpack

from ..duration import Duration, milliseconds, wait_seconds
from ..errors import InvalidError, ProtocolError
from ..fence import Fencing, fenced
from ..generated import bodies, models
from ..message_request import batch_headers, needs_batch, single_request
from ..resource import AsyncResource, Named, Resource
from ..runtime.blocking import blocking
from ..runtime.engine import Core
from ..session import BaseSession, session_id
from ..transport.request import Request, read, segment, settings_change, with_query, write
from ..transport.response import Response
from ..transport.retry import wait_steps
from ..value import ValueLike, as_value, batch_items
from .consumer import AsyncConsumer, Consumer
from .generation import check_whole
from .source import Source

MessageState = Literal["ready", "delayed", "blocked", "in_flight", "held", "dead"]


async def _open(queue: Named, query: Mapping[str, object]) -> models.QueueControlled:
    request = write("POST", f"{queue._path}/open", query)
    return (await queue._core.send(request)).decode(models.QueueControlled)


def _only_item(response: Response) -> models.QueueSent:
    """Returns the result for a batch of one message."""
    document = response.json()
    try:
        (item,) = document["items"]
        return models.QueueSent.decode({**item, "revision": document["revision"]})
    except KeyError, TypeError, ValueError, ProtocolError:
        raise response.unexpected() from None


class AsyncQueue(AsyncConsumer, AsyncResource[models.Queue]):
    """A queue or barrier queue. Delivery is at least once."""

    _family, _model = "queues", models.Queue

    def __init__(self, core: Core, name: str) -> None:
        AsyncResource.__init__(self, core, name)
        AsyncConsumer.__init__(self, core, Source(self._path, {"queue": name}))

    async def send(
        self,
        value: ValueLike,
        *,
        headers: Mapping[str, str] | None = None,
        group: str | None = None,
        priority: int | None = None,
        delay: Duration | None = None,
        ttl: Duration | None = None,
        dedup_id: str | None = None,
        id: str | None = None,
        session: BaseSession | None = None,
        fence: Fencing | None = None,
        generation: int | None = None,
        replace: bool = False,
        idempotency_key: str | None = None,
    ) -> models.QueueSent:
        """Sends a message. With `replace`, it removes the waiting ones with its `dedup_id`.

        For up to an hour, the same call with the same `idempotency_key` returns the first result
        instead of sending again, also in another process.

        In a barrier queue, an item with an `id` and its `generation` is safe to resend, because it
        counts once and enters no other generation. The end of `session` withdraws it.
        """
        fields = {"group": group, "priority": priority, "dedup_id": dedup_id, "id": id}
        fields |= {"delay": milliseconds(delay, "delay"), "ttl": milliseconds(ttl, "ttl")}
        query = {
            "session": session_id(session),
            "generation": generation,
            "replace": replace or None,
        }
        value = as_value(value)

        # In a barrier queue, a batch opens no session for `ttl`, and omits that of a known `id`.
        if needs_batch(value, headers) or (headers and (ttl, id) != (None, None)):
            request = write("POST", f"{self._path}/messages", {**query, "batch": True})
            item = {**fields, "headers": batch_headers(headers), "value": value}
            request.with_json({"items": [item]})
            request.with_key(idempotency_key)
            return _only_item(await self._core.send(fenced(request, fence)))

        request = single_request(self._path, {**fields, **query}, value, headers)
        request.with_key(idempotency_key)
        response = await self._core.engine.combiner.send(self._path, fenced(request, fence))
        return response.decode(models.QueueSent)

    async def send_many(
        self,
        messages: Sequence[ValueLike | bodies.QueueSend],
        *,
        fence: Fencing | None = None,
        generation: int | None = None,
        replace: bool = False,
        idempotency_key: str | None = None,
    ) -> models.QueueSentMany:
        """Sends messages atomically. Each is a value, or a dict with `value` and its options."""
        query = {"batch": True, "generation": generation, "replace": replace or None}
        request = write("POST", f"{self._path}/messages", query)
        request.with_json({"items": batch_items(messages)}).with_key(idempotency_key)
        return (await self._core.send(fenced(request, fence))).decode(models.QueueSentMany)

    async def send_and_wait(
        self,
        value: ValueLike,
        *,
        id: str,
        wait: Duration | None = None,
        generation: int | None = None,
    ) -> models.QueueSent:
        """Sends an item to a barrier queue with `delivery="self"`, and waits for its release.

        Pass the result's `receipt` to `ack`. If it is `None`, the item is still waiting.
        """
        # All steps share one idempotency key, or a late one would start the next generation.
        query = {"id": id, "generation": generation}
        request = write("POST", f"{self._path}/messages", query).with_value(value)
        for step, _ in wait_steps(wait_seconds(wait)):
            request.wait = step
            response = await self._core.send(request)
            if response.status != 202:
                break
        return response.decode(models.QueueSent)

    async def receive_broadcast(
        self, after: int = 0, *, wait: Duration | None = 0
    ) -> models.QueueReceived | None:
        """Returns all released items of a barrier queue with `delivery="broadcast"`.

        The result's `generation` is later than `after`. It returns `None` at the end of `wait`.
        """
        target = with_query(f"{self._path}/receive", {"after": after})
        for step, _ in wait_steps(wait_seconds(wait)):
            response = await self._core.send(Request("POST", target, wait=step))
            received = response.decode(models.QueueReceived)
            if items := received.items:
                check_whole(len(items), items[0].size, received.generation)
            if received.generation is not None:
                return received
        return None

    async def ack(self, receipt: str) -> None:
        """Acknowledges a delivery by its receipt. Jobs have their own `ack`."""
        request = write("POST", f"{self._path}/ack", {"receipt": receipt})
        (await self._core.send(request)).decode(models.SettledMany)

    async def configure(
        self, *, reset: Sequence[str] = (), **settings: Unpack[bodies.QueueConfigRequest]
    ) -> models.Queue:
        """Changes the given settings. Those in `reset`, or `"all"`, return to their defaults.

        To copy a queue, pass `reset="all", **other.show().config.raw`.
        """
        self._source.forget_settings()
        request = settings_change(self._path, settings, reset)
        return (await self._core.send(request)).decode(models.Queue)

    async def set_flow(self, **flow: Unpack[bodies.QueueFlow]) -> models.Queue:
        """Changes the given settings of flow control, and keeps all other settings."""
        request = write("POST", f"{self._path}/flow").with_json(flow)
        return (await self._core.send(request)).decode(models.Queue)

    async def messages(
        self,
        state: MessageState | None = None,
        *,
        generation: int | None = None,
        id: str | None = None,
        group: str | None = None,
        contains: str | None = None,
        preview: int | None = None,
        dedup_id: str | None = None,
    ) -> list[models.QueueMessage]:
        """Lists messages without receiving them. `state="dead"` lists the dead letters.

        `id` also matches the ID that a dead letter had in its original queue. `contains` searches
        the value, IDs, group, headers and failure reason, ignoring case. `preview` cuts each value
        to that many bytes, and marks such a message as `truncated`.
        """
        found: list[models.QueueMessage] = []
        query: dict[str, object] = {"state": state, "generation": generation, "limit": 1000}
        query |= {"id": id, "group": group, "contains": contains, "preview": preview}
        query["dedup_id"] = dedup_id
        while True:
            response = await self._core.send(read(f"{self._path}/messages", query))
            page = response.decode(models.QueueMessagePage)
            found += page.items
            if page.next_cursor is None:
                return found
            query["cursor"] = page.next_cursor

    async def message(self, id: str) -> models.QueueMessage:
        """Returns one message without receiving it."""
        request = read(f"{self._path}/messages/{segment(id, 'the ID')}", {"format": "json"})
        return (await self._core.send(request)).decode(models.QueueMessage)

    async def delete_message(self, id: str) -> None:
        """Deletes one message, in any state."""
        request = write("DELETE", f"{self._path}/messages/{segment(id, 'the ID')}")
        (await self._core.send(request)).decode(models.Deleted)

    async def cancel(self, dedup_id: str) -> bool:
        """Like `cancel_messages`, but returns only whether any message was deleted."""
        return (await AsyncQueue.cancel_messages(self, dedup_id)).deleted > 0

    async def cancel_messages(self, dedup_id: str) -> models.Deleted:
        """Deletes the messages with this `dedup_id` that wait, also for a retry, and frees the ID.

        The result's `remaining` counts those that may still run, such as one in flight.
        """
        if not isinstance(dedup_id, str) or not dedup_id:
            raise InvalidError(f"dedup_id must be a non-empty str, not {dedup_id!r}")
        request = write("DELETE", f"{self._path}/messages", {"dedup_id": dedup_id})
        return (await self._core.send(request)).decode(models.Deleted)

    async def redrive(
        self, *, to: str | None = None, limit: int | None = None, rate: int | None = None
    ) -> int:
        """Moves dead letters back to their queues, and returns how many. `rate` is per second."""
        request = write("POST", f"{self._path}/redrive", {"to": to, "limit": limit, "rate": rate})
        return (await self._core.send(request)).decode(models.QueueCount).count

    async def redrive_ids(self, ids: Sequence[str], *, to: str | None = None) -> models.QueueCount:
        """Moves 1 to 50 dead letters back. The result's `skipped` lists those that stayed."""
        # A request without IDs would move all dead letters.
        if not isinstance(ids, list | tuple) or not ids:
            raise InvalidError(f"ids must be a non-empty list, not {ids!r}")
        request = write("POST", f"{self._path}/redrive", {"id": ids, "to": to})
        return (await self._core.send(request)).decode(models.QueueCount)

    async def purge(self, *, in_flight: bool = False) -> int:
        """Deletes the waiting messages, and returns how many."""
        request = write("POST", f"{self._path}/purge", {"in_flight": in_flight or None})
        return (await self._core.send(request)).decode(models.QueueCount).count

    async def pause(self) -> None:
        """Stops delivery. The queue still accepts messages."""
        (await self._core.send(write("POST", f"{self._path}/close"))).decode(models.QueueControlled)

    async def resume(self) -> None:
        """Resumes delivery after `pause`."""
        await _open(self, {})

    async def signal(self, name: str, *, token: int | None = None) -> models.QueueControlled:
        """Sends a signal to the filling generation of a barrier queue."""
        if not isinstance(name, str):  # A request without a signal would resume delivery.
            raise InvalidError(f"the signal must be a str, not {type(name).__name__}")
        return await _open(self, {"signal": name, "token": token})

    async def release_generation(self, *, token: int | None = None) -> models.QueueControlled:
        """Releases the filling generation of a barrier queue now, whatever its conditions.

        `token` is the fencing token of the queue's guard, as in `signal` and `break_generation`.
        """
        return await _open(self, {"now": True, "token": token})

    async def open(
        self, *, signal: str | None = None, now: bool = False, token: int | None = None
    ) -> models.QueueControlled:
        """Combines `resume`, `signal` and `release_generation`, like the HTTP API."""
        return await _open(self, {"signal": signal, "now": now or None, "token": token})

    async def break_generation(
        self,
        reason: str | None = None,
        *,
        token: int | None = None,
        items: Literal["carry_over", "dead_letter", "drop"] | None = None,
    ) -> models.QueueControlled:
        """Ends the filling generation of a barrier queue without releasing it.

        `items` is what happens to the generation's items.
        """
        query = {"reason": reason, "token": token, "items": items}
        request = write("POST", f"{self._path}/break", query)
        return (await self._core.send(request)).decode(models.QueueControlled)

    async def delete(self) -> None:
        """Deletes the queue with all its messages."""
        (await self._core.send(write("DELETE", self._path))).decode(models.Deleted)


class Queue(Consumer, Resource[models.Queue]):
    """The blocking form of `AsyncQueue`."""

    _family, _model = "queues", models.Queue

    def __init__(self, core: Core, name: str) -> None:
        Resource.__init__(self, core, name)
        Consumer.__init__(self, core, Source(self._path, {"queue": name}))

    send = blocking(AsyncQueue.send)
    send_many = blocking(AsyncQueue.send_many)
    send_and_wait = blocking(AsyncQueue.send_and_wait)
    receive_broadcast = blocking(AsyncQueue.receive_broadcast)
    ack = blocking(AsyncQueue.ack)
    configure = blocking(AsyncQueue.configure)
    set_flow = blocking(AsyncQueue.set_flow)
    messages = blocking(AsyncQueue.messages)
    message = blocking(AsyncQueue.message)
    delete_message = blocking(AsyncQueue.delete_message)
    cancel = blocking(AsyncQueue.cancel)
    cancel_messages = blocking(AsyncQueue.cancel_messages)
    redrive = blocking(AsyncQueue.redrive)
    redrive_ids = blocking(AsyncQueue.redrive_ids)
    purge = blocking(AsyncQueue.purge)
    pause = blocking(AsyncQueue.pause)
    resume = blocking(AsyncQueue.resume)
    signal = blocking(AsyncQueue.signal)
    release_generation = blocking(AsyncQueue.release_generation)
    open = blocking(AsyncQueue.open)
    break_generation = blocking(AsyncQueue.break_generation)
    delete = blocking(AsyncQueue.delete)
