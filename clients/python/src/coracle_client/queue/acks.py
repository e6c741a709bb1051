"""Sends acknowledgements, one request at a time. It runs on the keep-alive thread.

A lone one is sent at once. Those that arrive while a request is in flight travel together.
"""

from __future__ import annotations

from collections import deque

from ..errors import ClosedError, CoracleError, ProblemError
from ..generated import codes
from ..generated.models import SettledMany
from ..runtime.engine import Engine
from ..runtime.signal import OnAny, Signal, wait_async
from ..transport.request import write
from .source import MAX_MESSAGES


def is_stale(error: CoracleError) -> bool:
    """Returns whether a rejection means that none of the request's receipts is valid."""
    if not isinstance(error, ProblemError):
        return False
    return error.code == codes.RECEIPT_STALE or error.status == 404


class _Batch:
    def __init__(self) -> None:
        self.receipts: dict[str, Signal] = {}
        """Each has the signal that ends its retries."""
        self.done = Signal()
        self.accepted: set[str] = set()
        self.error: Exception | None = ClosedError(effect="unknown")
        """The initial one stands until the request has a response."""


class Acks:
    def __init__(self, engine: Engine, path: str) -> None:
        self._engine, self._path = engine, f"{path}/ack"
        self._waiting: deque[_Batch] = deque()
        self.in_flight: Signal | None = None
        """Is set when the current request has ended."""

    async def send(self, receipt: str, expired: Signal) -> bool:
        """Returns whether the receipt was valid. Raises `ClosedError` once `expired` is set."""
        if not self._waiting or len(self._waiting[-1].receipts) == MAX_MESSAGES:
            self._waiting.append(_Batch())
        batch = self._waiting[-1]
        batch.receipts[receipt] = expired
        if self.in_flight is None:
            self.in_flight = batch.done
            self._engine.background.spawn(self._send_all)
        await wait_async((batch.done, expired))
        if batch.error:
            raise batch.error
        return receipt in batch.accepted

    async def _send_all(self) -> None:
        try:
            while self._waiting:
                batch = self._waiting.popleft()
                self.in_flight = batch.done
                try:
                    batch.accepted, batch.error = await self._send(batch), None
                except Exception as error:
                    batch.error = error
                batch.done.set()
        finally:
            self.in_flight = None

    async def _send(self, batch: _Batch) -> set[str]:
        receipts = [receipt for receipt, expired in batch.receipts.items() if not expired.is_set]
        if len(receipts) == 1:
            request = write("POST", self._path, {"receipt": receipts[0]})
        else:
            request = write("POST", self._path).with_json({"receipts": receipts})
        expiries, all_expired = list(batch.receipts.values()), Signal()

        def check() -> None:
            if all(it.is_set for it in expiries):
                all_expired.set()

        try:
            with OnAny(expiries, check):
                response = await self._engine.keepalive.persist(request, (all_expired,))
        except ProblemError as error:
            if is_stale(error):
                return set()
            raise
        return set(receipts) - {
            it.receipt for it in response.decode(SettledMany).items if not it.ok
        }
