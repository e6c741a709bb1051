"""Counts a client's connections, bytes and requests, and forwards them unchanged."""

import asyncio
import contextlib
import re
import time

from runner.nodes import Node

# Clients write a request's first line in one piece.
REQUEST_LINE = re.compile(rb"[A-Z]+ (/[^ ?]*)\S* HTTP/1\.1\r\n")


class Relay:
    def __init__(self) -> None:
        # In both directions, without the headers of TCP and IP.
        self.bytes = 0
        # The monotonic time and the path of each request.
        self.requests: list[tuple[float, str]] = []
        self.connections: set[asyncio.Task[None]] = set()
        self._servers: list[asyncio.Server] = []

    async def listen(self, node: Node) -> str:
        """Returns a URL that leads to the node."""

        def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            task = asyncio.create_task(self._forward(node, reader, writer))
            self.connections.add(task)
            task.add_done_callback(self.connections.remove)

        server = await asyncio.start_server(accept, "127.0.0.1", backlog=4096)
        self._servers.append(server)
        return f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"

    async def close(self) -> None:
        for server in self._servers:
            server.close()
        for task in self.connections:
            task.cancel()
        await asyncio.gather(*self.connections, return_exceptions=True)

    async def _forward(
        self, node: Node, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        from_node, to_node = await asyncio.open_connection("127.0.0.1", node.port)
        await asyncio.gather(
            self._copy(reader, to_node, True), self._copy(from_node, writer, False)
        )

    async def _copy(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, is_from_client: bool
    ) -> None:
        with contextlib.closing(writer), contextlib.suppress(OSError):
            while data := await reader.read(1 << 16):
                self.bytes += len(data)
                writer.write(data)
                for path in REQUEST_LINE.findall(data) if is_from_client else ():
                    self.requests.append((time.monotonic(), path.decode()))
