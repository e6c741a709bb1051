"""Puts the nodes behind one URL, as the two kinds of Kubernetes Service do."""

import asyncio
import contextlib
import random
from pathlib import Path

from half_failures.machines import CLIENT_PORT, OWN_ADDRESS, run
from runner import wire
from runner.balancer import Balancer, Target
from runner.names import HOST
from runner.nodes import Node

from .servers import Servers

KINDS = ["balancer", "name"]
URL = f"http://{HOST}:{CLIENT_PORT}"
NODE_SETTINGS = {"CORACLE_ALLOWED_HOST": HOST}
# The readiness probe of the Helm chart.
PROBE_PERIOD = 2
PROBE_TIMEOUT = 3
FAILURE_THRESHOLD = 3


async def start(
    kind: str, servers: Servers, logs: Path, cleanup: contextlib.AsyncExitStack
) -> None:
    """Makes `URL` lead to a TCP load balancer, or resolve to the addresses of all nodes."""
    addresses = [machine.host("clients") for machine in servers.machines.values()]
    if kind == "balancer":
        await _balance(servers, cleanup)
        addresses = [OWN_ADDRESS]

    records = "".join(f"{address} {HOST}\n" for address in addresses)
    (logs / "hosts").write_text(f"127.0.0.1 localhost\n{records}")
    run("mount", "--bind", str(logs / "hosts"), "/etc/hosts")


async def _balance(servers: Servers, cleanup: contextlib.AsyncExitStack) -> None:
    """Sends each connection to a ready node. Open connections stay when a node fails its probe."""
    failures = dict.fromkeys(servers.nodes, 0)

    async def probe(node: Node) -> None:
        while True:
            failures[node] = 0 if await _is_ready(servers, node) else failures[node] + 1
            await asyncio.sleep(PROBE_PERIOD)

    def choose() -> Target:
        ready = [node for node, count in failures.items() if count < FAILURE_THRESHOLD]
        node = random.choice(ready or servers.nodes)
        return servers.machines[node.name].host("clients"), CLIENT_PORT

    for node in servers.nodes:
        cleanup.callback(asyncio.create_task(probe(node)).cancel)
    balancer = Balancer()
    cleanup.push_async_callback(balancer.close)
    await balancer.listen(choose, OWN_ADDRESS, CLIENT_PORT)


async def _is_ready(servers: Servers, node: Node) -> bool:
    try:
        async with asyncio.timeout(PROBE_TIMEOUT):
            return (await servers.call("GET", "/readyz?exclude=space", node=node)).status == 200
    except wire.CONNECTION_ERRORS:
        return False
