"""Runs the real nodes of one scenario, and calls them directly, bypassing the proxy."""

import asyncio
import secrets
import ssl
from pathlib import Path
from subprocess import DEVNULL, PIPE, STDOUT

from . import issuer, names, processes, wire
from .nodes import SMALL, Node, Ports, initial_cluster, new_nodes
from .timeline import DEADLINE
from .wire import Message

_CERTIFIED_HOSTS = {
    "tls": ["127.0.0.1", names.HOST],
    "tls-three": ["127.0.0.1"],
    "tls-wrong-name": ["other.invalid", *names.ADDRESSES.values()],
}


class ClusterError(Exception):
    """The nodes could not be set up. This is never the client's fault."""


class Cluster:
    def __init__(self, binary: str, kind: str, directory: Path) -> None:
        self.token = f"cor_{secrets.token_hex(32)}"
        self.is_tls = kind.startswith("tls")
        self._binary, self._kind, self._directory = binary, kind, directory
        self.ports = Ports()
        self._flags = [*SMALL, "--log-level", "warn", "--allowed-host", names.HOST]
        self._tls: ssl.SSLContext | None = None
        count = {"three": 3, "tls-three": 3, "separate": 2}.get(kind, 1)
        self.nodes = new_nodes(count, directory, self.ports)

    def url(self) -> str:
        return f"{'https' if self.is_tls else 'http'}://127.0.0.1:{self.nodes[0].port}"

    async def start(self) -> None:
        """Starts the nodes and waits until they are ready. The leader is then first in `nodes`."""
        if self._kind.endswith("three"):
            self._flags += initial_cluster(self.nodes)
        if self._kind in ("auth", "jwt"):
            (self._directory / "admin.token").touch(0o600)
            (self._directory / "admin.token").write_text(self.token)
            self._flags += ["--admin-token-file", "admin.token"]
            if self._kind == "jwt":
                self._flags += issuer.trust(self._directory)
        elif self.is_tls:
            await self._set_up_tls(*_CERTIFIED_HOSTS[self._kind])
        for node in self.nodes:
            self._launch(node, node.name)
        for node in self.nodes:
            await self._wait_until_ready(node)
        leader = await self.leader()
        self.nodes.sort(key=lambda node: node is not leader)

    async def close(self) -> None:
        for node in self.nodes:
            node.kill()
        self.ports.close()

    async def leader(self) -> Node:
        for _ in range(int(DEADLINE * 10)):
            for node in self.nodes:
                view = (
                    (await self.call("GET", "/v1/cluster", node=node)).json()
                    if node.is_up
                    else None
                )
                if view and view.get("leader") == view["member_id"]:
                    return node
            await asyncio.sleep(0.1)
        raise ClusterError("the cluster elected no leader")

    def untrusted_tls(self) -> ssl.SSLContext:
        """Returns a server's settings with a certificate that no client accepts."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        other = self._directory / "other"
        context.load_cert_chain(other / "ann.pem", other / "ann.key")
        return context

    async def backup(self) -> None:
        await self._run("snapshot", "save", "backup.snap", "--url", self.url())

    async def restore(self) -> None:
        """Replaces the single node with one that is restored from the backup, on the same port."""
        (node,) = self.nodes
        node.kill()
        await self._run(
            *("snapshot", "restore", "backup.snap", "--replace"),
            *("--data", "restored", "--name", node.name),
        )
        self._launch(node, "restored")
        await self._wait_until_ready(node)

    async def call(
        self,
        method: str,
        target: str,
        body: bytes = b"",
        content_type: str = "",
        node: Node | None = None,
    ) -> Message:
        """Sends one request as the administrator, by default to the first node that is up."""
        node = node or next(each for each in self.nodes if each.is_up)
        headers = {"host": f"127.0.0.1:{node.port}", "accept": "application/json"}
        if content_type:
            headers["content-type"] = content_type
        if self._kind in ("auth", "jwt"):
            headers["authorization"] = f"Bearer {self.token}"
        async with asyncio.timeout(DEADLINE):
            reader, writer = await asyncio.open_connection("127.0.0.1", node.port, ssl=self._tls)
            try:
                writer.write(Message(f"{method} {target} HTTP/1.1", headers, body).encode())
                return await wire.read_body(reader, await wire.read_head(reader))
            finally:
                writer.transport.abort()

    async def _set_up_tls(self, *hosts: str) -> None:
        await self._run("cert", "authority", "--dir", ".")
        await self._run("cert", "node", "n1", *hosts, "--dir", ".")
        await self._run("cert", "client", "ann", "--dir", ".")
        # A certificate that the node does not trust.
        await self._run("cert", "authority", "--dir", "other")
        await self._run("cert", "client", "ann", "--dir", "other")
        self._flags += ["--tls-cert", "n1.pem", "--tls-key", "n1.key"]
        self._flags += ["--tls-client-ca", "clients-ca.pem", "--tls-client-auth", "required"]
        self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self._tls.check_hostname = False
        self._tls.load_verify_locations(self._directory / "nodes-ca.pem")
        self._tls.load_cert_chain(self._directory / "ann.pem", self._directory / "ann.key")

    def _launch(self, node: Node, data: str) -> None:
        node.serve(self._binary, *self._flags, data=data)

    async def _wait_until_ready(self, node: Node) -> None:
        end = asyncio.get_running_loop().time() + DEADLINE
        while node.is_running() and asyncio.get_running_loop().time() < end:
            await asyncio.sleep(0.05)
            try:
                if (await self.call("GET", "/readyz", node=node)).status == 200:
                    return
            except wire.CONNECTION_ERRORS:
                continue
        raise ClusterError(f"node {node.name} did not become ready:\n{node.log.read_text()}")

    async def _run(self, *arguments: str) -> None:
        command = [self._binary, *arguments]
        process = await processes.spawn(
            command, {}, cwd=self._directory, stdin=DEVNULL, stdout=PIPE, stderr=STDOUT
        )
        output, _ = await process.communicate()
        if process.returncode:
            raise ClusterError(f"`coracle {' '.join(arguments)}` failed:\n{output.decode()}")
