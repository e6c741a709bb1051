"""Measures how soon a client resumes all its work after its node freezes."""

import asyncio
import contextlib
import random
import signal
from collections.abc import Awaitable

from company.application import Application
from runner.driver import Command
from runner.nodes import Node
from runner.timeline import DEADLINE

from .testbed import SETTLE_SECONDS, TTL_MS, Testbed, create_many, hold, next_event, now, testbed

POLL_SECONDS = 0.02
HOLDERS = 1000
ROUND_TRIP = 0.8


async def measure(library: str, setup: str = "nodes") -> str:
    lines = ["seconds until the other nodes accept writes, and until the client's work resumes"]
    for role in "leader", "follower":
        async with testbed() as bed:
            if role == "follower":
                bed.nodes.reverse()
            client = await bed.connect(library, await bed.urls(setup))
            times = await _freeze_first_node(bed, client)
        lines.append(f"{role:<8} " + " ".join(f"{name}={time:.2f}" for name, time in times.items()))
    return "\n  ".join(lines)


async def holders(library: str) -> str:
    """Counts the locks that one client with a single URL loses when the leader freezes."""
    lost = {setup: await _lost_locks(library, setup) for setup in ("balancer", "name")}
    return f"locks lost of {HOLDERS}: {_listed(lost)}"


async def _lost_locks(library: str, setup: str) -> int:
    async with testbed() as bed:
        client = await bed.connect(library, await bed.urls(setup))
        held = await create_many(HOLDERS, lambda number: hold(client, f"l{number}"))
        await asyncio.sleep(random.uniform(5, 10))

        await _freeze_leader(bed)
        return _count_lost(held)


async def distant_holders(library: str, kind: str = "three") -> str:
    """Counts a distant client's lost locks and new connections while two leaders freeze in turn."""
    async with testbed(kind) as bed:
        client, balancer = await bed.connect_distant(library)
        held = await create_many(HOLDERS, lambda number: hold(client, f"l{number}"))
        # Acquiring the locks at a distance would take minutes.
        balancer.round_trip = ROUND_TRIP

        lost = {}
        connections = {}
        for phase in "first", "second":
            await asyncio.sleep(SETTLE_SECONDS + random.uniform(0, 5))
            lost[f"before_{phase}"] = _count_lost(held)
            accepted = balancer.accepted
            await _freeze_leader(bed)
            lost[f"after_{phase}"] = _count_lost(held)
            connections[phase] = balancer.accepted - accepted
    return f"locks lost of {HOLDERS}: {_listed(lost)}; new connections: {_listed(connections)}"


def _listed(counts: dict[str, int]) -> str:
    return " ".join(f"{name}={count}" for name, count in counts.items())


async def _freeze_leader(bed: Testbed) -> None:
    """Returns when the leader has been frozen for longer than a TTL, and runs again."""
    leader = await bed.leader()
    assert leader.process
    leader.process.send_signal(signal.SIGSTOP)
    await asyncio.sleep(1.5 * TTL_MS / 1000)
    leader.process.send_signal(signal.SIGCONT)


def _count_lost(held: list[Command]) -> int:
    return sum(command.reply is not None for command in held)


async def _freeze_first_node(bed: Testbed, client: Application) -> dict[str, float]:
    victim, healthy, _ = bed.nodes
    holder = (await bed.request("POST", "/v1/locks/l/acquire?ttl=5m"))["session"]
    await client.call("put", key="call", text="before")
    await client.call("pick", service="web")
    watch = client.driver.send("watch", {"prefix": "config/"})
    waiter = client.driver.send("hold", {"kind": "lock", "name": "l", "wait_ms": 300_000})
    worker = client.driver.send("work", {"queue": "jobs", "concurrency": 1})
    await next_event(client, watch)
    async with asyncio.timeout(DEADLINE):
        while sum([await bed.metric("parked_requests", node) for node in bed.nodes]) < 2:
            await asyncio.sleep(0.1)
    # The freeze meets the client's probes at a random phase.
    await asyncio.sleep(random.uniform(2, 3))

    async def change_everything() -> None:
        await _accepts_writes(bed, healthy)
        times["cluster"] = now() - frozen
        await asyncio.gather(
            bed.request("PUT", "/v1/kv/config/a", "after", healthy),
            bed.request("POST", f"/v1/locks/l/release?session={holder}", "", healthy),
            bed.request("POST", "/v1/queues/jobs/messages", "job", healthy),
            bed.request("PUT", "/v1/services/web/instances/a", '{"address":"a"}', healthy),
        )

    async def resolve() -> None:
        while not (await client.call("pick", service="web"))["instance"]:
            await asyncio.sleep(POLL_SECONDS)

    async def record(name: str, resumed: Awaitable[object]) -> None:
        await resumed
        times[name] = now() - frozen

    assert victim.process
    victim.process.send_signal(signal.SIGSTOP)
    frozen = now()
    times = dict.fromkeys(["cluster", "call", "watch", "resolver", "waiter", "worker"], 0.0)
    async with asyncio.timeout(DEADLINE):
        await asyncio.gather(
            change_everything(),
            record("call", client.call("put", key="call", text="after")),
            record("watch", next_event(client, watch)),
            record("resolver", resolve()),
            record("waiter", next_event(client, waiter)),
            record("worker", next_event(client, worker)),
        )
    return times


async def _accepts_writes(bed: Testbed, node: Node) -> None:
    """Returns after the first write. One that went to a frozen leader is given up."""
    while True:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(0.25):
                if (await bed.call("PUT", "/v1/kv/probe", node=node)).status < 300:
                    return
            await asyncio.sleep(POLL_SECONDS)
