"""Puts several ports behind one URL. It forwards bytes, so TLS passes through."""

import asyncio
import contextlib
import ssl
from collections.abc import Callable

from . import names

Target = tuple[str, int]


class Balancer:
    """A TCP load balancer without health checks, so it keeps choosing a frozen node."""

    def __init__(self) -> None:
        self._servers: list[asyncio.Server] = []
        self._connections: set[asyncio.Task[None]] = set()

    async def listen(
        self, choose: Callable[[], Target], host: str = "127.0.0.1", port: int = 0
    ) -> int:
        """Returns a port on which each connection goes to the result of `choose`."""

        def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            task = asyncio.create_task(_forward(choose(), reader, writer))
            self._connections.add(task)
            task.add_done_callback(self._connections.remove)

        server = await asyncio.start_server(accept, host, port, backlog=4096)
        self._servers.append(server)
        return int(server.sockets[0].getsockname()[1])

    async def listen_as(self, endpoint: str, port: int, target_port: int) -> None:
        """Forwards an endpoint's address of the host name to a port on loopback."""
        await self.listen(lambda: ("127.0.0.1", target_port), names.ADDRESSES[endpoint], port)

    async def listen_with_tls(self, endpoint: str, port: int, context: ssl.SSLContext) -> None:
        """Only completes handshakes at an endpoint's address of the host name."""
        address = names.ADDRESSES[endpoint]
        server = await asyncio.start_server(lambda _, it: it.close(), address, port, ssl=context)
        self._servers.append(server)

    async def close(self) -> None:
        for server in self._servers:
            server.close()
        for task in self._connections:
            task.cancel()
        await asyncio.gather(*self._connections, return_exceptions=True)


async def _forward(
    target: Target, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
) -> None:
    with contextlib.closing(writer), contextlib.suppress(OSError):
        from_target, to_target = await asyncio.open_connection(*target)
        await asyncio.gather(_copy(reader, to_target), _copy(from_target, writer))


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with contextlib.closing(writer), contextlib.suppress(OSError):
        while data := await reader.read(1 << 16):
            writer.write(data)
            await writer.drain()
