"""Parses a response with `http.client`, from bytes that arrive in parts.

`http.client` expects a file that blocks. This file raises an exception instead, and the parser
repeats the interrupted step when more bytes have arrived.
"""

import http.client
from typing import Any, Self

_PART = 1 << 20


class _Incomplete(Exception):
    pass


class _Received:
    """The socket and file that `http.client` sees."""

    def __init__(self) -> None:
        self.data = b""
        """It is immutable, so a read of all its bytes copies nothing."""
        self.consumed = 0
        self.position = 0
        self.has_ended = False

    def makefile(self, mode: str) -> Self:
        return self

    def read(self, size: int) -> bytes:
        start, end = self.position, self.position + size
        if size < 0:
            raise ValueError("negative length")
        if end > len(self.data):
            raise EOFError if self.has_ended else _Incomplete
        self.position = end
        return self.data[start:end]

    def read1(self, size: int) -> bytes:
        available = len(self.data) - self.position
        return self.read(min(size, available if self.has_ended else max(available, 1)))

    def readline(self, limit: int) -> bytes:
        start = self.position
        if not (end := self.data.find(b"\n", start, start + limit) + 1):
            return self.read(limit)
        self.position = end
        return self.data[start:end]

    def flush(self) -> None:
        pass

    close = flush


class ResponseParser:
    """Parses one response. It raises `HTTPException`, `ValueError` or `EOFError` if invalid."""

    def __init__(self) -> None:
        self._received = _Received()
        self._head: http.client.HTTPResponse

    @property
    def leaves_connection_usable(self) -> bool:
        return not self._head.will_close and self._received.consumed == len(self._received.data)

    @property
    def expected(self) -> int:
        """How many bytes of the body are worth reading at once, or 0 if its length is unknown."""
        return min(self._head.length or 0, _PART)

    def feed(self, data: bytes) -> None:
        """Adds the next bytes. No bytes mean that the connection has ended."""
        received = self._received
        received.data = received.data[received.consumed :] + data
        received.consumed = received.position = 0
        received.has_ended = not data

    def head(self) -> http.client.HTTPResponse | None:
        """Returns the status and headers, or `None` if more bytes are needed."""
        received: Any = self._received
        while True:
            self._head = http.client.HTTPResponse(received)
            try:
                self._head.begin()
            except _Incomplete:
                received.position = received.consumed
                return None
            self._consume()
            if self._head.status >= 200:
                return self._head

    def body_part(self) -> bytes | None:
        """Returns the next bytes of the body, none at its end, or `None` if more are needed."""
        head = self._head
        if head.length == 0:
            return b""
        before = vars(head).copy() if head.chunked else {}
        try:
            part = head.read1(_PART)
        except _Incomplete:
            vars(head).update(before)
            self._received.position = self._received.consumed
            return None
        if not part and head.length:
            raise EOFError
        self._consume()
        return part

    def _consume(self) -> None:
        self._received.consumed = self._received.position
