"""Runs a TCP load balancer that probes the nodes, as a Kubernetes Service does."""

import asyncio
import contextlib
import random

from half_failures.machines import CLIENT_PORT, OWN_ADDRESS
from runner import wire
from runner.balancer import Balancer, Target
from runner.nodes import Node

from .servers import Servers

# The readiness probe of the Helm chart.
PROBE_PERIOD = 2
PROBE_TIMEOUT = 3
FAILURE_THRESHOLD = 3


async def start(servers: Servers, cleanup: contextlib.AsyncExitStack) -> None:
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
