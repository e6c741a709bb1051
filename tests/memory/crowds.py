"""Sends a node more clients of one kind than fit. It must serve those that do, and survive."""

import asyncio
import base64
import collections
import contextlib
import itertools
import json
from pathlib import Path

from runner.nodes import Ports

from . import idle, trial
from .client import BUSY, CutOff, Failure, require_success
from .limit import Limit
from .resources import FILLS
from .server import MIB, Server

KIB = 1024
# Below `--max-waiters` and `--max-streams`, so that memory is the only limit.
MOST_IDLE = 9_000
READERS = 200
VALUE = b"x" * 10_000


def _base64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def _json(**fields: object) -> bytes:
    return json.dumps(fields).encode()


_TINY_MESSAGES = _json(items=[{"value": "x"}] * 1000)
_PUTS = [{"op": "put", "key": f"k{n}", "value": "x"} for n in range(128)]
_ETCD_PUTS = [{"requestPut": {"key": _base64(f"k{n}")}} for n in range(128)]
_COMBINED = _json(
    sends=[{"headers": {"idempotency-key": f"#-{n}"}, "base64": "eA=="} for n in range(100)]
)
_RECEIPTS = _json(receipts=[f"r1:1-{n}.2" for n in range(100)])
_SESSIONS = _json(sessions=[{"id": f"{n + 1:016x}"} for n in range(500)])
_LOCKS = _json(items=[{"name": f"#-{n}"} for n in range(32)])
# The routes that take a list. A `#` in a body becomes a number that no other request has.
BATCHES: dict[str, tuple[str, bytes]] = {
    "send_batches": ("POST /v1/queues/jobs/batch", _TINY_MESSAGES),
    "publish_batches": ("POST /v1/topics/news/batch", _TINY_MESSAGES),
    "combined_sends": ("POST /v1/queues/jobs/combined", _COMBINED),
    "combined_publishes": ("POST /v1/topics/news/combined", _COMBINED),
    "acks": ("POST /v1/queues/jobs/ack", _RECEIPTS),
    "nacks": ("POST /v1/queues/jobs/nack", _RECEIPTS),
    "renewals": ("POST /v1/queues/jobs/renew", _RECEIPTS),
    "session_renewals": ("POST /v1/renewals", _SESSIONS),
    "lock_sets": ("POST /v1/locks?ttl=1m", _LOCKS),
    "transactions": ("POST /v1/txn", _json(then=_PUTS)),
    "etcd_transactions": ("POST /v3/kv/txn", _json(success=_ETCD_PUTS, failure=_ETCD_PUTS)),
}

# The write that stores one value, and the read that returns all of them.
READS: dict[str, tuple[str, str, bytes]] = {
    "key_lists": ("PUT /v1/kv/k#", "GET /v1/kv?limit=1000", b""),
    "key_histories": ("PUT /v1/kv/k", "GET /v1/kv?key=k&history=true&limit=1000", b""),
    "queue_lists": ("POST /v1/queues/q/messages", "GET /v1/queues/q/messages?limit=1000", b""),
    "topic_reads": ("POST /v1/topics/t/messages", "GET /v1/topics/t/messages?limit=1000", b""),
    "etcd_ranges": ("PUT /v1/kv/k#", "POST /v3/kv/range", _json(key="aw==", range_end="bA==")),
}

CASES = [*idle.KINDS, *BATCHES, *READS, "subscribers"]


async def run(case: str, limit: Limit, directory: Path, ports: Ports) -> None:
    server = Server("n1", directory, ports, limit)
    try:
        await server.start()
        lock = json.loads((await server.call("POST /v1/locks/held/acquire?ttl=24h")).body)
        tasks = [
            asyncio.create_task(_crowd(server, case)),
            asyncio.create_task(_check(server, lock["session"])),
        ]
        done, running = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        for task in running:
            task.cancel()
        await asyncio.gather(*done)
        peak = server.take_peak()
    finally:
        server.close()

    print(f"  peak: {peak // MIB} MiB")
    if peak > limit.size:
        raise Failure(f"the node exceeded {limit.size // MIB} MiB")


