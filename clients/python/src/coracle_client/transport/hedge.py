"""Sends a renewal to the next node as well while the first one has not responded.

A silent node cannot be distinguished from a slow one. Waiting for it would use up the TTL, but
aborting it early would never succeed on a cluster that is slow everywhere.
"""

import asyncio
from collections.abc import Sequence

from ..clock import now
from ..errors import CoracleError, UnreachableError
from ..runtime.signal import Signal, any_set, wait_async
from .endpoints import Route
from .request import Request
from .response import Response
from .retry import Transport, is_transient
from .wire import ATTEMPT_TIMEOUT

_MAX_ATTEMPTS = 4


def hedge_delay(ttl: float) -> float:
    return max(ttl / 12, 0.25)


async def send_hedged(
    transport: Transport,
    request: Request,
    ttl: float,
    limit: float,
    aborts: Sequence[Signal],
    *,
    is_retry: bool = False,
) -> Response:
    """Renews something that lasts for `ttl`. Fails when all attempts have, or at `limit`."""
    left = min(ttl, limit)
    end = now() + limit
    deadline = now() + left
    async with (
        # A late renewal does without this slot, because a claim matters more than a socket.
        transport.usual_renewals.turn(left / 12, aborts, deadline=deadline),
        # Slow responses to others must not use up a short TTL, so only a retry waits to the end.
        transport.peak_renewals[int(ttl).bit_length()].turn(
            end - now() if is_retry else left / 3, aborts, deadline=deadline
        ) as has_slot,
    ):
        if is_retry and not (has_slot or any_set(aborts)):
            raise UnreachableError("a renewal was not sent, because earlier ones have no response")
        return await _send(transport, request, ttl, min(end - now(), ttl), aborts)


async def _send(
    transport: Transport, request: Request, ttl: float, limit: float, aborts: Sequence[Signal]
) -> Response:
    loop, routes, delay = asyncio.get_running_loop(), transport.routes, hedge_delay(ttl)
    end = now() + min(limit, ATTEMPT_TIMEOUT)
    first: asyncio.Future[Response] = loop.create_future()
    attempts: list[asyncio.Task[None]] = []
    route, running = routes.current, 0
    settled = Signal()
    ends = (settled, *aborts)

    async def attempt(via: Route, timeout: float) -> None:
        nonlocal running
        try:
            response = await transport.attempt(via, request, timeout, aborts)
        except Exception as error:
            running -= 1
            may_pass = running and isinstance(error, CoracleError) and is_transient(error)
            if not (may_pass or first.done()):
                first.set_exception(error)
                settled.set()
        else:
            routes.last_renewal = now()
            if not first.done():
                first.set_result(response)
                settled.set()

    def start() -> None:
        nonlocal route, running
        route, running = routes.current, running + 1
        attempts.append(loop.create_task(attempt(route, end - now())))

    def may_hedge() -> bool:
        return len(attempts) < _MAX_ATTEMPTS and now() < end and not any_set(ends)

    async def until_late() -> None:
        await wait_async(ends, delay)
        # A response may be waiting unread, and more connections would starve this thread further.
        if may_hedge() and (own_delay := transport.own_delay()) > delay / 4:
            await wait_async(ends, min(4 * own_delay, 1.5 * delay))
        if may_hedge() and now() - routes.last_renewal >= delay:
            routes.fail_over(route)

    start()
    try:
        await until_late()
        if not may_hedge():
            return await first

        hedges = transport.hedges[int(ttl).bit_length()]
        async with hedges.turn(end - now(), ends, deadline=end) as has_slot:
            while has_slot and may_hedge():
                start()
                await until_late()
            return await first
    finally:
        first.cancel()
        if unfinished := [task for task in attempts if task.cancel()]:
            await asyncio.wait(unfinished)
