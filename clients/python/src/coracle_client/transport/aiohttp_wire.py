"""The asyncio client's wire. This is the only module that needs aiohttp."""

import asyncio
import functools
import io
import math
import socket
from collections.abc import Awaitable, Sequence
from typing import Any

import aiohttp
from aiohttp.abc import AbstractResolver, ResolveResult
from yarl import URL

from ..clock import now
from ..errors import InvalidError
from ..runtime.signal import OnAny, Signal, on_loop, wait_async
from .endpoints import Route
from .response import Response
from .wire import Attempt, Reminder, failure

_FAILURES = (aiohttp.ClientError, aiohttp.http.HttpProcessingError, OSError)
_LARGE_BODY = 1 << 20
"""aiohttp warns about larger bodies unless it can send them in parts."""
_NOT_CONNECTED = (aiohttp.ClientConnectorError, aiohttp.ConnectionTimeoutError)


async def _within[T](
    work: Awaitable[T],
    scope: asyncio.Timeout,
    aborts: Sequence[Signal],
    reminders: Sequence[Reminder],
) -> T:
    """Awaits `work`, and raises `TimeoutError` at the timeout or when a signal is set."""
    is_running, loop = True, asyncio.get_running_loop()

    def expire() -> None:
        if is_running and not scope.expired():
            scope.reschedule(0)

    async with scope:
        timers = [loop.call_later(it.due - now(), it.callback) for it in reminders]
        try:
            with OnAny(aborts, on_loop(loop, expire)):
                return await work
        finally:
            is_running = False
            for timer in timers:
                timer.cancel()


async def _read_body(
    reply: aiohttp.ClientResponse, attempt: Attempt, scope: asyncio.Timeout
) -> bytes:
    parts = []
    received = 0
    try:
        while part := await reply.content.readany():
            parts.append(part)
            left = attempt.extension(received, len(part))
            # An abort has moved the timeout to 0, where it must stay.
            if left > 0 and (end := scope.when()) and not scope.expired():
                scope.reschedule(max(end, asyncio.get_running_loop().time() + left))
            received += len(part)
    except BaseException:
        reply.close()
        raise
    return b"".join(parts)


@functools.lru_cache(maxsize=16)
def _connect_timeout(milliseconds: int) -> aiohttp.ClientTimeout:
    # A failed connection has no effect, so it must be reported before the overall timeout.
    return aiohttp.ClientTimeout(connect=0.9 * milliseconds / 1000, ceil_threshold=math.inf)


async def _send_once(
    request: aiohttp.ClientRequest, handler: aiohttp.ClientHandlerType
) -> aiohttp.ClientResponse:
    """Stops aiohttp from silently repeating a request, which would hide an unknown effect."""
    try:
        return await handler(request)
    except _NOT_CONNECTED:
        raise
    except aiohttp.ServerDisconnectedError:
        raise aiohttp.ClientConnectionResetError("the connection was closed") from None
    except aiohttp.ClientOSError as error:
        raise aiohttp.ClientConnectionResetError(str(error)) from error


class _Resolver(AbstractResolver):
    """Makes connections begin with the route's address."""

    def __init__(self, route: Route) -> None:
        self._route = route

    async def resolve(
        self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_INET
    ) -> list[ResolveResult]:
        lookup = self._route.lookup()
        await wait_async((lookup.done,))
        return [
            ResolveResult(hostname=host, host=address[0], port=port, family=kind, proto=0, flags=0)
            for kind, address in lookup.addresses(self._route.address)
        ]

    async def close(self) -> None:
        """A lookup ends by itself."""


class _Connector(aiohttp.TCPConnector):
    def __init__(self, route: Route) -> None:
        super().__init__(limit=0, use_dns_cache=False, resolver=_Resolver(route))
        self._route = route

    async def connect(self, *args: Any, **kwargs: Any) -> aiohttp.connector.Connection:
        connection = await super().connect(*args, **kwargs)
        if connection.transport:
            self._route.note_connected(connection.transport.get_extra_info("peername"))
        return connection


class _Pool:
    """The connections of one route."""

    def __init__(self, route: Route) -> None:
        self.users = 0
        self.session = aiohttp.ClientSession(
            connector=_Connector(route),
            cookie_jar=aiohttp.DummyCookieJar(),
            skip_auto_headers=("Accept-Encoding", "Content-Type"),
            middlewares=(_send_once,),
        )


class _Body:
    def __init__(self, route: Route, pool: _Pool, reply: aiohttp.ClientResponse) -> None:
        self._route, self._pool, self._reply = route, pool, reply
        pool.users += 1

    async def read(
        self, timeout: float, aborts: Sequence[Signal], reminders: Sequence[Reminder] = ()
    ) -> bytes:
        try:
            scope = asyncio.timeout(timeout)
            return await _within(self._reply.content.readany(), scope, aborts, reminders)
        except _FAILURES as error:
            failed = failure(self._route, error, may_have_sent=True)
        raise failed

    def close(self) -> None:
        self._pool.users -= 1
        self._reply.close()


class AiohttpWire:
    def __init__(self) -> None:
        self._pools: dict[Route, _Pool] = {}
        self._loop: asyncio.AbstractEventLoop | None = None

    async def exchange(self, attempt: Attempt) -> Response:
        loop = asyncio.get_running_loop()
        if self._loop not in (None, loop):
            raise InvalidError("an AsyncCoracle works on one event loop; create one for each loop")
        self._loop = loop
        pool = self._pools.get(attempt.route)
        if pool is None:
            pool = self._pools[attempt.route] = _Pool(attempt.route)
        pool.users += 1
        try:
            if len(self._pools) > 1:
                await self._close_failed_pools()
            scope = asyncio.timeout(attempt.timeout)
            request = self._request(pool, attempt, scope)
            return await _within(request, scope, attempt.aborts, attempt.reminders)
        except _FAILURES as error:
            may_have_sent = not isinstance(error, _NOT_CONNECTED)
            failed = failure(attempt.route, error, may_have_sent=may_have_sent)
        finally:
            pool.users -= 1
        # Raised here so that it does not refer to aiohttp's error, whose repr shows the token.
        raise failed

    async def wait(self, signals: Sequence[Signal], timeout: float) -> None:
        await wait_async(signals, timeout)

    async def close(self) -> None:
        while self._pools:
            await self._pools.popitem()[1].session.close()

    async def _request(self, pool: _Pool, attempt: Attempt, scope: asyncio.Timeout) -> Response:
        route, endpoint = attempt.route, attempt.route.endpoint
        scheme, body = "https" if endpoint.is_tls else "http", attempt.body
        reply = await pool.session.request(
            attempt.method,
            URL(f"{scheme}://{endpoint.authority}{attempt.target}", encoded=True),
            headers=attempt.headers,
            data=io.BytesIO(body) if body and len(body) > _LARGE_BODY else body,
            allow_redirects=False,
            ssl=route.tls.get() if endpoint.is_tls else True,
            timeout=_connect_timeout(math.ceil(1000 * attempt.connect_timeout)),
        )
        if attempt.is_stream and reply.status == 200:
            return Response(200, reply.headers, stream=_Body(route, pool, reply))
        return Response(reply.status, reply.headers, await _read_body(reply, attempt, scope))

    async def _close_failed_pools(self) -> None:
        for route, pool in list(self._pools.items()):
            if route.has_failed and not pool.users and route in self._pools:
                del self._pools[route]
                await pool.session.close()
