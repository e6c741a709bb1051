"""A TCP or TLS connection on a non-blocking socket. Its `Waiter` decides how it waits."""

import contextlib
import operator
import os
import socket
import ssl
from collections.abc import Callable, Sequence
from typing import Protocol

from ..clock import now
from ..runtime.signal import Signal, any_set
from ..runtime.threads import unpatched
from .endpoints import Address, Route
from .wire import Reminder

type _Socket = socket.socket
"""Annotations in `Connection` need this, because `socket` is its property there."""

_READ_SIZE = 1 << 16
_ADDRESS_TIMEOUT = 1.5
"""The next address is tried before the endpoint could be judged silent."""
_DUE = operator.attrgetter("due")


class Waiter(Protocol):
    async def wait(self, signals: Sequence[Signal], timeout: float) -> None:
        """Returns when a signal is set or the timeout has passed."""

    async def wait_for_socket(self, connection: Connection, is_write: bool, timeout: float) -> bool:
        """Returns whether the socket became ready. Any of the connection's `aborts` ends it."""


class Connection:
    """Every operation raises `TimeoutError` at `deadline`, or when one of `aborts` is set."""

    def __init__(self, route: Route, waiter: Waiter) -> None:
        self.route, self.waiter = route, waiter
        self.deadline = self.idle_since = 0.0
        self.aborts: Sequence[Signal] = ()
        self.reminders: Sequence[Reminder] = ()
        self._socket: socket.socket | None = None
        self._tls: ssl.SSLObject | None = None
        self._tls_generation = 0
        self._pid = os.getpid()

    @property
    def is_connected(self) -> bool:
        return self._socket is not None

    @property
    def socket(self) -> _Socket:
        assert self._socket
        return self._socket

    def is_reusable(self) -> bool:
        """Checks an idle connection, so that a write is not sent to one that the node closed."""
        if self.route.has_failed:
            return False
        if self._tls and (
            self._incoming.pending or self._tls_generation != self.route.tls.generation
        ):
            return False
        try:
            self.socket.recv(1)
        except OSError as error:
            return isinstance(error, BlockingIOError)
        return False

    async def connect(self) -> None:
        endpoint, end = self.route.endpoint, self.deadline
        context = self.route.tls.get() if endpoint.is_tls else None
        self._tls_generation = self.route.tls.generation
        lookup = self.route.lookup()
        if not lookup.done.is_set:
            await self.waiter.wait((lookup.done, *self.aborts), end - now())
        addresses = lookup.addresses(self.route.address)
        for index, address in enumerate(addresses):
            remaining = len(addresses) - index
            share = min((end - now()) / remaining, _ADDRESS_TIMEOUT)
            self.deadline = end if remaining == 1 else now() + share
            try:
                await self._connect_to(address)
                self.route.note_connected(address[1])
                break
            except OSError:
                if remaining == 1:
                    raise
                self.close()
        self.deadline = end
        if context:
            self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
            self._tls = context.wrap_bio(self._incoming, self._outgoing, False, endpoint.host)
            await self._with_tls(self._tls.do_handshake)

    async def send(self, data: bytes) -> None:
        self._check_deadline()
        if self._tls:
            unsent = memoryview(data)
            while unsent:
                unsent = unsent[self._tls.write(unsent) :]
            data = self._outgoing.read()
        await self._send_raw(data)

    async def receive(self, expected: int = 0) -> bytes:
        """Returns the next bytes, or none if the connection has ended."""
        if (tls := self._tls) is None:
            return await self._receive_raw(max(expected, _READ_SIZE))
        try:
            return await self._with_tls(lambda: tls.read(_READ_SIZE))
        except ssl.SSLEOFError, ssl.SSLZeroReturnError:
            return b""

    def shut_down(self) -> None:
        """Wakes a blocked call. It also ends the connection if a forked child has a copy."""
        if self._socket and self._pid == os.getpid():
            with contextlib.suppress(OSError):
                self._socket.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        self.shut_down()
        if self._socket:
            self._socket.close()

    async def _connect_to(self, address: Address) -> None:
        # One of gevent's sockets could not be shut down by another thread.
        self._socket = unpatched("socket", "socket")(address[0])
        sock = self.socket
        sock.setblocking(False)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with contextlib.suppress(BlockingIOError, InterruptedError):
            sock.connect(address[1])
        await self._wait(is_write=True)
        if code := sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
            raise OSError(code, os.strerror(code))

    async def _with_tls[T](self, operation: Callable[[], T]) -> T:
        while True:
            try:
                return operation()
            except ssl.SSLWantReadError:
                pass
            except ssl.SSLError:
                with contextlib.suppress(OSError):  # The alert tells the node what went wrong.
                    self.socket.send(self._outgoing.read())
                raise
            await self._send_raw(self._outgoing.read())
            if data := await self._receive_raw():
                self._incoming.write(data)
            else:
                self._incoming.write_eof()

    async def _send_raw(self, data: bytes) -> None:
        unsent = memoryview(data)
        while unsent:
            try:
                unsent = unsent[self.socket.send(unsent) :]
            except BlockingIOError:
                await self._wait(is_write=True)

    async def _receive_raw(self, size: int = _READ_SIZE) -> bytes:
        while True:
            await self._wait(is_write=False)
            try:
                return self.socket.recv(size)
            except BlockingIOError:
                continue

    async def _wait(self, *, is_write: bool) -> None:
        is_ready = False
        while not is_ready:
            left = self._check_deadline()
            if self.reminders:
                reminder = min(self.reminders, key=_DUE)
                if now() >= reminder.due:
                    self.reminders = [it for it in self.reminders if it is not reminder]
                    reminder.callback()
                    continue
                left = min(left, reminder.due - now())
            is_ready = await self.waiter.wait_for_socket(self, is_write, max(left, 0.0))
        if any_set(self.aborts):
            raise TimeoutError

    def _check_deadline(self) -> float:
        if (left := self.deadline - now()) <= 0 or any_set(self.aborts):
            raise TimeoutError
        return left
