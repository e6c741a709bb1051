"""Sends a renewal to the next node as well while the first one has not responded.

A silent node cannot be distinguished from a slow one. Waiting for it would use up the TTL, but
aborting it early would never succeed on a cluster that is slow everywhere, and hedging early would
add to that cluster's load.
"""

import asyncio
from collections.abc import Callable, Sequence

from ..clock import now
from ..errors import CoracleError
from ..runtime.signal import Signal, any_set
from .endpoints import Route
from .request import Request
from .response import Response
from .retry import Transport, is_transient

_USUAL_DELAY = 1.0
_LONGEST_WAIT = 15.0
_CHECK_INTERVAL = 0.05
"""How often to check whether a hedge is due, because what waits for the renewal can change."""


class Hedger:
    """Sends one kind of renewal, one at a time, and learns how long it takes."""

    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        self.response_time = 0.0
        """How many seconds the last successful attempt took."""

    async def send(
        self,
        request: Request,
        ttl: float,
        limit: float,
        validity: Callable[[], float],
        aborts: Sequence[Signal],
    ) -> Response:
        """Renews something that lasts for `ttl`. Fails when all attempts have, or at `limit`.

        `validity` returns the least validity that anything which waits for the renewal has left.
        """
        routes = self._transport.routes
        end = now() + min(limit, _LONGEST_WAIT)
        used: list[Route] = []
        running: dict[asyncio.Task[Response], Route] = {}
        started = 0.0

        def is_hedge_due() -> bool:
            return now() - started >= self._delay(ttl, len(running), validity())

        try:
            while True:
                may_hedge = now() < end and not any_set(aborts)
                if not running or (may_hedge and is_hedge_due()):
                    started = now()
                    used.append(route := routes.for_hedge(used))
                    attempt = self._transport.attempt(route, request, end - started, aborts)
                    running[asyncio.create_task(attempt)] = route

                pause = _CHECK_INTERVAL if may_hedge else None
                done, _ = await asyncio.wait(
                    running, timeout=pause, return_when=asyncio.FIRST_COMPLETED
                )
                for task in sorted(done, key=lambda it: it.exception() is not None):
                    route = running.pop(task)
                    try:
                        response = task.result()
                    except CoracleError as error:
                        if running and is_transient(error):
                            continue
                        raise
                    self.response_time = now() - response.sent
                    if route is not used[0]:
                        routes.prefer(route)
                    return response
        finally:
            for task in running:
                task.cancel()
            await asyncio.gather(*running, return_exceptions=True)

    def _delay(self, ttl: float, open_attempts: int, validity: float) -> float:
        usual = min(_USUAL_DELAY, ttl / 12)
        delay = max(usual, 2 * self.response_time)
        if not self._transport.routes.balancer.needs_proof:
            delay *= 2.0 ** (open_attempts - 1)
        return max(usual, min(delay, validity)) if validity > 0 else delay
