"""Renews all sessions and registrations that are due with one request, on the keep-alive thread.

Only one request is in flight, so a slow cluster gets fewer and larger ones instead of more.
"""

import contextlib
import heapq
import math
from collections.abc import Iterator, Mapping
from typing import Any, Protocol

from .clock import now
from .errors import CoracleError, ProblemError
from .runtime.background import Background
from .runtime.signal import Signal, wait_async
from .transport.hedge import Hedger
from .transport.request import renewal
from .transport.response import Response
from .transport.retry import Backoff, Transport, is_transient

MAX_RENEWALS = 500
"""The most that the server accepts in one request."""
_FEW_RENEWALS = 100
"""The most after a rejection, which may come from a proxy's limit for bodies."""
_SMALL_PERIOD = 600.0


class Renewable(Protocol):
    kind: str
    """The list that has it in the request and in the response."""
    ttl: float
    valid_until: float

    def renewal(self) -> Mapping[str, object]:
        """Returns its item of the request."""

    def on_renewed(self, body: Any, sent: float) -> None:
        """Takes a successful result. Raises `ProtocolError` if that is invalid."""

    def on_failed(self, error: CoracleError) -> None:
        """Takes the error of its renewal, or of the whole request."""


class Renewer:
    def __init__(self, transport: Transport, background: Background) -> None:
        self._routes = transport.routes
        self._hedger = Hedger(transport)
        self._background = background
        self._due: dict[Renewable, float] = {}
        """When to renew each item. It is infinite for those in the current request."""
        self._is_running = False
        self._wake_at = math.inf
        self._woken = Signal()
        self._emptied = Signal()
        self._backoff = Backoff()
        self._small_until = -math.inf

    @contextlib.contextmanager
    def keeping(self, item: Renewable) -> Iterator[None]:
        """Renews an item for the duration of a `with` block, whatever the results are."""
        self._due[item] = math.inf
        self.renew_by(item, item.valid_until - 2 * item.ttl / 3)
        if not self._is_running:
            self._is_running = True
            self._background.spawn(self._run)

        try:
            yield
        finally:
            del self._due[item]
            if not self._due:
                self._emptied.set()

    def renew_by(self, item: Renewable, due: float) -> None:
        """Brings an item's next renewal forward. A request that has already left does not count."""
        if item in self._due:
            self._due[item] = min(self._due[item], due)
            if due < self._wake_at:
                self._woken.set()

    async def _run(self) -> None:
        try:
            while self._due:
                self._woken = Signal()
                self._emptied = Signal()
                self._wake_at = min(self._due.values())
                if now() < self._wake_at:
                    await wait_async((self._woken, self._emptied), self._wake_at - now())
                else:
                    await self._renew(self._take_batch())
        finally:
            self._is_running = False

    def _take_batch(self) -> list[Renewable]:
        """Includes the items that are nearly due, so that they share their later requests too."""
        time = now()
        ready = (it for it, due in self._due.items() if due <= time + it.ttl / 12)
        limit = _FEW_RENEWALS if time < self._small_until else MAX_RENEWALS
        batch = heapq.nsmallest(limit, ready, key=lambda it: it.valid_until)
        self._due.update(dict.fromkeys(batch, math.inf))
        return batch

    async def _renew(self, batch: list[Renewable]) -> None:
        lists: dict[str, list[Renewable]] = {}
        for item in batch:
            lists.setdefault(item.kind, []).append(item)
        body = {kind: [it.renewal() for it in items] for kind, items in lists.items()}
        request = renewal("/v1/renewals").with_json(body)

        # Items that are not due yet wait for this request too.
        shortest = min(it.ttl for it in self._due)
        longest = max(it.ttl for it in batch)
        try:
            response = await self._hedger.send(
                request, shortest, longest, self._least_validity, (self._emptied,)
            )
            self._routes.response_time = self._hedger.response_time
            failures = self._apply(_results(response, lists), response.sent)
        except CoracleError as error:
            failures = dict.fromkeys(batch, error)
            if not is_transient(error):
                self._small_until = now() + _SMALL_PERIOD

        if not failures:
            self._backoff = Backoff()
            return
        pause = self._backoff.next(next(iter(failures.values())))
        for item, failure in failures.items():
            if item in self._due:
                self.renew_by(item, now() + min(pause, item.ttl / 12))
                item.on_failed(failure)

    def _least_validity(self) -> float:
        time = now()
        return min((it.valid_until for it in self._due if it.valid_until > time), default=0) - time

    def _apply(self, results: dict[Renewable, Any], sent: float) -> dict[Renewable, CoracleError]:
        """Passes on the successful results, and returns the errors."""
        failures: dict[Renewable, CoracleError] = {}
        for item, result in results.items():
            if isinstance(result, CoracleError):
                failures[item] = result
            elif item in self._due:
                try:
                    item.on_renewed(result, sent)
                    self.renew_by(item, sent + item.ttl / 3)
                except CoracleError as error:
                    failures[item] = error
        return failures


def _results(response: Response, lists: dict[str, list[Renewable]]) -> dict[Renewable, Any]:
    """Returns each item's body, or its error."""
    document = response.json()
    try:
        return {
            item: result["body"] if result["status"] < 300 else ProblemError(result["body"])
            for kind, items in lists.items()
            for item, result in zip(items, document[kind], strict=True)
        }
    except KeyError, TypeError, ValueError:
        raise response.unexpected() from None
