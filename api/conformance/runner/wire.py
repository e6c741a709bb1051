"""Reads and writes HTTP/1.1 messages on asyncio streams."""

import asyncio
import json
from collections.abc import AsyncIterator
from dataclasses import dataclass
from typing import Any

# The longest line that a stream reader accepts. A driver's reply can hold several values of 1 MiB.
LINE_LIMIT = 1 << 26
CONNECTION_ERRORS = (OSError, asyncio.IncompleteReadError)


@dataclass
class Message:
    """A request or response. Header names are in lower case, and repeated headers are joined."""

    start: str
    headers: dict[str, str]
    body: bytes = b""

    @property
    def status(self) -> int:
        return int(self.start.split(" ")[1])

    @property
    def is_chunked(self) -> bool:
        return self.headers.get("transfer-encoding") == "chunked"

    def json(self) -> Any:
        """Returns the body as JSON, or `None` if it is something else."""
        try:
            return json.loads(self.body)
        except ValueError:
            return None

    def head(self) -> bytes:
        lines = [self.start, *(f"{name}: {value}" for name, value in self.headers.items()), "", ""]
        return "\r\n".join(lines).encode("latin-1")

    def encode(self) -> bytes:
        """Returns the whole message, framed by `Content-Length`."""
        headers = {
            name: value for name, value in self.headers.items() if name != "transfer-encoding"
        }
        if not self.start.startswith(("HTTP/1.1 204", "HTTP/1.1 304")):
            headers["content-length"] = str(len(self.body))
        return Message(self.start, headers).head() + self.body


async def read_head(reader: asyncio.StreamReader) -> Message:
    start, *lines = (await reader.readuntil(b"\r\n\r\n"))[:-4].decode("latin-1").split("\r\n")
    headers: dict[str, str] = {}
    for line in lines:
        name, _, value = line.partition(":")
        name, value = name.lower(), value.strip(" \t")
        headers[name] = f"{headers[name]}, {value}" if name in headers else value
    return Message(start, headers)


async def read_chunks(reader: asyncio.StreamReader) -> AsyncIterator[bytes]:
    while size := int(await reader.readuntil(b"\r\n"), 16):
        yield (await reader.readexactly(size + 2))[:-2]
    await reader.readuntil(b"\r\n")


async def read_body(reader: asyncio.StreamReader, message: Message) -> Message:
    if message.is_chunked:
        message.body = b"".join([piece async for piece in read_chunks(reader)])
    else:
        message.body = await reader.readexactly(int(message.headers.get("content-length", 0)))
    return message


async def read_lines(reader: asyncio.StreamReader) -> AsyncIterator[bytes]:
    """Yields the lines of a chunked body, without their line feeds."""
    pending = b""
    async for piece in read_chunks(reader):
        *lines, pending = (pending + piece).split(b"\n")
        for line in lines:
            yield line


def chunk(data: bytes) -> bytes:
    """Frames one chunk. An empty one ends the body."""
    return b"%x\r\n%s\r\n" % (len(data), data)
