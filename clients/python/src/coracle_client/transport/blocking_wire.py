"""The sync client's wire: `http.client` with a connection pool and an overall deadline."""

from __future__ import annotations

import contextlib
import http.client
import io
import os
import select
import socket
import ssl
import sys
from collections import deque
from collections.abc import Sequence
from typing import Any

from ..clock import now
from ..runtime.signal import OnAny, Signal, any_set, wait_blocking
from .endpoints import Route
from .response import Response
from .wire import MAX_IDLE_CONNECTIONS, Attempt, failure

_FAILURES = (OSError, http.client.HTTPException, ValueError)
_SEND_CHUNK = 1 << 16
_TIMEOUT_SLACK = 0.05


def _is_readable(sock: socket.socket) -> bool:
    if sys.platform == "win32":
        return bool(select.select([sock], [], [], 0)[0])
    poll = select.poll()
    poll.register(sock, select.POLLIN)
    return bool(poll.poll(0))


class _Reader(io.RawIOBase):
    def __init__(self, connection: _Socket) -> None:
        self._connection = connection

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        return self._connection.armed().recv_into(buffer)


class _Socket:
    """The socket that `http.client` sees. A response that trickles in cannot pass the deadline."""

    def __init__(self) -> None:
        self.raw: socket.socket | None = None
        self.deadline = 0.0
        self.is_aborted = False
        self._pid = os.getpid()

    def armed(self) -> socket.socket:
        left = self.deadline - now()
        if left <= 0 or self.is_aborted or self.raw is None:
            raise TimeoutError
        # Setting the timeout is a system call, and most calls can keep the previous one's.
        if not left - _TIMEOUT_SLACK < (self.raw.gettimeout() or -1.0) < left + _TIMEOUT_SLACK:
            self.raw.settimeout(left)
        return self.raw

    def sendall(self, data: bytes) -> None:
        for start in range(0, len(data), _SEND_CHUNK):
            self.armed().sendall(data[start : start + _SEND_CHUNK])

    def makefile(self, mode: str) -> io.BufferedReader:
        return io.BufferedReader(_Reader(self))

    def close(self) -> None:
        """Does nothing, because `http.client` calls it before the last body has been read."""

    def abort(self) -> None:
        """Wakes a blocked call. It also ends the connection if a forked child has a copy."""
        self.is_aborted = True
        if self.raw and self._pid == os.getpid():
            with contextlib.suppress(OSError):
                socket.socket.shutdown(self.raw, socket.SHUT_RDWR)

    def release(self) -> None:
        self.abort()
        if self.raw:
            self.raw.close()


class _Connection:
    def __init__(self, route: Route) -> None:
        self.route = route
        self.socket = _Socket()
        self.http = http.client.HTTPConnection(route.endpoint.host, route.endpoint.port)
        self.http.sock = self.socket

    def connect(self, attempt: Attempt) -> None:
        endpoint, sock = self.route.endpoint, self.socket
        tls = self.route.tls.get() if endpoint.is_tls else None
        end = now() + attempt.connect_timeout
        lookup = self.route.lookup()
        wait_blocking((lookup.done, *attempt.aborts), attempt.connect_timeout)
        addresses = lookup.addresses()
        for index, (family, address) in enumerate(addresses):
            remaining = len(addresses) - index
            sock.deadline = now() + (end - now()) / remaining
            try:
                sock.raw = socket.socket(family)
                sock.armed().connect(address)
                break
            except OSError:
                if remaining == 1:
                    raise
                if sock.raw:
                    sock.raw.close()
        sock.deadline = end
        sock.armed().setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls:
            sock.raw = secured = tls.wrap_socket(
                sock.armed(), server_hostname=endpoint.host, do_handshake_on_connect=False
            )
            sock.armed()
            secured.do_handshake()

    def is_reusable(self) -> bool:
        """Checks an idle connection, so that a write is not sent to one that the node closed."""
        if self.route.has_failed or self.socket.is_aborted or self.socket.raw is None:
            return False
        return not _is_readable(self.socket.raw)

    def request(self, attempt: Attempt) -> http.client.HTTPResponse:
        connection = self.http
        connection.putrequest(attempt.method, attempt.target, True, True)
        for name, text in attempt.headers.items():
            connection.putheader(name, text)
        # The node may have sent a rejection, such as `too_large`, before it closed.
        with contextlib.suppress(BrokenPipeError, ConnectionResetError, ssl.SSLEOFError):
            connection.endheaders(attempt.body)
        return connection.getresponse()


class _Body:
    def __init__(self, connection: _Connection, response: http.client.HTTPResponse) -> None:
        self._route, self._socket, self._response = connection.route, connection.socket, response

    async def read(self, timeout: float, aborts: Sequence[Signal]) -> bytes:
        self._socket.deadline = now() + timeout
        try:
            with OnAny(aborts, self._socket.abort):
                return self._response.read1(1 << 16)
        except _FAILURES as error:
            failed = failure(self._route, error, may_have_sent=True)
        raise failed

    def close(self) -> None:
        self._socket.release()


class BlockingWire:
    """Its coroutines block the calling thread, and never suspend."""

    def __init__(self) -> None:
        self._idle: deque[_Connection] = deque()
        self._is_closed = False

    async def exchange(self, attempt: Attempt) -> Response:
        deadline = now() + attempt.timeout
        connection = self._take(attempt.route)
        is_kept = may_have_sent = False
        try:
            with OnAny(attempt.aborts, connection.socket.abort):
                if connection.socket.raw is None:
                    connection.connect(attempt)
                connection.socket.deadline, may_have_sent = deadline, True
                reply = connection.request(attempt)
                headers = {name.lower(): text for name, text in reply.headers.raw_items()}
                if attempt.is_stream and reply.status == 200:
                    is_kept = True
                    return Response(200, headers, stream=_Body(connection, reply))
                response = Response(reply.status, headers, reply.read())
            if not (reply.will_close or any_set(attempt.aborts)):
                is_kept = True
                self._idle.append(connection)
                self._trim()
            return response
        except _FAILURES as error:
            failed = failure(attempt.route, error, may_have_sent=may_have_sent)
        finally:
            if not is_kept:
                connection.socket.release()
        raise failed

    async def wait(self, signals: Sequence[Signal], timeout: float) -> None:
        wait_blocking(signals, timeout)

    async def close(self) -> None:
        self._is_closed = True
        self._trim()

    def _take(self, route: Route) -> _Connection:
        while True:
            try:
                connection = self._idle.pop()
            except IndexError:
                return _Connection(route)
            if connection.route is route and connection.is_reusable():
                return connection
            connection.socket.release()

    def _trim(self) -> None:
        with contextlib.suppress(IndexError):
            while self._is_closed or len(self._idle) > MAX_IDLE_CONNECTIONS:
                self._idle.popleft().socket.release()
