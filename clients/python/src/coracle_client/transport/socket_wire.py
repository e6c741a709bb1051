"""The wire of the sync client and of the keep-alive thread. It needs only the standard library.

The two differ only in how they wait: the sync client blocks its thread or greenlet, and the
keep-alive thread, which has many requests open at once, suspends a task.
"""

import asyncio
import contextlib
import http.client
import select
import sys
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Sequence
from importlib import import_module

from ..clock import now
from ..runtime.signal import OnAny, Signal, any_set, on_loop, wait_async, wait_blocking
from ..runtime.threads import patching_gevent
from .connection import Connection
from .endpoints import Route
from .response import Response
from .response_parser import ResponseParser
from .wire import MAX_IDLE_CONNECTIONS, Attempt, Reminder, failure

_FAILURES = (OSError, EOFError, ValueError, http.client.HTTPException)
_LONGEST_POLL = 3600.0
_IDLE_TIMEOUT = 10.0


def _serialize(attempt: Attempt) -> bytes:
    fields = "".join([f"{name}: {text}\r\n" for name, text in attempt.headers.items()])
    head = f"{attempt.method} {attempt.target} HTTP/1.1\r\n{fields}\r\n"
    if not head.count("\r") == head.count("\n") == len(attempt.headers) + 2:
        raise ValueError("a header contains a line break")
    return head.encode("latin-1") + (attempt.body or b"")


class _Body:
    def __init__(self, connection: Connection, parser: ResponseParser) -> None:
        self._connection, self._parser = connection, parser

    async def read(
        self, timeout: float, aborts: Sequence[Signal], reminders: Sequence[Reminder] = ()
    ) -> bytes:
        connection = self._connection
        connection.deadline = now() + timeout
        connection.aborts, connection.reminders = aborts, reminders
        try:
            while (part := self._parser.body_part()) is None:
                self._parser.feed(await connection.receive())
            return part
        except _FAILURES as error:
            failed = failure(connection.route, error, may_have_sent=True)
        raise failed

    def close(self) -> None:
        self._connection.close()


class SocketWire(ABC):
    """A connection pool. A response that trickles in cannot pass the attempt's timeout."""

    def __init__(self) -> None:
        self._idle: deque[Connection] = deque()
        self._max_idle = MAX_IDLE_CONNECTIONS

    @abstractmethod
    async def wait(self, signals: Sequence[Signal], timeout: float) -> None: ...

    @abstractmethod
    async def wait_for_socket(
        self, connection: Connection, is_write: bool, timeout: float
    ) -> bool: ...

    async def exchange(self, attempt: Attempt) -> Response:
        start, parser = now(), ResponseParser()
        idle = self._idle if attempt.route.own_idle is None else attempt.route.own_idle
        connection = self._take(attempt.route, idle)
        connection.aborts, connection.reminders = attempt.aborts, attempt.reminders
        is_kept = may_have_sent = False
        try:
            request = _serialize(attempt)
            if not connection.is_connected:
                connection.deadline = start + attempt.connect_timeout
                await connection.connect()
            connection.deadline, may_have_sent = start + attempt.timeout, True
            try:
                await connection.send(request)
                is_sent = True
            except ConnectionError:
                is_sent = False  # The node may have sent a rejection, such as `too_large`, first.
            head = None
            while head is None:
                parser.feed(await connection.receive())
                head = parser.head()
            headers = {name.lower(): text for name, text in head.headers.raw_items()}
            if attempt.is_stream and head.status == 200:
                is_kept = True
                return Response(200, headers, stream=_Body(connection, parser))
            parts = []
            received = 0
            while (part := parser.body_part()) != b"":
                if part is None:
                    parser.feed(await connection.receive(parser.expected))
                else:
                    parts.append(part)
                    if (left := attempt.extension(received, len(part))) > 0:
                        connection.deadline = max(connection.deadline, now() + left)
                    received += len(part)
            if is_sent and parser.leaves_connection_usable and not any_set(attempt.aborts):
                is_kept = True
                connection.idle_since = now()
                idle.append(connection)
                self._trim(self._max_idle)
            return Response(head.status, headers, b"".join(parts))
        except _FAILURES as error:
            failed = failure(attempt.route, error, may_have_sent=may_have_sent)
        finally:
            if not is_kept:
                connection.close()
        raise failed

    def _take(self, route: Route, idle: deque[Connection]) -> Connection:
        """Closes the connections of other routes that it finds first."""
        with contextlib.suppress(IndexError):
            while connection := idle.pop():
                if connection.route is route and connection.is_reusable():
                    connection.waiter = self
                    return connection
                connection.close()
        return Connection(route, self)

    def _trim(self, size: int) -> None:
        """Also closes the connections that a burst has left, because the latest is used first."""
        oldest = now() - _IDLE_TIMEOUT
        with contextlib.suppress(IndexError):
            while len(self._idle) > size or self._idle[0].idle_since < oldest:
                self._idle.popleft().close()


class BlockingWire(SocketWire):
    """Its coroutines block the calling thread or greenlet, and never suspend."""

    async def wait(self, signals: Sequence[Signal], timeout: float) -> None:
        wait_blocking(signals, timeout)

    async def wait_for_socket(self, connection: Connection, is_write: bool, timeout: float) -> bool:
        sock, timeout = connection.socket, min(timeout, _LONGEST_POLL)
        with OnAny(connection.aborts, connection.shut_down):
            if patching_gevent():
                sockets = import_module("gevent.socket")
                with contextlib.suppress(TimeoutError):
                    (sockets.wait_write if is_write else sockets.wait_read)(sock.fileno(), timeout)
                    return True
                return False
            if sys.platform == "win32":
                readers, writers = ([], [sock]) if is_write else ([sock], [])
                return any(select.select(readers, writers, [sock], timeout))
            poll = select.poll()
            poll.register(sock, select.POLLOUT if is_write else select.POLLIN)
            return bool(poll.poll(timeout * 1000))

    async def close(self) -> None:
        self._max_idle = 0
        self._trim(0)


class BackgroundWire(SocketWire):
    """Only the keep-alive thread may use it. It can be used again after `close`."""

    async def wait(self, signals: Sequence[Signal], timeout: float) -> None:
        await wait_async(signals, timeout)

    async def wait_for_socket(self, connection: Connection, is_write: bool, timeout: float) -> bool:
        loop, descriptor = asyncio.get_running_loop(), connection.socket.fileno()
        outcome: asyncio.Future[bool] = loop.create_future()

        def wake(is_ready: bool = False) -> None:
            if not outcome.done():
                outcome.set_result(is_ready)

        (loop.add_writer if is_write else loop.add_reader)(descriptor, wake, True)
        timer = loop.call_later(timeout, wake)
        try:
            with OnAny(connection.aborts, on_loop(loop, wake)):
                return await outcome
        finally:
            timer.cancel()
            (loop.remove_writer if is_write else loop.remove_reader)(descriptor)

    async def close(self) -> None:
        self._trim(0)