async def _crowd(server: Server, case: str) -> None:
    if case in idle.KINDS:
        await _idle(server, case)
    elif case in BATCHES:
        await _produce(server, case)
    elif case in READS:
        await _read(server, case)
    else:
        await _fan_out(server)


async def _check(server: Server, session: str) -> None:
    """Keeps checking health and renewing a session on new connections, as behind a balancer."""
    while server.node.is_running():
        for target in ("GET /readyz", f"POST /v1/sessions/{session}/renew"):
            with contextlib.closing(server.connect()) as connection:
                response = await connection.attempt(target)
            if b"overloaded" in response.body:
                raise Failure(f"{target} was rejected")
        await asyncio.sleep(0.5)
    raise Failure("the node was killed")


async def _idle(server: Server, kind: str) -> None:
    """Opens idle clients until the node is full, and then lets the data claim their memory."""
    with contextlib.ExitStack() as stack:
        writers = [stack.enter_context(contextlib.closing(server.connect())) for _ in range(4)]
        for writer in writers:
            await writer.expect("GET /version")

        served = await idle.open_until_rejected(server, kind, MOST_IDLE, stack)
        print(f"{kind}: {served} are served with {server.memory() // MIB} MiB")
        if served < min(MOST_IDLE, server.limit.size // (64 * KIB)):
            raise Failure("the node rejected clients that fit")

        await trial.fill(writers, *FILLS["values"])
        closed = await server.metric("connections_shed_total")
        print(f"  {closed:.0f} connections are closed while the quota fills")


async def _produce(server: Server, case: str) -> None:
    """Lets more producers than there is memory for each send a few batches at once."""
    target, body = BATCHES[case]
    producers = [server.connect() for _ in range(min(4000, server.limit.size // (200 * KIB)))]
    for producer in producers:
        await producer.attempt("GET /version")

    statuses: collections.Counter[int] = collections.Counter()
    bodies = (body.replace(b"#", b"%d" % number) for number in itertools.count())
    for _ in range(3):
        attempts = [it.attempt(target, next(bodies)) for it in producers]
        for response in await asyncio.gather(*attempts):
            if response.status not in (*BUSY, trial.QUOTA_EXCEEDED):
                require_success(target, response)
            statuses[response.status] += 1

    for producer in producers:
        producer.close()
    print(f"{case}: responses by status: {dict(statuses)}")
    if min(statuses) >= 300:
        raise Failure("no batch was accepted")


async def _read(server: Server, case: str) -> None:
    """Lets a fleet read the same large response at once. Each client retries until it has it."""
    write, target, body = READS[case]
    count = min(800, server.limit.size // (320 * KIB))
    with contextlib.closing(server.connect()) as connection:
        for number in range(count):
            await connection.expect(write.replace("#", str(number)), VALUE)

    await _read_all(server, case, [target] * READERS, body)


async def _fan_out(server: Server) -> None:
    """Publishes one large message, of which each waiting subscriber gets a copy."""
    subscriptions = [f"/v1/topics/t/subscriptions/s{number}" for number in range(READERS)]
    for subscription in subscriptions:
        await server.call(f"PUT {subscription}", b"{}")

    async def publish() -> None:
        while await server.metric("parked_requests") < READERS:
            await asyncio.sleep(0.1)
        await server.call("POST /v1/topics/t/messages", b"x" * MIB)

    receives = [f"POST {subscription}/receive?wait=5m&ack=true" for subscription in subscriptions]
    await asyncio.gather(_read_all(server, "subscribers", receives, b""), publish())


async def _read_all(server: Server, case: str, targets: list[str], body: bytes) -> None:
    """Sends all requests at once, and retries each until it has its large response."""
    rejections = itertools.count()

    async def read(target: str) -> None:
        with contextlib.closing(server.connect()) as connection:
            while (response := await connection.attempt(target, body)).status in BUSY:
                if isinstance(response, CutOff):
                    raise Failure("a response was cut off")
                next(rejections)
                await asyncio.sleep(0.2)
        require_success(target, response)
        if len(response.body) < MIB:
            raise Failure(f"the response has only {len(response.body)} bytes")

    async with asyncio.timeout(600):
        await asyncio.gather(*(read(target) for target in targets))
    print(f"{case}: {len(targets)} are served after {next(rejections)} rejections")
