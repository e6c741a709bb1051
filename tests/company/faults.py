"""Injects faults. Each one ends by itself, and any two can overlap."""

import asyncio
import contextlib
import functools
import signal
from random import Random
from subprocess import Popen

from runner.matching import Failure
from runner.nodes import Node

from .programs import Programs
from .servers import PATIENCE, Servers

NAMES = ["stall", "outage", "client_stall", "kill", "rolling_restart", "replace"]
NAMES += ["backlog", "full_disk", "wrong_clock"]


class Faults:
    def __init__(self, servers: Servers, programs: Programs) -> None:
        self._servers, self._programs = servers, programs
        self._nodes = servers.nodes
        self.restartable = self._nodes.copy()
        # Only one fault at a time stops and starts nodes.
        self._restarting = asyncio.Lock()

    async def inject(self, names: list[str], random: Random) -> None:
        async with asyncio.TaskGroup() as group:
            for name in names:
                group.create_task(getattr(self, name)(Random(random.random())))
                await asyncio.sleep(random.uniform(0, 3))

    async def stall(self, random: Random) -> None:
        await _pause([random.choice(self._nodes).process], random.uniform(1, 30))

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
            with filler.open("wb", buffering=0) as file, contextlib.suppress(OSError):
                while file.write(bytes(1 << 20)):
                    await asyncio.sleep(0)
        # The log has space in reserve. Another fault may keep it from running out.
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(30):
                await self._fill("PUT", "/v1/kv/upload", 1 << 18, "disk_full")
                print("  writes are rejected with disk_full")
        for filler in fillers:
            await asyncio.sleep(random.uniform(1, 20))
            filler.unlink()

    async def wrong_clock(self, random: Random) -> None:
        nodes, offset = _some(self._nodes, random), random.choice([-7200, -90, 90, 7200])
        print(f"  by {offset} s")
        for node in nodes:
            self._servers.set_clock(node, offset)
        await asyncio.sleep(random.uniform(10, 30))
        for node in nodes:
            self._servers.set_clock(node, 0)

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
