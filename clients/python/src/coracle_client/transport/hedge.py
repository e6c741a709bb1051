"""Sends a renewal to the next node as well while the first one has not responded.

A silent node cannot be distinguished from a slow one. Waiting for it would use up the TTL, but
aborting it early would never succeed on a cluster that is slow everywhere.
"""

import asyncio
from collections.abc import Sequence
from contextlib import nullcontext

from ..clock import now
from ..errors import CoracleError, UnreachableError
from ..runtime.signal import Signal, any_set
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
    end, deadline = now() + limit, now() + min(ttl, limit)
    async with (
        # A late renewal does without this slot, because a claim matters more than a socket.
        transport.usual_renewals.turn(min(ttl / 12, limit / 2), aborts, deadline=deadline),
        transport.retries.turn(end - now(), aborts, deadline=deadline)
        if is_retry
        else nullcontext(True) as may_send,
    ):
        if not (may_send or any_set(aborts)):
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
    timer: asyncio.TimerHandle | None = None

    async def attempt(via: Route, timeout: float) -> None:
        nonlocal running
        try:
            response = await transport.attempt(via, request, timeout, aborts)
        except Exception as error:
            running -= 1
            may_pass = running and isinstance(error, CoracleError) and is_transient(error)
            if not (may_pass or first.done()):
                first.set_exception(error)
        else:
            routes.last_renewal = now()
            if not first.done():
                first.set_result(response)

    def start() -> None:
        nonlocal route, running, timer
        route, running = routes.current, running + 1
        attempts.append(loop.create_task(attempt(route, end - now())))
        timer = loop.call_later(delay, hedge_unless_starved)

    def hedge_unless_starved() -> None:
        nonlocal timer
        # A response may be waiting unread, and more connections would starve this thread further.
        if (own_delay := transport.own_delay()) > delay / 4:
            timer = loop.call_later(min(4 * own_delay, 1.5 * delay), hedge)
        else:
            hedge()

    def hedge(*, may_postpone: bool = True) -> None:
        nonlocal timer
        if len(attempts) == _MAX_ATTEMPTS or now() >= end or first.done() or any_set(aborts):
            return
        if now() - routes.last_renewal >= delay:
            routes.fail_over(route)
        elif may_postpone and route is routes.current:
            # The node is responding to other renewals, so it or this process is only busy.
            # More requests and new connections would make that worse.
            timer = loop.call_later(delay, lambda: hedge(may_postpone=False))
            return
        start()

    start()
    try:
        return await first
    finally:
        if timer:
            timer.cancel()
        if unfinished := [task for task in attempts if task.cancel()]:
            await asyncio.wait(unfinished)
