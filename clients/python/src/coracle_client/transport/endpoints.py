"""The nodes' URLs and addresses."""

from __future__ import annotations

import contextlib
import ipaddress
import math
import re
import socket
from collections import deque
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

from ..errors import InvalidError
from ..runtime.signal import Signal
from ..runtime.threads import start_os_thread, unpatched
from .tls import TlsContexts

if TYPE_CHECKING:
    from .connection import Connection

Address = tuple[socket.AddressFamily, Any]


@dataclass(frozen=True, repr=False)
class Endpoint:
    """The base URL of a node or load balancer."""

    is_tls: bool
    host: str
    port: int
    authority: str
    prefix: str
    known_addresses: list[Address] = field(default_factory=list, compare=False)
    """Name servers shuffle their records, but a position in this list keeps its meaning."""

    @classmethod
    def parse(cls, text: str) -> Endpoint:
        if "?" in text or "#" in text:
            # The URL is not quoted, because it may contain a token.
            raise InvalidError("a URL must not contain a query or fragment")
        invalid = InvalidError(f"invalid URL {text!r}: expected one such as http://127.0.0.1:7070")
        try:
            url = urlsplit(text if "://" in text else f"http://{text}")
            host, port = url.hostname or "", url.port
            host.encode("idna")
            if re.fullmatch(r"[0-9.]*", host):
                # The resolver would read `7070` or `10.0.1` as some other address.
                ipaddress.IPv4Address(host)
        except ValueError:
            raise invalid from None
        is_plain = re.fullmatch(r"[A-Za-z0-9._~%:/\[\]-]+", text)
        if not is_plain or url.scheme not in ("http", "https") or port == 0:
            raise invalid
        if re.match(r"https?(:/[^/]|//)", text, re.IGNORECASE):  # A mistyped scheme is no host.
            raise invalid
        prefix = url.path.rstrip("/")
        if prefix == "/v1" or prefix.startswith("/v1/"):
            raise InvalidError(f"invalid URL {text!r}: a base URL must end before /v1")
        is_tls = url.scheme == "https"
        return cls(is_tls, host, port or (443 if is_tls else 80), url.netloc, prefix)

    def __repr__(self) -> str:
        return f"{'https' if self.is_tls else 'http'}://{self.authority}{self.prefix}"


class Lookup:
    """Resolves a host name on a thread of its own, because `getaddrinfo` has no timeout."""

    def __init__(self, endpoint: Endpoint) -> None:
        self.done = Signal()
        self._endpoint = endpoint
        self._result: list[Address] | str = "the host name lookup timed out"
        try:
            ipaddress.ip_address(endpoint.host)
        except ValueError:
            with contextlib.suppress(RuntimeError):  # The interpreter is exiting.
                start_os_thread(self._resolve, "coracle-dns")
                return
        self._resolve()

    def _resolve(self) -> None:
        host, port = self._endpoint.host, self._endpoint.port
        try:
            found = unpatched("socket", "getaddrinfo")(host, port, type=socket.SOCK_STREAM)
            current = [(family, address) for family, _, _, _, address in found]
            known = self._endpoint.known_addresses
            ordered = [it for it in dict.fromkeys(known + current) if it in current]
            known[:] = ordered
            self._result = ordered
        except OSError as error:
            self._result = f"the host name does not resolve: {error}"
        finally:
            self.done.set()

    def addresses(self, first: int) -> list[Address]:
        """Returns all addresses, beginning with the one at position `first`."""
        if isinstance(self._result, str):
            raise OSError(self._result)
        skipped = first % len(self._result)
        return self._result[skipped:] + self._result[:skipped]


class Route:
    """One period of using an endpoint. Its connections and addresses end with it."""

    def __init__(self, number: int, endpoint: Endpoint, tls: TlsContexts) -> None:
        self.number, self.endpoint, self.tls = number, endpoint, tls
        self.has_failed = False
        self.tls_failovers = 0
        """How many routes in a row before this one were left because of a TLS failure."""
        self.address = 0
        """The position of its address among those of the host name."""
        self.is_broken = False
        """Whether a connection broke after the address had responded. The next route keeps it."""
        self.own_idle: deque[Connection] | None = None
        """Where a pinned route keeps its idle socket, so that any thread can use it."""
        self.last_response = -math.inf
        self.silent_since: float | None = None
        """When the first abandoned attempt since the last response began."""
        self.last_heard = -math.inf
        """When the node last sent anything, including a frame or the response to a probe."""
        self.pending: set[object] = set()
        """The requests that have waited for a while, and the streams that are being read."""
        self.silenced = Signal()
        """Ends all attempts and streams once the node is judged silent."""
        self._lookup: Lookup | None = None

    def twin(self) -> Route:
        """Returns a route to the same addresses, whose connections outlast a failover."""
        twin = Route(self.number, self.endpoint, self.tls)
        twin._lookup = self.lookup()
        twin.address = self.address
        return twin

    def pinned(self, skipped: int) -> Route:
        """Returns a twin for a single connection, which skips that many addresses."""
        pinned = self.twin()
        pinned.address += skipped
        pinned.own_idle = deque()
        return pinned

    def note_connected(self, peer: object) -> None:
        """Makes later connections begin with this socket address."""
        for position, (_, address) in enumerate(self.endpoint.known_addresses):
            if address == peer:
                self.address = position

    def close(self) -> None:
        self.has_failed = True
        while self.own_idle:
            self.own_idle.pop().close()

    def lookup(self) -> Lookup:
        if self._lookup is None:
            self._lookup = Lookup(self.endpoint)
        return self._lookup
