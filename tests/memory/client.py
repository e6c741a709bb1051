"""A minimal HTTP/1.1 client, which is cheap enough to open thousands of connections."""

import asyncio
import json
import uuid
from dataclasses import dataclass
from typing import Any

# The statuses with which a node asks for a retry.
BUSY = (429, 503, 504)
DISCONNECTED = (OSError, asyncio.IncompleteReadError)


class Failure(Exception):
    """The node did not behave as required."""


@dataclass
class Response:
    status: int
    body: bytes


class CutOff(Response):
    """A response whose body ended early."""


class Connection:
    """Connects on demand, and again after the node has closed the connection."""

    def __init__(self, port: int) -> None:
        self._port = port
        self._streams: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None

    async def send(self, target: str, body: bytes = b"", key: str = "") -> asyncio.StreamReader:
        """Sends a request such as `GET /version`, without waiting for the response."""
        head = f"{target} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}\r\n"
        if key:
            head += f"Idempotency-Key: {key}\r\n"
        return await self.write(f"{head}\r\n".encode() + body)

    async def write(self, data: bytes) -> asyncio.StreamReader:
        if not self._streams:
            self._streams = await asyncio.open_connection("127.0.0.1", self._port)
        reader, writer = self._streams

        writer.write(data)
        await writer.drain()
        return reader

    def keep_sending(self, data: bytes) -> None:
        """Sends `data` every 15 seconds while the connection is open."""
        if self._streams and not self._streams[1].is_closing():
            self._streams[1].write(data)
            asyncio.get_running_loop().call_later(15, self.keep_sending, data)

    async def attempt(self, target: str, body: bytes = b"", key: str = "") -> Response:
        """Makes one attempt. A broken connection counts as 503."""
        head: list[str] = []
        try:
            reader = await self.send(target, body, key)
            head = (await reader.readuntil(b"\r\n\r\n")).decode().lower().split("\r\n")
            headers = dict(line.split(": ", 1) for line in head[1:] if line)
            response = Response(int(head[0].split()[1]), await _read_body(reader, headers))
        except DISCONNECTED as error:
            self.close()
            return (CutOff if head else Response)(503, repr(error).encode())

        if headers.get("connection") == "close":
            self.close()
        return response

    async def call(self, target: str, body: bytes = b"") -> Response:
        """Retries with an idempotency key while the node is busy, as the client libraries do."""
        key = "" if target.startswith("GET") else str(uuid.uuid4())
        async with asyncio.timeout(300):
            while (response := await self.attempt(target, body, key)).status in BUSY:
                await asyncio.sleep(0.2)
        return response

    async def expect(self, target: str, body: bytes = b"") -> Any:
        """Returns the JSON of a call that must succeed."""
        response = await self.call(target, body)
        require_success(target, response)
        return json.loads(response.body or b"null")

    def close(self) -> None:
        if self._streams:
            self._streams[1].close()
            self._streams = None


def require_success(target: str, response: Response) -> None:
    if response.status >= 300:
        raise Failure(f"{target} returned {response.status}: {response.body[:400]!r}")


async def _read_body(reader: asyncio.StreamReader, headers: dict[str, str]) -> bytes:
    if "transfer-encoding" not in headers:
        return await reader.readexactly(int(headers.get("content-length", 0)))

    chunks = []
    while size := int(await reader.readuntil(b"\r\n"), 16):
        chunks.append((await reader.readexactly(size + 2))[:-2])
    await reader.readline()
    return b"".join(chunks)
