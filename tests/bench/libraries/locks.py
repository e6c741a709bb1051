"""Measures the connections and renewals of a client that holds many locks."""

import asyncio
import itertools
import time
from collections import defaultdict

from runner.matching import Failure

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
        ended = time.monotonic()
        check_running(*locks)
        renewals = defaultdict[str, list[float]](list)
        for sent, path in relay.requests:
            if path.endswith("/renew"):
                renewals[path].append(sent)
        if len(renewals) != LOCKS:
            raise Failure(f"{len(renewals)} sessions were renewed, for {LOCKS} locks")
        gap = max(
            later - earlier
            for times in renewals.values()
            for earlier, later in itertools.pairwise([began, *times, ended])
        )
        return f"at most {connections} connections, and {gap:.2f} s between a session's renewals"
