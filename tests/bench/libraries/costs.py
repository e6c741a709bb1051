"""Measures what a client's idle objects cost a node, alone and in large numbers."""

import asyncio
import contextlib
import statistics
from pathlib import Path

from company.application import Application
from runner.driver import Command

from .testbed import (
    SETTLE_SECONDS,
    Testbed,
    check_running,
    create_many,
    hold,
    now,
    register,
    testbed,
)

KINDS = ["lock", "waiter", "worker", "registration", "resolver"]
MANY = 300
# A multiple of each interval at which a client repeats a request.
SECONDS = 60


async def measure(library: str) -> str:
    costs = [_cost(library, kind, count) for kind in KINDS for count in (1, MANY)]
    return "\n  ".join(["per object of a client that has 1 or many", *await asyncio.gather(*costs)])


async def _cost(library: str, kind: str, count: int) -> str:
    async with testbed("single") as bed:
        await bed.request("POST", "/v1/locks/taken/acquire?ttl=10m")
        client = await bed.connect(library)
        own_sockets = _sockets(bed)
        running = [await _create(client, kind, "first")]
        # The first object also loads the code that all of them use.
        await asyncio.sleep(2)
        memory = await bed.metric("memory_resident_bytes")
        running += await create_many(count - 1, lambda number: _create(client, kind, f"n{number}"))
        await asyncio.sleep(SETTLE_SECONDS)
        entries, connections = await bed.metric("raft_applied_index"), []
        requests, began = await _requests(bed), now()
        for second in range(4, SECONDS + 1, 4):
            await asyncio.sleep(began + second - now())
            connections.append(_sockets(bed) - own_sockets)
        requests = await _requests(bed) - requests
        entries = await bed.metric("raft_applied_index") - entries
        memory = await bed.metric("memory_resident_bytes") - memory
        check_running(*filter(None, running))
        return (
            f"{kind:<12} {count:>4}: connections={statistics.median(connections) / count:.2f}"
            f" requests/s={requests / SECONDS / count:.2f}"
            f" entries/s={entries / SECONDS / count:.2f}"
            + (f" memory={memory / (count - 1) / 1000:.1f}kB" if count == MANY else "")
        )


def _sockets(bed: Testbed) -> int:
    assert bed.nodes[0].process
    count = 0
    for file in Path(f"/proc/{bed.nodes[0].process.pid}/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            count += file.readlink().name.startswith("socket:")
    return count


async def _requests(bed: Testbed) -> float:
    lines = (await bed.call("GET", "/metrics")).body.decode().splitlines()
    counters = [line for line in lines if line.startswith("coracle_http_requests_total{")]
    return sum(float(line.split()[-1]) for line in counters if "/metrics" not in line)


async def _create(client: Application, kind: str, name: str) -> Command | None:
    """Creates one object, and returns the command that must keep running."""
    match kind:
        case "lock":
            return await hold(client, name)
        case "registration":
            await register(client, "fleet", name)
            return None
        case "resolver":
            await client.call("pick", service=name)
            return None
    # Nothing reports that these have begun to wait. A burst would leave the node with more memory.
    await asyncio.sleep(0.08)
    if kind == "waiter":
        return client.driver.send("hold", {"kind": "lock", "name": "taken", "wait_ms": 600_000})
    return client.driver.send("work", {"queue": "jobs", "concurrency": 1})
