"""Transactions: conditions, and operations that are applied together or not at all."""

from collections.abc import Mapping
from datetime import datetime
from typing import Literal, Self

from .duration import Duration, milliseconds
from .errors import InvalidError
from .expiry import expiry_fields
from .fence import Fencing, FencingToken, HasFence, fenced
from .generated import models
from .kv import Key, key_field
from .queue.job import BaseJob
from .runtime.blocking import blocking
from .runtime.engine import Core
from .session import BaseSession, session_id
from .transport.request import write
from .value import ValueLike, as_value

Comparison = Literal["equal", "not_equal", "less", "greater"]


class TxnResult(models.TxnResult):
    """The result of a transaction. It is true only if all conditions held."""

    def __bool__(self) -> bool:
        return self.succeeded


class BaseTxn:
    def __init__(self, core: Core) -> None:
        self._core = core
        self._body: dict[str, list[dict[str, object]]] = {"if": [], "then": [], "else": []}
        self._branch = "then"
        self._acked: list[tuple[str, BaseJob]] = []

    def when_value(self, key: Key, value: ValueLike, is_: Comparison = "equal") -> Self:
        """Compares the key's bytes."""
        return self._when({**key_field(key), "value": as_value(value), "is": is_})

    def when_exists(self, key: Key, exists: bool = True) -> Self:
        return self._when({**key_field(key), "exists": exists})

    def when_revision(self, key: Key, mod_revision: int, is_: Comparison = "equal") -> Self:
        return self._when({**key_field(key), "mod_revision": mod_revision, "is": is_})

    def when_version(self, key: Key, version: int, is_: Comparison = "equal") -> Self:
        return self._when({**key_field(key), "version": version, "is": is_})

    def when_counter(self, name: str, value: int, is_: Comparison = "equal") -> Self:
        return self._when({"counter": name, "value": value, "is": is_})

    def when_held(self, claim: HasFence) -> Self:
        """Requires that a lock, permit or leadership is still held."""
        fence = getattr(claim, "fence", None)
        if not isinstance(fence, FencingToken):
            raise InvalidError(f"when_held takes a held claim or a FencingToken, not {claim!r}")
        for name in fence.names:
            self._when({"held": f"{fence.family}/{name}", "token": fence.token})
        return self

    def when_alive(self, session: BaseSession) -> Self:
        if not isinstance(session, BaseSession):
            raise InvalidError(f"when_alive takes a session, not {type(session).__name__}")
        return self._when({"session": session.id})

    def otherwise(self) -> Self:
        """Makes the following operations run only if a condition is false."""
        self._branch = "else"
        return self

    def get(self, key: Key) -> Self:
        return self._add("get", key_field(key))

    def put(
        self,
        key: Key,
        value: ValueLike,
        *,
        session: BaseSession | None = None,
        keep_session: bool = False,
        expires_in: Duration | None = None,
        expires_at: datetime | None = None,
        keep_expiry: bool = False,
    ) -> Self:
        """Writes a key. See `kv.put()` for the options."""
        fields = expiry_fields(expires_in, expires_at)
        fields.update(session=session_id(session), keep_session=keep_session or keep_expiry or None)
        return self._add("put", {**key_field(key), "value": as_value(value), **fields})

    def delete(self, key: Key) -> Self:
        return self._add("delete", key_field(key))

    def delete_prefix(self, prefix: Key) -> Self:
        return self._add("delete", key_field(prefix, "prefix"))

    def add(
        self, counter: str, delta: int = 1, *, min: int | None = None, max: int | None = None
    ) -> Self:
        if not isinstance(delta, int) or isinstance(delta, bool):  # `None` would add 1.
            raise InvalidError(f"a counter takes an int, not {delta!r}")
        return self._add("add", {"counter": counter, "delta": delta, "min": min, "max": max})

    def send(
        self,
        queue: str,
        value: ValueLike,
        *,
        headers: Mapping[str, str] | None = None,
        group: str | None = None,
        priority: int | None = None,
        delay: Duration | None = None,
        ttl: Duration | None = None,
        dedup_id: str | None = None,
    ) -> Self:
        fields = {"queue": queue, "value": as_value(value), "headers": headers, "group": group}
        times = {"delay": milliseconds(delay, "delay"), "ttl": milliseconds(ttl, "ttl")}
        return self._add("send", {**fields, **times, "priority": priority, "dedup_id": dedup_id})

    def publish(
        self,
        topic: str,
        value: ValueLike,
        *,
        headers: Mapping[str, str] | None = None,
        key: str | None = None,
        ttl: Duration | None = None,
    ) -> Self:
        fields = {"topic": topic, "value": as_value(value), "headers": headers}
        return self._add("publish", {**fields, "message_key": key, "ttl": milliseconds(ttl, "ttl")})

    def ack(self, job: BaseJob) -> Self:
        """Acknowledges a delivery. If it is stale, the transaction fails and changes nothing."""
        if not isinstance(job, BaseJob):
            raise InvalidError(f"ack takes a job, not {type(job).__name__}")
        delivery = job._delivery
        self._acked.append((self._branch, job))
        return self._add("ack", {**delivery.inbox.source.identity, "receipt": delivery.receipt})

    def _when(self, condition: dict[str, object]) -> Self:
        self._body["if"].append(condition)
        return self

    def _add(self, op: str, fields: Mapping[str, object]) -> Self:
        self._body[self._branch].append({"op": op, **fields})
        return self


class AsyncTxn(BaseTxn):
    """A builder. Add conditions with `when_…`, then operations, and finish with `commit()`."""

    async def commit(
        self, *, fence: Fencing | None = None, comment: str | None = None
    ) -> TxnResult:
        """Runs the transaction. A false condition is not an error, but makes the result false."""
        request = fenced(
            write("POST", "/v1/txn", {"comment": comment}).with_json(self._body), fence
        )
        # A renewal that overtakes the response must not take the stale receipt for a loss.
        acked = [(branch, job._delivery) for branch, job in self._acked]
        for _, delivery in acked:
            delivery.is_settling = True
        try:
            result = (await self._core.send(request)).decode(TxnResult)
            for branch, delivery in acked:
                if (branch == "then") == result.succeeded:
                    delivery.finish("released")
            return result
        finally:
            for _, delivery in acked:
                delivery.is_settling = False


class Txn(BaseTxn):
    """The blocking form of `AsyncTxn`."""

    commit = blocking(AsyncTxn.commit)
