"""Measures resolvers while the instances of a large service are replaced."""

import asyncio
import statistics
from collections.abc import Awaitable, Callable

from company.application import Application
from runner.driver import Command
from runner.matching import Failure
from runner.timeline import DEADLINE

from .testbed import Testbed, check_running, create_many, hold, now, register, testbed

INSTANCES = 1000
PER_SECOND = 10
RESOLVERS = 500
SERVICE = "web"


class Fleet:
    """The service's instances, which one Go client registers and renews."""

    def __init__(self, client: Application) -> None:
        self._client = client
        self._registrations: list[Command] = []

    async def start(self) -> None:
        self._registrations = await create_many(
            INSTANCES, lambda number: register(self._client, SERVICE, f"old-{number}")
        )

    async def replace(self, count: int, check: Callable[[int], Awaitable[None]]) -> list[float]:
        """Returns the seconds from the start of each replacement until `check` has returned."""

        async def replace_one(number: int) -> float:
            began = now()
            # This call returns a second after the instance is gone.
            group.create_task(self._client.call("deregister", target=self._registrations[number]))
            await register(self._client, SERVICE, f"new-{number}")
            await check(number)
            return now() - began

        began, tasks = now(), []
        async with asyncio.TaskGroup() as group:
            for number in range(count):
                await asyncio.sleep(began + number / PER_SECOND - now())
                tasks.append(group.create_task(replace_one(number)))
        return [task.result() for task in tasks]


async def change_bytes(library: str) -> str:
    async with testbed() as bed:
        fleet = Fleet(await bed.connect("go"))
        await fleet.start()
        client, relay = await bed.connect_relayed(library)
        await client.call("pick", service=SERVICE)
        snapshot, count = relay.bytes, 50
        await fleet.replace(count, lambda number: _until_replaced(client, 0, number))
        return f"{(relay.bytes - snapshot) / (2 * count):.0f} B per change, {snapshot} B at first"


async def replacement(library: str) -> str:
    async with testbed() as bed:
        fleet = Fleet(await bed.connect("go"))
        await fleet.start()
        client = await bed.connect(library)
        for resolver in range(RESOLVERS):
            await client.call("pick", service=_spelling(resolver))
        if (streams := await bed.metric("watch_streams")) != RESOLVERS:
            raise Failure(f"the resolvers have {streams:.0f} streams at their node")
        lock = await hold(await bed.connect(library), "unrelated")
        delays = await fleet.replace(
            INSTANCES, lambda number: _until_replaced(client, number % RESOLVERS, number)
        )
        await _check_nothing_lost(bed, client, lock)
        median, late = statistics.median(delays), sum(delay > 1 for delay in delays)
        return f"nothing lost; seen in {median:.2f} s, at most {max(delays):.2f} s; {late} over 1 s"


async def _check_nothing_lost(bed: Testbed, client: Application, lock: Command) -> None:
    expected = {f"new-{number}" for number in range(INSTANCES)}
    for resolver in range(RESOLVERS):
        if wrong := expected ^ await _instances(client, resolver):
            raise Failure(f"resolver {resolver} is wrong about {sorted(wrong)}")
    check_running(lock)
    # A registration that expires comes back by itself.
    if expired := await bed.metric("sessions_expired_total"):
        raise Failure(f"{expired:.0f} sessions have expired")


def _spelling(resolver: int) -> str:
    """A driver has one resolver for each spelling of a name, and the server ignores the spaces."""
    return SERVICE + " " * resolver


async def _instances(client: Application, resolver: int) -> set[str]:
    """Two rotations include every instance."""
    picks = await client.call("picks", service=_spelling(resolver), count=2 * INSTANCES)
    return set(picks["counts"])


async def _until_replaced(client: Application, resolver: int, number: int) -> None:
    old, new, pause = f"old-{number}", f"new-{number}", 0.02
    async with asyncio.timeout(DEADLINE):
        while await _instances(client, resolver) & {old, new} != {new}:
            await asyncio.sleep(pause)
            # Polling must not overload a client that has fallen behind.
            pause *= 1.5
