"""Runs a node that sees a memory limit, and measures its memory.

Only anonymous memory counts, because the kernel can reclaim the rest.
"""

import asyncio
import contextlib
import os
from pathlib import Path

from runner.nodes import Node, Ports

from .client import Connection, Failure, Response, require_success
from .limit import Limit

MIB = 1024 * 1024


class Server:
    def __init__(self, name: str, directory: Path, ports: Ports, limit: Limit, *flags: str) -> None:
        self.node = Node(name, directory, ports.reserve(), ports.reserve())
        self.limit = limit
        self._flags = flags

    async def start(self) -> None:
        """Waits until the node has applied the whole log."""
        node = self.node
        limited = self.limit.launcher(node.name)
        serve = [os.environ["CORACLE_BIN"], "serve", "--name", node.name, "--data", node.name]
        node.spawn(
            [*limited, *serve, "--listen", node.address, "--peer-listen", node.peer, *self._flags]
        )

        reading = asyncio.create_task(self.call("GET /v1/locks?limit=1"))
        while not reading.done():
            if not node.is_running():
                raise Failure(f"{node.name} exited: {node.log.read_text()[-2000:]}")
            await asyncio.wait([reading], timeout=1)
        await reading

        if await self.metric("memory_limit_bytes") != self.limit.size:
            raise Failure(f"{node.name} does not see its memory limit")

    def close(self) -> None:
        self.node.kill()
        self.limit.release(self.node.name)

    def connect(self) -> Connection:
        return Connection(self.node.port)

    async def call(self, target: str, body: bytes = b"") -> Response:
        """Makes a call that must succeed, on a new connection."""
        connection = self.connect()
        response = await connection.call(target, body)
        connection.close()
        require_success(target, response)
        return response

    async def metric(self, name: str, connection: Connection | None = None) -> float:
        return (await self.metrics(connection))[name]

    async def metrics(self, connection: Connection | None = None) -> dict[str, float]:
        """Returns the samples by their names without `coracle_`."""
        response = await (connection or self).call("GET /metrics")
        lines = response.body.decode().splitlines()
        samples = (line.rsplit(" ", 1) for line in lines if line.startswith("coracle_"))
        return {name.removeprefix("coracle_"): float(value) for name, value in samples}

    def memory(self) -> int:
        return self._status("RssAnon")

    def take_peak(self) -> int:
        """Returns the peak memory since the start or the previous call."""
        peak = self._status("VmHWM") - self._status("RssFile")
        (self._proc() / "clear_refs").write_text("5")
        return peak

    def disk(self) -> int:
        """Returns the allocated bytes, because redb's sparse file grows by doubling its length."""
        total = 0
        for path in (self.node.directory / self.node.name).rglob("*"):
            with contextlib.suppress(FileNotFoundError):
                total += path.stat().st_blocks * 512
        return total

    def _status(self, field: str) -> int:
        lines = (self._proc() / "status").read_text().splitlines()
        return int(dict(line.split(":", 1) for line in lines)[field].split()[0]) * 1024

    def _proc(self) -> Path:
        if not self.node.process or not self.node.is_running():
            raise Failure(f"{self.node.name} is not running")
        return Path(f"/proc/{self.node.process.pid}")
