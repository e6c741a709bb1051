"""Measures the connections and renewals of a client that holds many locks."""

import asyncio
import time

from .testbed import SETTLE_SECONDS, check_running, create_many, hold, testbed

LOCKS = 2000
SECONDS = 20


async def measure(library: str) -> str:
    async with testbed() as bed:
        client, relay = await bed.connect_relayed(library)
        locks = await create_many(LOCKS, lambda number: hold(client, f"lock-{number}"))
        await asyncio.sleep(SETTLE_SECONDS)
        relay.requests.clear()
        began, connections = time.monotonic(), 0
        while time.monotonic() < began + SECONDS:
            connections = max(connections, len(relay.connections))
            await asyncio.sleep(0.1)
        check_running(*locks)
        renewals = sum(path == "/v1/renewals" for _, path in relay.requests)
        return f"at most {connections} connections, and {renewals} renewal requests in {SECONDS} s"
