"""Counts the locks that clients keep while the cluster serves few requests."""

import asyncio
import signal

from runner.driver import Command

from .testbed import create_many, hold, now, testbed

SECONDS = 35
# Locks, and requests per second. Each rate is enough to renew every lock twice per TTL by itself.
LOADS = [(600, 80), (150, 20)]
CLIENTS = 50
CLIENTS_RATES = [40, 25, 10]
STARVED_LOCKS = 600
# In each second, a starved node runs for this long.
STARVED_SECONDS = 0.1


async def measure(library: str) -> str:
    return "; ".join([await _throttled(library, 1, locks, rate) for locks, rate in LOADS])


async def many_clients(library: str) -> str:
    """Gives each lock its own client, so that renewals cannot share requests."""
    return "; ".join([await _throttled(library, CLIENTS, CLIENTS, rate) for rate in CLIENTS_RATES])


async def _throttled(library: str, clients: int, locks: int, rate: int) -> str:
    async with testbed() as bed:
        proxy = await bed.proxy()
        holders = [await bed.connect(library, proxy.urls.values()) for _ in range(clients)]
        held = await create_many(locks, lambda n: hold(holders[n % clients], f"l{n}"))

        proxy.throttle(rate)
        before = len(proxy.requests)
        await asyncio.sleep(SECONDS)
        requests = len(proxy.requests) - before
        return f"{_kept(held)} of {locks} locks kept at {rate} requests/s, with {requests} requests"


async def starved(library: str) -> str:
    """Takes most of a real node's time away."""
    async with testbed("single") as bed:
        client = await bed.connect(library)
        held = await create_many(STARVED_LOCKS, lambda number: hold(client, f"l{number}"))

        process = bed.nodes[0].process
        assert process
        end = now() + SECONDS
        while now() < end:
            process.send_signal(signal.SIGSTOP)
            await asyncio.sleep(1 - STARVED_SECONDS)
            process.send_signal(signal.SIGCONT)
            await asyncio.sleep(STARVED_SECONDS)
        return f"{_kept(held)} of {STARVED_LOCKS} locks kept"


def _kept(held: list[Command]) -> int:
    return sum(command.reply is None for command in held)
