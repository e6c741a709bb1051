"""Puts a network's round trip between a client and a TCP load balancer."""

import asyncio
import contextlib
import random

from runner.nodes import Node


class DistantBalancer:
    """Chooses a random node for each connection, also a frozen one."""

    def __init__(self, nodes: list[Node], cleanup: contextlib.AsyncExitStack) -> None:
        # In seconds. It may rise while connections are open.
        self.round_trip = 0.0
        self.accepted = 0
        self._nodes = nodes
        self._cleanup = cleanup
        self._connections: set[asyncio.Task[None]] = set()

    async def listen(self) -> int:
        """Returns the port."""

        def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            self.accepted += 1
            task = asyncio.create_task(self._forward(reader, writer))
            self._connections.add(task)
            task.add_done_callback(self._connections.remove)

        server = await asyncio.start_server(accept, "127.0.0.1", backlog=4096)
        self._cleanup.push_async_callback(self._close, server)
        return int(server.sockets[0].getsockname()[1])

    async def _close(self, server: asyncio.Server) -> None:
        server.close()
        for task in self._connections:
            task.cancel()
        await asyncio.gather(*self._connections, return_exceptions=True)

    async def _forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(OSError):
            await asyncio.sleep(self.round_trip)  # TCP's handshake.
            port = random.choice(self._nodes).port
            from_node, to_node = await asyncio.open_connection("127.0.0.1", port)
            with contextlib.closing(to_node):
                await asyncio.gather(self._copy(reader, to_node), self._copy(from_node, writer))

    async def _copy(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        def deliver(data: bytes) -> None:
            if not writer.is_closing():
                writer.write(data)

        loop = asyncio.get_running_loop()
        with contextlib.closing(writer), contextlib.suppress(OSError):
            while data := await reader.read(1 << 16):
                loop.call_later(self.round_trip / 2, deliver, data)
            await asyncio.sleep(self.round_trip / 2)
