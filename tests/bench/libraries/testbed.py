"""Starts the nodes and the clients of one measurement, all with default settings."""

import asyncio
import contextlib
import os
import random
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from pathlib import Path
from typing import Any

from company.application import Application
from runner import names
from runner.balancer import Balancer
from runner.cluster import Cluster
from runner.driver import Command, Driver
from runner.main import BUILD_TIMEOUT
from runner.matching import Failure
from runner.nodes import Node
from runner.proxy import Proxy
from runner.timeline import Timeline

from .distance import DistantBalancer
from .relay import Relay

DRIVERS = {
    "python": ["clients/python/driver"],
    "python-asyncio": ["clients/python/driver", "asyncio"],
    "typescript": ["clients/typescript/driver"],
    "go": ["clients/go/driver"],
    "java": ["clients/java/driver"],
    "rust": ["clients/rust/driver"],
}
# The libraries' default, which the drivers' `register` command must state.
TTL_MS = 15_000
# By then a client has closed its idle connections, and a waiter continues by reading.
SETTLE_SECONDS = 12


class Testbed(Cluster):
    def __init__(self, kind: str, cleanup: contextlib.AsyncExitStack) -> None:
        directory = cleanup.enter_context(tempfile.TemporaryDirectory(prefix="coracle-bench-"))
        super().__init__(os.environ["CORACLE_BIN"], kind, Path(directory))
        self._flags = ["--allowed-host", names.HOST]
        self._cleanup = cleanup
        cleanup.push_async_callback(self.close)

    async def connect(self, library: str, urls: Iterable[str] = ()) -> Application:
        """Starts a client. By default it has the URLs of all nodes, in their order."""
        settings = {"CORACLE_URL": ",".join(urls or (node.url for node in self.nodes))}
        if self.is_tls:
            files = {"CACERT": "nodes-ca.pem", "CERT": "ann.pem", "KEY": "ann.key"}
            settings |= {f"CORACLE_{name}": str(self._directory / it) for name, it in files.items()}

        timeline = Timeline()
        command = DRIVERS[library]
        if names.HOST in settings["CORACLE_URL"]:
            command = names.resolving(self._directory, command)
        driver = await Driver.start(command, settings | {"no_proxy": "*"}, timeline)
        self._cleanup.push_async_callback(driver.close)
        await driver.wait_for_hello(BUILD_TIMEOUT)
        client = Application(library, driver, timeline)
        await client.call("connect")
        return client

    async def urls(self, setup: str) -> list[str]:
        """Returns the URLs of the `nodes`, or the single one of a `balancer` or a `name`."""
        if setup == "nodes":
            return [node.url for node in self.nodes]

        balancer = Balancer()
        self._cleanup.push_async_callback(balancer.close)
        if setup == "balancer":
            port = await balancer.listen(lambda: ("127.0.0.1", random.choice(self.nodes).port))
            return [f"http://127.0.0.1:{port}"]

        port = self.ports.reserve()
        for address, node in zip(names.ADDRESSES, self.nodes, strict=True):
            await balancer.listen_as(address, port, node.port)
        names.publish(self._directory, list(names.ADDRESSES))
        return [f"http://{names.HOST}:{port}"]

    async def proxy(self) -> Proxy:
        """Starts the conformance suite's proxy, with an endpoint for each node."""
        proxy = Proxy(Timeline())
        self._cleanup.push_async_callback(proxy.close)
        for endpoint, node in zip("abc", self.nodes, strict=False):
            await proxy.listen(endpoint, node.port)
        return proxy

    async def connect_relayed(self, library: str) -> tuple[Application, Relay]:
        """Starts a client whose traffic is counted."""
        relay = Relay()
        self._cleanup.push_async_callback(relay.close)
        return await self.connect(library, [await relay.listen(it) for it in self.nodes]), relay

    async def connect_distant(self, library: str) -> tuple[Application, DistantBalancer]:
        """Starts a client whose single URL has an adjustable round trip."""
        balancer = DistantBalancer(self.nodes, self._cleanup)
        url = f"{'https' if self.is_tls else 'http'}://127.0.0.1:{await balancer.listen()}"
        return await self.connect(library, [url]), balancer

    async def request(
        self, method: str, target: str, body: str = "", node: Node | None = None
    ) -> Any:
        response = await self.call(method, target, body.encode(), node=node)
        if response.status >= 300:
            raise Failure(f"{method} {target} has failed with {response.body.decode()}")
        return response.json()

    async def metric(self, name: str, node: Node | None = None) -> float:
        """Returns a metric without labels, by default from the first node."""
        lines = (await self.call("GET", "/metrics", node=node)).body.decode().splitlines()
        (value,) = (line.split()[1] for line in lines if line.startswith(f"coracle_{name} "))
        return float(value)


@contextlib.asynccontextmanager
async def testbed(kind: str = "three") -> AsyncIterator[Testbed]:
    """Yields a running cluster of a kind that conformance scenarios have. Its leader is first."""
    async with contextlib.AsyncExitStack() as cleanup:
        bed = Testbed(kind, cleanup)
        await bed.start()
        try:
            yield bed
        except Exception as error:
            for node in bed.nodes:
                error.add_note("\n".join([node.log.name, *node.log.read_text().splitlines()[-10:]]))
            raise


async def next_event(client: Application, command: Command) -> dict[str, Any]:
    await client.timeline.wait(lambda: command.events or command.reply, str(command))
    check_running(command)
    return command.events.pop(0)


def check_running(*commands: Command) -> None:
    for command in commands:
        if command.reply:
            raise Failure(f"{command} has ended with {command.reply}")


async def hold(client: Application, name: str) -> Command:
    """Acquires a lock, and keeps it."""
    command = client.driver.send("hold", {"kind": "lock", "name": name, "wait_ms": 0})
    await next_event(client, command)
    return command


async def register(client: Application, service: str, instance: str) -> Command:
    fields = {"service": service, "instance": instance, "port": 8080, "ttl_ms": TTL_MS}
    command = client.driver.send("register", fields)
    if "error" in (reply := await client.timeline.wait(lambda: command.reply, str(command))):
        raise Failure(f"{command} has failed with {reply}")
    return command


async def create_many[T](count: int, create: Callable[[int], Awaitable[T]]) -> list[T]:
    """Creates eight objects at a time. A larger burst would open a connection for each."""
    slots = asyncio.Semaphore(8)

    async def in_turn(number: int) -> T:
        async with slots:
            return await create(number)

    return await asyncio.gather(*map(in_turn, range(count)))


def now() -> float:
    return asyncio.get_running_loop().time()
