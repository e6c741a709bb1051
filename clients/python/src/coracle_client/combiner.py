"""Combines concurrent sends to one queue or topic into batches, with one request in flight.

A batch is sent by one of its callers, so it needs no thread. If that caller is interrupted or
runs out of time, another continues the same request, whose body and idempotency key never change.
A call is repeated under a new key only if no attempt of its batch can have been applied.
"""

from __future__ import annotations

import asyncio
import copy
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, TypeVar, cast

from .clock import now
from .errors import ClosedError, CoracleError, Effect, UnreachableError
from .model import Model
from .runtime.signal import Signal, any_set, on_loop
from .runtime.threads import Mutex
from .transport.request import Request, write
from .transport.response import Response
from .transport.retry import Transport, is_transient
from .transport.socket_wire import BlockingWire
from .value import JSON

MAX_ITEMS = 100
MAX_BYTES = 256 << 10
MAX_HOLD = 1.0
"""After this many seconds, a call stops waiting for the request in flight, which may be stalled."""
_HANDOVER = 0.05
"""Deadlines that are this close count as one, so their calls get the same error."""

M = TypeVar("M", bound=Model)
Splitter = Callable[[Response, int], Sequence[M]]
"""Returns the result of each message, given a response and the number of messages sent."""


@dataclass(slots=True, eq=False)
class _Call:
    alone: Request
    item: str
    deadline: float
    patience: float
    leave_at: float
    """When its batch departs even without having the turn."""
    repeat_by: float
    """When it stops waiting for the earlier calls of a rejected batch, to have time for its own."""
    batch: _Batch
    woken: Signal = field(default_factory=Signal)
    result: Any = None
    error: CoracleError | None = None


@dataclass(slots=True, eq=False)
class _Batch:
    path: str
    has_turn: bool = False
    is_repeat: bool = False
    """Whether it holds one call of a rejected batch."""
    calls: dict[_Call, int] = field(default_factory=dict)
    """The calls that have not returned. From the departure on, each has its item's index."""
    size: int = 0
    count: int = 0
    """The number of items that have departed."""
    request: Request | None = None
    """Is set at the departure."""
    sender: _Call | None = None
    cancel_task: Callable[[], object] | None = None
    """Is set while the request continues without its sender, which was cancelled."""
    error: CoracleError | None = None
    """What ended the previous sender's attempts."""
    next: _Batch | None = None

    def accepts(self, item: str) -> bool:
        if self.request or self.is_repeat:
            return False
        return len(self.calls) < MAX_ITEMS and self.size + len(item) <= MAX_BYTES

    def depart(self) -> Request:
        self.calls = {call: index for index, call in enumerate(self.calls)}
        self.count = len(self.calls)
        if self.next and self.next.is_repeat:
            for call in self.next.calls:
                call.leave_at = min(now() + call.patience, call.repeat_by)
                call.woken.set()

        if self.count == 1:
            return next(iter(self.calls)).alone
        request = write("POST", self.path, {"batch": True})
        request.headers["Content-Type"] = JSON
        request.body = f'{{"items":[{",".join(it.item for it in self.calls)}]}}'.encode()
        return request


