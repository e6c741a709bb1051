"""Runs three nodes with default settings and a small quota, each on its own machine."""

import asyncio
import os
import shutil
from pathlib import Path
from typing import Any

from half_failures import machines
from runner import wire
from runner.cluster import Cluster, ClusterError
from runner.matching import Failure
from runner.nodes import Node
from runner.timeline import DEADLINE

# The most seconds that a recovery may take. It allows for a call timeout, a TTL and a redelivery.
PATIENCE = 150
# The file system and its journal leave about 256 MiB.
DISK_BYTES = 288 << 20


class MachineNode(Node):
    """A node in the network namespace of a machine."""

    def __init__(self, machine: machines.Machine, directory: Path) -> None:
        super().__init__(machine.name, directory, machines.CLIENT_PORT, machines.PEER_PORT)
        self._machine = machine

    @property
    def address(self) -> str:
        return self._machine.client_address

    @property
    def peer(self) -> str:
        return f"{self._machine.host('peers')}:{self.peer_port}"

    def spawn(self, command: list[str]) -> None:
        super().spawn(self._machine.inside(*command))
        self._machine.process = self.process


class Servers(Cluster):
    def __init__(self, binary: str, directory: Path, settings: dict[str, str]) -> None:
        # Cluster reserves ports on loopback, which this step brings up.
        self.machines = {it.name: it for it in machines.create(3, directory, DISK_BYTES)}
        super().__init__(binary, "three", directory)
        self.nodes = [MachineNode(machine, directory) for machine in self.machines.values()]
        self.urls = [node.url for node in self.nodes]
        self._flags = []
        faketime = next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"), None)
        if faketime is None:
            raise ClusterError("libfaketime was not found; install that package")
        for node in self.nodes:
            self.set_clock(node, 0)
            node.environment = settings | {
                "CORACLE_QUOTA": "16MiB",
                "LD_PRELOAD": str(faketime),
                "FAKETIME_TIMESTAMP_FILE": f"{node.name}.clock",
                "FAKETIME_CACHE_DURATION": "1",
                "FAKETIME_DONT_FAKE_MONOTONIC": "1",
            }

    def disk(self, node: Node) -> Path:
        return self.machines[node.name].disk

    def set_clock(self, node: Node, offset: int) -> None:
        """Makes the wall clock of this process alone wrong by `offset` seconds."""
        draft = self._directory / "clock.new"
        draft.write_text(f"{offset:+}\n")
        draft.replace(self._directory / f"{node.name}.clock")

    def _launch(self, node: Node, data: str) -> None:
        super()._launch(node, f"{data}/data")

    async def kill(self, node: Node) -> None:
        self.check_running()
        node.is_up = False
        await asyncio.to_thread(node.kill)

    async def resume(self, node: Node) -> None:
        """Starts a stopped node, and waits until it is ready."""
        self._launch(node, node.name)
        node.is_up = True
        await self.request("GET", "/readyz", node=node)

    async def replace(self, node: Node) -> None:
        """Replaces a member with an empty one that has the same client URL."""
        await self.kill(node)
        members = (await self.request("GET", "/v1/members"))["items"]
        (member,) = (each["id"] for each in members if each["name"] == node.name)
        await self.request("DELETE", f"/v1/members/{member}", also=404)
        await asyncio.to_thread(shutil.rmtree, self.disk(node) / "data")
        node.peer_port += 1
        # The members that have data ignore this.
        self._flags = ["--join", ",".join(self.urls)]
        await self.resume(node)

    def check_running(self) -> None:
        for node in self.nodes:
            if node.is_up and node.process and not node.is_running():
                raise Failure(f"{node.name} has exited with code {node.process.returncode}")

    async def call(
        self,
        method: str,
        target: str,
        body: bytes = b"",
        content_type: str = "",
        node: Node | None = None,
    ) -> wire.Message:
        """Does the same as `Cluster.call`, which reaches only loopback."""
        address = (node or self.nodes[0]).address
        headers = {"host": address, "accept": "application/json"}
        headers |= {"content-type": content_type} if content_type else {}
        async with asyncio.timeout(DEADLINE):
            reader, writer = await asyncio.open_connection(*address.split(":"))
            try:
                writer.write(wire.Message(f"{method} {target} HTTP/1.1", headers, body).encode())
                return await wire.read_body(reader, await wire.read_head(reader))
            finally:
                writer.transport.abort()

    async def request(
        self, method: str, target: str, body: str = "", *, also: int = 0, node: Node | None = None
    ) -> Any:
        """Repeats a request until it succeeds or has the status `also`, and returns its JSON."""
        now = asyncio.get_running_loop().time
        end, last = now() + PATIENCE, ""
        while now() < end:
            for each in [node] if node else self.nodes:
                self.check_running()
                try:
                    async with asyncio.timeout(6):
                        response = await self.call(method, target, body.encode(), node=each)
                    if response.status < 300 or response.status == also:
                        return response.json()
                    last = response.body.decode()
                except wire.CONNECTION_ERRORS as error:
                    last = repr(error)
            await asyncio.sleep(0.5)
        raise Failure(f"{method} {target} kept failing: {last}")

    def usage(self, node: Node) -> str:
        """Returns the node's resident memory, open files and disk use."""
        assert node.process
        process = Path(f"/proc/{node.process.pid}")
        memory = int((process / "statm").read_text().split()[1]) * os.sysconf("SC_PAGESIZE")
        files, disk = len(os.listdir(process / "fd")), shutil.disk_usage(self.disk(node)).used
        return f"{node.name} memory={memory >> 20}MiB files={files} disk={disk >> 20}MiB"
