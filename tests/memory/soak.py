"""Runs every recipe with unique names, and requires that memory, quota and disk reach a plateau."""

import asyncio
import contextlib
from pathlib import Path

from runner.nodes import Ports

from .client import Connection, Failure
from .limit import Limit
from .resources import INSTANCE, YEARLY
from .server import MIB, Server

ROUNDS = 40_000
SAMPLES = 10
CLIENTS = 16
# The default log and history take gigabytes to fill.
SHORT_RETENTION = ("--history-bytes", "8MiB", "--keep-log-bytes", "1MiB", "--segment-bytes", "1MiB")

# Finished or abandoned work. Only what the manual calls permanent is deleted.
# `#` stands for a unique name, and `@` for the round's session.
STEPS: list[tuple[str, bytes]] = [
    ("PUT /v1/kv/#?ttl=1s", b"x"),
    ("POST /v1/locks/#/acquire?session=@", b""),
    ("POST /v1/locks/#-abandoned/acquire?ttl=1s", b""),
    ("POST /v1/semaphores/#/acquire?session=@&limit=2", b""),
    ("POST /v1/elections/#/campaign?session=@", b"x"),
    ("PUT /v1/groups/#/members/a?session=@", b"x"),
    ("PUT /v1/services/#/instances/a?session=@", INSTANCE),
    ("GET /v1/services/#/pick", b""),
    ("POST /v1/queues/#-reply/messages?ttl=1s", b"x"),
    ("POST /v1/queues/#/messages", b"x" * 200),
    ("POST /v1/queues/#/receive?ack=true", b""),
    ("PUT /v1/queues/#-parts", b'{"kind":"barrier","barrier":{"size":2}}'),
    ("POST /v1/queues/#-parts/messages?id=a", b"x"),
    ("DELETE /v1/queues/#-parts", b""),
    ("PUT /v1/topics/#/subscriptions/a", b"{}"),
    ("POST /v1/topics/#/messages?ttl=1s&key=a", b"x"),
    ("POST /v1/topics/#/subscriptions/a/receive", b""),
    ("DELETE /v1/topics/#/subscriptions/a", b""),
    ("PUT /v1/barriers/#", b'{"kind":"cyclic","parties":1}'),
    ("POST /v1/barriers/#/enter?id=a&session=@", b""),
    ("DELETE /v1/barriers/#", b""),
    ("PUT /v1/latches/#", b'{"count":1,"ttl":"1s"}'),
    ("POST /v1/counters/#/add", b""),
    ("DELETE /v1/counters/#", b""),
    ("POST /v1/fences/#/check?token=1", b""),
    ("DELETE /v1/fences/#", b""),
    ("POST /v1/rates/#/take?rate=1/1s", b""),
    ("PUT /v1/schedules/#", YEARLY),
    ("DELETE /v1/schedules/#", b""),
    ("DELETE /v1/sessions/@", b""),
]


async def run(rounds: int, limit: Limit, directory: Path, ports: Ports) -> None:
    server = Server("n1", directory, ports, limit, *SHORT_RETENTION)
    samples: dict[str, list[float]] = {"memory": [], "quota": [], "disk": []}
    try:
        await server.start()
        for sample in range(SAMPLES):
            numbers = range(sample * rounds // SAMPLES, (sample + 1) * rounds // SAMPLES)
            await run_rounds(server, numbers)

            samples["memory"].append(server.memory())
            samples["quota"].append(await server.metric("state_bytes"))
            samples["disk"].append(server.disk())
            sizes = ", ".join(f"{name} {values[-1] / MIB:.2f}" for name, values in samples.items())
            print(f"soak: MiB after {numbers.stop} rounds: {sizes}")

        if await server.metric("queue_dropped_messages") != rounds:
            raise Failure("the metrics do not count every lost reply")
    finally:
        server.close()

    for name, values in samples.items():
        if min(values[-2:]) > 1.1 * max(values[: SAMPLES * 6 // 10]):
            raise Failure(f"the use of {name} still grows")


async def run_rounds(server: Server, numbers: range) -> None:
    await asyncio.gather(*(_work(server, numbers[n::CLIENTS]) for n in range(CLIENTS)))
    await _await_expiry(server)


async def _work(server: Server, numbers: range) -> None:
    with contextlib.closing(server.connect()) as connection:
        for number in numbers:
            await _round(connection, f"job-{number:08}")


async def _round(connection: Connection, name: str) -> None:
    session = (await connection.expect("POST /v1/sessions?ttl=1h"))["id"]
    for target, body in STEPS:
        await connection.expect(target.replace("#", name).replace("@", session), body)


async def _await_expiry(server: Server) -> None:
    """Waits for a session that outlasts the TTLs in `STEPS`."""
    await server.call("POST /v1/sessions?ttl=3s")
    async with asyncio.timeout(300):
        while await server.metric("sessions"):
            await asyncio.sleep(0.5)
