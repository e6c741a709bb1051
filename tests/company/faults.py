"""Injects faults. Each one ends by itself, and any two can overlap."""

import asyncio
import contextlib
import functools
import os
import signal
from pathlib import Path
from random import Random
from subprocess import Popen

from half_failures import faults as half
from runner import wire
from runner.matching import Failure
from runner.nodes import Node

from .programs import Programs
from .servers import PATIENCE, Servers

# Each of these is one of the listed faults of tests/half_failures.
HALF_FAILURES = {
    "one_way_loss": ["inbound-packets", "outbound-packets"],
    "blocked_connections": [name for name in half.NETWORK if name.endswith("connections")],
    "lost_large_packets": [name for name in half.NETWORK if name.endswith("large-packets")],
    "throttle": [name for name in half.NETWORK if name.endswith("throttled")],
    "hung_disk": ["hung-disk"],
    "stall": ["frozen"],
}
NAMES = ["outage", "client_stall", "kill", "rolling_restart", "replace"]
NAMES += ["backlog", "full_disk", "wrong_clock", *HALF_FAILURES]


class Faults:
    def __init__(self, servers: Servers, programs: Programs) -> None:
        self._servers, self._programs = servers, programs
        self._nodes = servers.nodes
        self.restartable = self._nodes.copy()
        # Only one fault at a time stops and starts nodes.
        self._restarting = asyncio.Lock()

    async def inject(self, names: list[str], random: Random) -> None:
        leader = await self._servers.leader()
        async with asyncio.TaskGroup() as group:
            for name in names:
                own = Random(random.random())
                group.create_task(
                    self.half_failure(own, name, leader, is_alone=len(names) == 1)
                    if name in HALF_FAILURES
                    else getattr(self, name)(own)
                )
                await asyncio.sleep(random.uniform(0, 3))

    async def half_failure(self, random: Random, name: str, leader: Node, is_alone: bool) -> None:
        """Impairs one node. If the other two are healthy, all programs must work meanwhile."""
        fault, followers = random.choice(HALF_FAILURES[name]), self._others(leader)
        victim = random.choice([leader, random.choice(followers)])
        networks = random.choice([["peers"], ["peers", "clients"]])
        place = f", towards {' and '.join(networks)}" if fault in half.NETWORK else ""
        print(f"  {fault} on {victim.name} ({'leader' if victim is leader else 'follower'}){place}")
        with half.inject(fault, self._servers.machines[victim.name], networks):
            async with asyncio.TaskGroup() as group:
                writer = group.create_task(self._write_large_values(self._others(victim)[0]))
                await asyncio.sleep(random.uniform(1, 30))
                if is_alone:
                    await self._check_work_without(victim, half.is_reported(fault))
                writer.cancel()

    async def outage(self, random: Random) -> None:
        """Stalls a majority for longer than the default TTL."""
        nodes = random.sample(self._nodes, random.randint(2, 3))
        await _pause([node.process for node in nodes], random.uniform(20, 30))

    async def client_stall(self, random: Random) -> None:
        await _pause([*self._programs.processes], random.uniform(1, 30))

    async def kill(self, random: Random) -> None:
        nodes = _some(self.restartable, random)
        async with self._restarting:
            for node in nodes:
                await self._servers.kill(node)
            await asyncio.sleep(random.uniform(1, 60))
            await asyncio.gather(*map(self._servers.resume, nodes))

    async def rolling_restart(self, _: Random) -> None:
        async with self._restarting:
            for node in self.restartable:
                assert node.process
                node.is_up = False
                node.process.terminate()
                await asyncio.wait_for(asyncio.to_thread(node.process.wait), PATIENCE)
                await self._servers.resume(node)

    async def replace(self, random: Random) -> None:
        async with self._restarting:
            await self._servers.replace(random.choice(self.restartable))

    async def backlog(self, _: Random) -> None:
        """Fills the quota with messages, which must stop nothing but other messages."""
        request, accepted = self._servers.request, 0
        send = functools.partial(self._fill, "POST", "/v1/queues/bulk/messages")
        for size in 1 << 18, 1 << 13, 1 << 8:
            accepted += await send(size, "quota_exceeded")
        # The producer keeps taking any space that the other programs free.
        async with asyncio.TaskGroup() as group:
            check = group.create_task(self._programs.check_progress(with_messages=False))
            while not check.done():
                accepted += await send(1, "quota_exceeded")
                await asyncio.sleep(0.1)
        if (length := (await request("GET", "/v1/queues/bulk"))["length"]) < accepted:
            raise Failure(f"the backlog has {length} of {accepted} messages")
        await request("DELETE", "/v1/queues/bulk", also=404)

    async def full_disk(self, random: Random) -> None:
        """Fills all disks, and frees them one by one."""
        fillers = [self._servers.disk(node) / "filler" for node in random.sample(self._nodes, 3)]
        for filler in fillers:
            await asyncio.to_thread(_fill_disk, filler)
        # The log has space in reserve. Another fault may keep it from running out.
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(30):
                await self._fill("PUT", "/v1/kv/upload", 1 << 18, "disk_full")
                print("  writes are rejected with disk_full")
        for filler in fillers:
            await asyncio.sleep(random.uniform(1, 20))
            await asyncio.to_thread(filler.unlink)

    async def wrong_clock(self, random: Random) -> None:
        nodes, offset = _some(self._nodes, random), random.choice([-7200, -90, 90, 7200])
        print(f"  by {offset} s")
        for node in nodes:
            self._servers.set_clock(node, offset)
        await asyncio.sleep(random.uniform(10, 30))
        for node in nodes:
            self._servers.set_clock(node, 0)

    def _others(self, node: Node) -> list[Node]:
        return [other for other in self._nodes if other is not node]

    async def _write_large_values(self, node: Node) -> None:
        """Writes more than a packet holds, and faster than a throttle allows."""
        while True:
            with contextlib.suppress(*wire.CONNECTION_ERRORS):
                async with asyncio.timeout(1):
                    await self._servers.call("PUT", "/v1/kv/large", b"x" * 2048, node=node)
            await asyncio.sleep(0.1)

    async def _check_work_without(self, victim: Node, is_reported: bool) -> None:
        witness, now = self._others(victim)[0], asyncio.get_running_loop().time
        began = now()
        await self._programs.check_progress(node=witness)
        print(f"  all programs worked meanwhile, within {now() - began:.0f} s")
        # This shows that the fault has taken effect.
        while is_reported:
            members = (await self._servers.request("GET", "/v1/summary", node=witness))["members"]
            if any(it.get("problem") for it in members if it["name"] == victim.name):
                return
            if now() > began + PATIENCE:
                raise Failure(f"the summary does not name {victim.name}: {members}")
            await asyncio.sleep(1)

    async def _fill(self, method: str, target: str, size: int, code: str) -> int:
        """Writes until the error `code`, and returns the number of accepted writes."""
        accepted = 0
        async with asyncio.timeout(PATIENCE):
            while True:
                reply = await self._servers.request(method, target, "x" * size, also=507)
                if reply.get("code") == code:
                    return accepted
                accepted += "code" not in reply
                await asyncio.sleep(1 if "code" in reply else 0.02)


def _fill_disk(filler: Path) -> None:
    """Takes all free space. It blocks while the disk hangs."""
    with filler.open("wb", buffering=0) as file:
        for size in 1 << 20, 1 << 12:
            with contextlib.suppress(OSError):
                while True:
                    os.posix_fallocate(file.fileno(), filler.stat().st_size, size)


def _some(nodes: list[Node], random: Random) -> list[Node]:
    chosen = random.sample(nodes, random.randint(1, len(nodes)))
    print("  on", *(node.name for node in chosen))
    return chosen


async def _pause(
    processes: list[asyncio.subprocess.Process | Popen[bytes] | None], seconds: float
) -> None:
    print(f"  for {seconds:.0f} s")
    for number, duration in (signal.SIGSTOP, seconds), (signal.SIGCONT, 0):
        for process in processes:
            if process and process.returncode is None:
                process.send_signal(number)
        await asyncio.sleep(duration)
