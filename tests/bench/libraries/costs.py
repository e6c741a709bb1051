"""Measures what a client's idle objects cost a node, alone and in large numbers."""

import asyncio
import statistics

from company.application import Application
from runner.driver import Command

from .testbed import SETTLE_SECONDS, check_running, hold, register, testbed

KINDS = ["lock", "waiter", "worker", "registration", "resolver"]
MANY = 2000
# A multiple of each interval at which a client repeats a request.
SECONDS = 40


async def measure(library: str) -> str:
    lines = ["for each object of a client that has 1 or many"]
    for kind in KINDS:
        lines += await asyncio.gather(*(_cost(library, kind, count) for count in (1, MANY)))
    return "\n  ".join(lines)


async def _cost(library: str, kind: str, count: int) -> str:
    async with testbed("single") as bed:
        await bed.request("POST", "/v1/locks/taken/acquire?ttl=10m")
        client, relay = await bed.connect_relayed(library)
        memory = await bed.metric("memory_resident_bytes")
        running = []
        for number in range(count):
            running += await _create(client, kind, f"object-{number}")
        await asyncio.sleep(SETTLE_SECONDS)
        entries, connections = await bed.metric("raft_applied_index"), []
        relay.requests.clear()
        for _ in range(SECONDS):
            await asyncio.sleep(1)
            connections.append(len(relay.connections))
        requests = len(relay.requests)
        entries = await bed.metric("raft_applied_index") - entries
        memory = await bed.metric("memory_resident_bytes") - memory
        check_running(*running)
        return (
            f"{kind:<12} {count:>4}: connections={statistics.median(connections) / count:.2f}"
            f" requests/s={requests / SECONDS / count:.2f}"
            f" entries/s={entries / SECONDS / count:.2f}"
            + (f" memory={memory / count / 1000:.1f}kB" if count == MANY else "")
        )


async def _create(client: Application, kind: str, name: str) -> list[Command]:
    """Creates one object, and returns the commands that must keep running."""
    match kind:
        case "lock":
            return [await hold(client, name)]
        case "registration":
            await register(client, "fleet", name)
            return []
        case "resolver":
            await client.call("pick", service=name)
            return []
    # Nothing reports that these have begun to wait. A burst would leave the node with more memory.
    await asyncio.sleep(0.005)
    if kind == "waiter":
        return [client.driver.send("hold", {"kind": "lock", "name": "taken", "wait_ms": 600_000})]
    return [client.driver.send("work", {"queue": "jobs", "concurrency": 1})]
