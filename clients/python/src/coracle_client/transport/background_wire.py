"""The keep-alive thread's wire: a minimal HTTP/1.1 client on asyncio.

One thread renews thousands of sessions, even while a node is silent, so its requests must not
block. The standard library has no such HTTP client, and the sync client has no dependencies.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
from collections.abc import Sequence

from ..runtime.signal import Signal, wait_async
from .endpoints import Route
from .response import Response
from .wire import MAX_IDLE_CONNECTIONS, Attempt, failure, within

_FAILURES = (OSError, EOFError, ValueError, asyncio.LimitOverrunError)


class _Feeder(asyncio.BufferedProtocol):
    """Feeds a reader from a shared buffer. asyncio's own protocol allocates 256 KiB per read."""

    def __init__(self, reader: asyncio.StreamReader, buffer: memoryview) -> None:
        self._reader, self._buffer = reader, buffer

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._reader.set_transport(transport)

    def get_buffer(self, sizehint: int) -> memoryview:
        return self._buffer

    def buffer_updated(self, nbytes: int) -> None:
        self._reader.feed_data(bytes(self._buffer[:nbytes]))

    def connection_lost(self, error: Exception | None) -> None:
        if error:
            self._reader.set_exception(error)
        else:
            self._reader.feed_eof()


class _Connection:
    def __init__(self, route: Route, buffer: memoryview) -> None:
        self.route, self._buffer = route, buffer
        self.may_have_sent = False
        self._pid = os.getpid()
        self._reader = asyncio.StreamReader()
        self._transport: asyncio.Transport | None = None
        self._left: int | None = 0
        """The unread length of the body or the current chunk. `None` reads until the end."""
        self._is_chunked = False
        self._will_close = False

    @property
    def is_reusable(self) -> bool:
        if self._will_close or self.route.has_failed or self._transport is None:
            return False
        return not (self._transport.is_closing() or self._reader.at_eof())

    async def exchange(self, attempt: Attempt) -> Response:
        if self._transport is None:
            self._transport = await within(self._connect(attempt), attempt.connect_timeout, ())
        fields = "".join(f"{name}: {text}\r\n" for name, text in attempt.headers.items())
        head = f"{attempt.method} {attempt.target} HTTP/1.1\r\n{fields}\r\n".encode()
        self.may_have_sent = True
        self._transport.write(head + (attempt.body or b""))
        response = await self._read_head()
        while response.status < 200:
            response = await self._read_head()
        if attempt.is_stream and response.status == 200:
            response.stream = self
        else:
            parts = []
            while part := await self._read_part():
                parts.append(part)
            response.body = b"".join(parts)
        return response

    async def read(self, timeout: float, aborts: Sequence[Signal]) -> bytes:
        try:
            return await within(self._read_part(), timeout, aborts)
        except _FAILURES as error:
            failed = failure(self.route, error, may_have_sent=True)
        raise failed

    def close(self) -> None:
        if self._transport and not self._transport.is_closing() and self._pid == os.getpid():
            # Closing alone would not end the connection if a forked child has a copy of it.
            with contextlib.suppress(OSError):
                self._transport.get_extra_info("socket").shutdown(socket.SHUT_RDWR)
            self._transport.abort()

    async def _connect(self, attempt: Attempt) -> asyncio.Transport:
        endpoint, loop = self.route.endpoint, asyncio.get_running_loop()
        tls = self.route.tls.get() if endpoint.is_tls else None
        lookup = self.route.lookup()
        await wait_async((lookup.done,))
        *others, last = lookup.addresses()

        async def connect(host: str) -> asyncio.Transport:
            transport, _ = await loop.create_connection(
                lambda: _Feeder(self._reader, self._buffer),
                host,
                endpoint.port,
                ssl=tls,
                server_hostname=endpoint.host if tls else None,
            )
            return transport

        for _, address in others:
            with contextlib.suppress(OSError):
                share = attempt.connect_timeout / (len(others) + 1)
                return await within(connect(address[0]), share, ())
            self._reader = asyncio.StreamReader()
        return await connect(last[1][0])

    async def _read_head(self) -> Response:
        first, *lines = (await self._reader.readuntil(b"\r\n\r\n")).decode("latin-1").split("\r\n")
        version, status = first[:8], int(first[9:12])
        if not version.startswith("HTTP/1."):
            raise ValueError("not an HTTP response")
        pairs = (line.partition(":") for line in lines if line)
        headers = {name.lower(): text.strip() for name, _, text in pairs}
        self._is_chunked, self._left = False, 0
        if status >= 200 and status not in (204, 304):
            if "chunked" in headers.get("transfer-encoding", "").lower():
                self._is_chunked = True
            elif "content-length" in headers:
                self._left = _length(headers["content-length"], 10)
            else:
                self._left = None
        is_last = version == "HTTP/1.0" or "close" in headers.get("connection", "").lower()
        self._will_close = is_last or self._left is None
        return Response(status, headers)

    async def _read_part(self) -> bytes:
        """Returns the next bytes of the body, or none at its end."""
        reader = self._reader
        if self._left is None:
            return await reader.read(1 << 16)
        if self._left == 0 and self._is_chunked:
            line = await reader.readuntil(b"\r\n")
            if line == b"\r\n":  # The end of the previous chunk.
                line = await reader.readuntil(b"\r\n")
            self._left = _length(line.partition(b";")[0], 16)
            if self._left == 0:
                self._is_chunked = False
                while await reader.readuntil(b"\r\n") != b"\r\n":
                    pass
        if self._left == 0:
            return b""
        part = await reader.read(self._left)
        if not part:
            raise EOFError
        self._left -= len(part)
        return part


def _length(text: str | bytes, base: int) -> int:
    if (length := int(text, base)) < 0:
        raise ValueError("negative length")
    return length


class BackgroundWire:
    """Only the keep-alive thread may use it."""

    def __init__(self) -> None:
        self._idle: list[_Connection] = []
        self._buffer = memoryview(bytearray(1 << 16))

    async def exchange(self, attempt: Attempt) -> Response:
        connection = self._take(attempt.route)
        is_kept = False
        try:
            response = await within(connection.exchange(attempt), attempt.timeout, attempt.aborts)
            if response.stream:
                is_kept = True
            elif connection.is_reusable and len(self._idle) < MAX_IDLE_CONNECTIONS:
                is_kept = True
                self._idle.append(connection)
            return response
        except _FAILURES as error:
            failed = failure(attempt.route, error, may_have_sent=connection.may_have_sent)
        finally:
            if not is_kept:
                connection.close()
        raise failed

    async def wait(self, signals: Sequence[Signal], timeout: float) -> None:
        await wait_async(signals, timeout)

    async def close(self) -> None:
        while self._idle:
            self._idle.pop().close()
        # A transport closes its socket in a later iteration of the loop.
        await asyncio.sleep(0)

    def _take(self, route: Route) -> _Connection:
        while self._idle:
            connection = self._idle.pop()
            if connection.route is route and connection.is_reusable:
                return connection
            connection.close()
        return _Connection(route, self._buffer)