class Combiner:
    """The batches of one client. Any thread or task may use it."""

    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        self._mutex = Mutex()
        self._last: dict[str, _Batch] = {}
        """The end of the chain of batches for each path that has calls."""

    async def send(self, path: str, alone: Request, item: str | None, split: Splitter[M]) -> M:
        """Sends `item`, which is ASCII JSON, in a batch to `path`, and returns its result.

        It sends `alone` instead if there is no `item`, or no other call to share a request with.
        """
        transport = self._transport
        if item is None or transport.current_trace():
            return split(await transport.send(alone), 1)[0]

        call = self._join(path, alone, item)
        try:
            while call.result is None:
                if call.error:
                    raise call.error
                request = self._claim(call)
                if request is None:
                    await self._wait(call)
                elif call.batch.count == 1 or isinstance(transport.wire, BlockingWire):
                    await self._send(call, request, split)
                else:
                    await self._send_shielded(call, request, split)
            return cast(M, call.result)
        finally:
            self._leave(call)

    def _join(self, path: str, alone: Request, item: str) -> _Call:
        start = now()
        timeout = self._transport.timeout
        patience = min(MAX_HOLD, timeout / 4)

        with self._mutex:
            batch = last = self._last.get(path)
            if batch is None or not batch.accepts(item):
                batch = self._last[path] = _Batch(path, has_turn=last is None)
                if last:
                    last.next = batch
            call = _Call(
                alone,
                item,
                deadline=start + timeout,
                patience=patience,
                leave_at=start + patience,
                repeat_by=start + timeout / 4,
                batch=batch,
            )
            batch.calls[call] = 0
            batch.size += len(item) + 1
        return call

    def _claim(self, call: _Call) -> Request | None:
        """Returns the request if `call` is to send it now. Raises if the call has to end."""
        with self._mutex:
            batch = call.batch
            if call.woken.is_set:
                call.woken = Signal()
            if call.result is not None or call.error:
                call.woken.set()
                return None

            is_closed = any_set(self._transport.aborts)
            if is_closed or now() >= _end_of(call):
                # Leaving under the same lock keeps the call from departing after all.
                self._leave(call)
                raise self._give_up(batch, is_closed=is_closed)

            if batch.sender or not (batch.request or batch.has_turn or now() >= call.leave_at):
                return None
            batch.sender = call
            batch.request = batch.request or batch.depart()
            return batch.request

    def _give_up(self, batch: _Batch, *, is_closed: bool) -> CoracleError:
        effect: Effect = "unknown" if batch.request else "none"
        if is_closed:
            self._transport.has_reported_close = True
            return ClosedError(effect=effect)
        if batch.error and batch.error.effect == effect:
            return copy.copy(batch.error)
        return UnreachableError(f"no node responded before the timeout path={batch.path}", effect)

    async def _wait(self, call: _Call) -> None:
        until = _end_of(call) if call.batch.request else min(call.deadline, call.leave_at)
        await self._transport.wire.wait((call.woken, *self._transport.aborts), until - now())

    async def _send_shielded(self, call: _Call, request: Request, split: Splitter[M]) -> None:
        """Lets the request outlast `call`, because a batch cannot be split once it is cut off."""
        batch = call.batch
        task = asyncio.create_task(self._send(call, request, split))

        def hand_over(_: object) -> None:
            if not task.cancelled():
                task.exception()  # It was only meant for the cancelled call.
            with self._mutex:
                batch.sender = batch.cancel_task = None
                if batch.calls:
                    self._advance(batch)

        try:
            await asyncio.wait([task])
        except asyncio.CancelledError:
            batch.cancel_task = on_loop(task.get_loop(), task.cancel)
            task.add_done_callback(hand_over)
            raise
        task.result()

    async def _send(self, call: _Call, request: Request, split: Splitter[M]) -> None:
        batch = call.batch
        is_continued = request.may_have_applied
        try:
            response = await self._transport.send(request, timeout=call.deadline - now())
            results = split(response, batch.count)
        except CoracleError as error:
            if is_continued:
                error.effect = "unknown"
            if batch.count == 1 or self._fail(call, request, error):
                raise
            return
        except BaseException:
            request.may_have_applied = True
            raise

        with self._mutex:
            for member, index in batch.calls.items():
                member.result = results[index]
                member.woken.set()

    def _fail(self, sender: _Call, request: Request, error: CoracleError) -> bool:
        """Decides what becomes of the calls of a failed batch. Returns whether the sender fails."""
        is_outage = is_transient(error)
        # A later rejection does not keep an attempt that is still in transit from being applied.
        may_repeat = error.effect == "none" and not request.may_have_applied

        with self._mutex:
            batch = sender.batch
            batch.error = copy.copy(error)
            for call in batch.calls:
                is_late = call is sender or call.deadline <= sender.deadline + _HANDOVER
                if is_late if is_outage else not may_repeat:
                    call.error = copy.copy(error)
                    call.woken.set()
            if may_repeat:
                self._repeat_alone(batch, [it for it in batch.calls if not it.error])
        return sender.error is not None

    def _repeat_alone(self, rejected: _Batch, calls: Sequence[_Call]) -> None:
        """Inserts a batch for each call, in their order, before the batches that wait."""
        previous = rejected
        for call in calls:
            single = _Batch(rejected.path, is_repeat=True, calls={call: 0}, next=previous.next)
            if rejected.error and is_transient(rejected.error):
                single.error = rejected.error
            previous.next = single
            previous = single
            del rejected.calls[call]
            call.batch = single
            call.leave_at = call.repeat_by
            call.woken.set()

        if self._last.get(rejected.path) is rejected:
            self._last[rejected.path] = previous
        self._advance(rejected)

    def _leave(self, call: _Call) -> None:
        with self._mutex:
            batch = call.batch
            if batch.calls.pop(call, None) is None:
                return
            batch.size -= len(call.item) + 1
            if batch.sender is call and not batch.cancel_task:
                batch.sender = None
            if batch.cancel_task and not batch.calls:
                batch.cancel_task()
            if batch.request or batch.has_turn:
                self._advance(batch)

    def _advance(self, batch: _Batch) -> None:
        """Wakes a caller to send the batch, or passes the turn on once all its calls have returned.

        Callers that send again at once therefore meet in the next batch.
        """
        while not batch.calls:
            if batch.next is None:
                if self._last.get(batch.path) is batch:
                    del self._last[batch.path]
                return
            batch = batch.next
            if batch.request:  # It has stopped waiting, and passes the turn on by itself.
                return
            batch.has_turn = True

        if batch.sender is None:
            next(iter(batch.calls)).woken.set()


def _end_of(call: _Call) -> float:
    """A sender whose deadline is no later is about to report the cause, which is worth a moment."""
    sender = call.batch.sender
    return call.deadline + (_HANDOVER if sender and sender.deadline <= call.deadline else 0.0)
