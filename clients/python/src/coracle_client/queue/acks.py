"""Sends acknowledgements in batches. It runs on the keep-alive thread.

A lone one is sent at once. Those that arrive while a request is in flight travel together, when it
ends or they fill another. A busy worker holds them back instead, and takes them along in its next
receive. Messages that are requeued without a failure are batched in the same way.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from functools import partial

from ..errors import ClosedError, CoracleError, ProblemError
from ..generated import codes
from ..generated.models import Settled, SettledMany
from ..runtime.engine import Engine
from ..runtime.signal import OnAny, Signal, on_loop, wait_async
from ..transport.request import write
from .source import MAX_MESSAGES

_MAX_SHUTDOWN_HOLD = 0.1
"""How many seconds a request delays the next batch during a shutdown, whose time is limited."""

Outcome = bool | Exception
"""Whether the receipt was valid, or why that is not known."""


def is_stale(error: CoracleError) -> bool:
    """Returns whether a rejection means that none of the request's receipts is valid."""
    if not isinstance(error, ProblemError):
        return False
    return error.code == codes.RECEIPT_STALE or error.status == 404


@dataclass(slots=True)
class Ack:
    receipt: str
    expired: Signal
    """Ends its retries."""
    report: Callable[[Outcome], object]
    is_awaited: bool = False
    """Whether a handler may be waiting for it. That handler is not free, so no receive takes it."""
    may_have_applied: bool = False
    """Whether a failed receive may have acknowledged it, which makes the receipt stale."""


class CarriedAcks:
    """The acknowledgements that travel in one receive, until they have a result."""

    def __init__(self, acks: Iterable[Ack]) -> None:
        self.open = {it.receipt: it for it in acks}

    def note_unknown_effect(self) -> None:
        for ack in self.open.values():
            ack.may_have_applied = True

    def report(self, results: Iterable[Settled]) -> None:
        for result in results:
            if ack := self.open.pop(result.receipt, None):
                ack.report(result.ok)


class Acks:
    def __init__(self, engine: Engine, target: str, stops: Sequence[Signal]) -> None:
        """`target` is the path and query that settle the receipts. `stops` begin a shutdown."""
        self._engine = engine
        self._target = target
        self._purpose = f"a request to {target}"
        self._stops = stops
        self._waiting: deque[Ack] = deque()
        self._awaited = 0
        self._is_held = False
        self.in_flight: Signal | None = None
        """Is set when the next batch may follow the current request."""

    @property
    def are_held(self) -> bool:
        """Whether acks are waiting for a receive to take them."""
        return self._is_held and bool(self._waiting) and not self._awaited

    def add(self, ack: Ack) -> None:
        self._waiting.append(ack)
        self._awaited += ack.is_awaited
        if self.in_flight and len(self._waiting) >= MAX_MESSAGES and not self.are_held:
            self._engine.background.spawn(
                partial(self._send_batch, self._next_batch()), self._purpose
            )
        self._start()

    async def send(self, receipt: str, expired: Signal) -> bool:
        """Returns whether the receipt was valid. Raises `ClosedError` once `expired` is set."""
        done = Signal()
        outcomes: list[Outcome] = []

        def report(outcome: Outcome) -> None:
            outcomes.append(outcome)
            done.set()

        self.add(Ack(receipt, expired, report, is_awaited=True))
        await wait_async((done, expired))

        outcome = outcomes[0] if outcomes else ClosedError(effect="unknown")
        if isinstance(outcome, Exception):
            raise outcome
        return outcome

    def hold(self) -> None:
        """Starts no more requests. The caller must soon `take` the acks or `release` them."""
        self._is_held = True

    def release(self) -> None:
        self._is_held = False
        self._start()

    def take(self) -> CarriedAcks:
        return CarriedAcks(self._next_batch())

    def resend(self, carried: CarriedAcks) -> None:
        """Sends the acks for which their receive has returned no result."""
        if carried.open:
            self._waiting.extendleft(reversed(carried.open.values()))
            self.release()

    def _next_batch(self) -> list[Ack]:
        batch = [self._waiting.popleft() for _ in range(min(len(self._waiting), MAX_MESSAGES))]
        self._awaited -= sum(it.is_awaited for it in batch)
        return batch

    def _start(self) -> None:
        if self.in_flight is None and self._waiting and not self.are_held:
            self.in_flight = Signal()
            self._engine.background.spawn(
                partial(self._send_in_turn, self.in_flight), self._purpose
            )

    async def _send_in_turn(self, turn: Signal) -> None:
        loop = asyncio.get_running_loop()
        limit_turn = partial(loop.call_later, _MAX_SHUTDOWN_HOLD, self._end_turn, turn)
        try:
            with OnAny(self._stops, on_loop(loop, limit_turn)):
                await self._send_batch(self._next_batch())
        finally:
            self._end_turn(turn)

    def _end_turn(self, turn: Signal) -> None:
        if self.in_flight is turn:
            self.in_flight = None
            self._start()
            turn.set()

    async def _send_batch(self, acks: list[Ack]) -> None:
        live = []
        for ack in acks:
            if ack.expired.is_set:
                ack.report(ClosedError(effect="unknown"))
            else:
                live.append(ack)

        try:
            stale = await self._find_stale(live) if live else set()
        except Exception as error:
            for ack in live:
                ack.report(error)
        else:
            for ack in live:
                ack.report(ack.may_have_applied or ack.receipt not in stale)

    async def _find_stale(self, acks: list[Ack]) -> set[str]:
        """Settles the receipts, and returns those that were no longer valid."""
        receipts = [it.receipt for it in acks]
        if len(receipts) == 1:
            request = write("POST", self._target, {"receipt": receipts[0]})
        else:
            request = write("POST", self._target).with_json({"receipts": receipts})
        request.stops = self._stops
        expiries = [it.expired for it in acks]
        all_expired = Signal()

        def check() -> None:
            if all(it.is_set for it in expiries):
                all_expired.set()

        try:
            with OnAny(expiries, check):
                response = await self._engine.keepalive.persist(request, (all_expired,))
        except ProblemError as error:
            if is_stale(error):
                return set(receipts)
            raise
        return {it.receipt for it in response.decode(SettledMany).items if not it.ok}
