"""Fills a node with one resource type, and then overloads, backs up, restarts and rejoins it."""

import asyncio
import contextlib
import itertools
import json
import os
import signal
from pathlib import Path

from runner.nodes import Ports

from . import soak
from .client import DISCONNECTED, Connection, Failure, require_success
from .limit import Limit
from .resources import FILLS
from .server import MIB, Server

QUOTA_EXCEEDED = 507
LARGE = os.urandom(MIB)
# This fills the read buffer of a connection.
MEDIUM = os.urandom(60_000)
WAITS = (
    "POST /v1/locks/held/acquire?ttl=1h&wait=10m",
    "GET /v1/kv/quiet?watch=true",
    "GET /v1/topics/quiet/messages?wait=10m",
)


async def run(kind: str, limit: Limit, rounds: int, directory: Path, ports: Ports) -> None:
    """Before the fill, `rounds` of the soak leave the records of finished work."""
    leader = Server("n1", directory, ports, limit, "--keep-log-entries", "10")
    learner = Server("n2", directory, ports, limit, "--join", leader.node.url, "--learner")
    peaks: dict[str, int] = {}
    try:
        await leader.start()
        if rounds:
            await soak.run_rounds(leader, range(rounds))
            peaks["soak"] = leader.take_peak()

        lock = json.loads((await leader.call("POST /v1/locks/held/acquire?ttl=24h")).body)
        await leader.call("PUT /v1/kv/large", LARGE)
        await leader.call("PUT /v1/kv/medium", MEDIUM)

        count = await fill([leader.connect() for _ in range(32)], *FILLS[kind])
        used = await leader.metric("state_bytes")
        print(f"{kind}: {count} requests use {used / MIB:.0f} MiB of quota")
        peaks["fill"] = leader.take_peak()

        await _overload(leader, lock["session"])
        peaks["overload"] = leader.take_peak()

        await leader.call("GET /v1/snapshot")
        peaks["backup"] = leader.take_peak()

        await _write_log(leader)
        leader.node.kill()
        await leader.start()
        peaks["restart"] = leader.take_peak()

        await learner.start()
        peaks["join"] = learner.take_peak()

        await _catch_up(leader, learner)
        peaks["catch up"] = learner.take_peak()

        await _rejoin(leader, learner)
        peaks["rejoin"] = learner.take_peak()
        peaks["send snapshots"] = leader.take_peak()
    finally:
        leader.close()
        learner.close()
        print("  peaks in MiB:", ", ".join(f"{step} {peak // MIB}" for step, peak in peaks.items()))

    if max(peaks.values()) > limit.size:
        raise Failure(f"a node exceeded {limit.size // MIB} MiB")


async def fill(writers: list[Connection], target: str, body: bytes) -> int:
    """Repeats a request until the quota rejects it, and returns how often it was sent."""
    numbers = itertools.count()

    async def write(connection: Connection) -> None:
        with contextlib.closing(connection):
            while True:
                response = await connection.call(target.replace("#", f"name-{next(numbers)}"), body)
                if response.status == QUOTA_EXCEEDED:
                    return
                require_success(target, response)

    await asyncio.gather(*(write(writer) for writer in writers))
    return next(numbers)


async def _overload(server: Server, session: str) -> None:
    """Exceeds the limit of connections, while clients write as fast as they can and one renews."""
    writers = [server.connect() for _ in range(128)]
    for writer in writers:
        await writer.expect("GET /version")

    # A connection that has received a medium request takes more than this.
    most = min(server.limit.size // len(MEDIUM), int(await server.metric("connections_max")))
    idle = [server.connect() for _ in range(most)]
    await asyncio.gather(*(_park(idle[n::16]) for n in range(16)))

    writes = asyncio.gather(
        *(_repeat(writer, "PUT /v1/kv/large", LARGE) for writer in writers[:32]),
        *(_repeat(writer, "PUT /v1/kv/medium", MEDIUM) for writer in writers[32:]),
    )
    renewal = f"POST /v1/sessions/{session}/renew"
    while not writes.done():
        with contextlib.closing(server.connect()) as connection:
            require_success(renewal, await connection.attempt(renewal))
        await asyncio.wait([writes], timeout=0.5)
    await writes

    for connection in writers + idle:
        connection.close()
    if not await server.metric("connections_refused_total"):
        raise Failure("the connection limit was not reached")


async def _park(connections: list[Connection]) -> None:
    for connection, wait in zip(connections, itertools.cycle(WAITS)):
        # A pooled connection keeps the buffers of its earlier requests.
        await connection.attempt("PUT /v1/kv/medium", MEDIUM)
        with contextlib.suppress(*DISCONNECTED):
            await connection.send(wait)


async def _repeat(connection: Connection, target: str, body: bytes) -> None:
    for _ in range(6):
        await connection.attempt(target, body)


async def _write_log(server: Server) -> None:
    for _ in range(50):
        await server.call("PUT /v1/kv/medium", MEDIUM)


async def _catch_up(leader: Server, learner: Server) -> None:
    """Makes the learner fetch a log of large values."""
    assert learner.node.process
    learner.node.process.send_signal(signal.SIGSTOP)
    for _ in range(120):
        await leader.call("PUT /v1/kv/large", LARGE)

    learner.node.process.send_signal(signal.SIGCONT)
    await learner.call("GET /v1/locks?limit=1")


async def _rejoin(leader: Server, learner: Server) -> None:
    """Makes the learner replace its full state with a snapshot."""
    for _ in range(5):
        learner.node.kill()
        await _purge_log(leader)
        # The leader retains its log until the learner has been silent for 15 s.
        await asyncio.sleep(16)
        await _purge_log(leader)

        await learner.start()
        if await learner.metric("snapshots_installed_total"):
            return
    raise Failure("the learner never needed a snapshot")


async def _purge_log(server: Server) -> None:
    await _write_log(server)
    # A backup writes a checkpoint, after which the log is purged.
    await server.call("GET /v1/snapshot")
