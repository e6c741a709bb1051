"""Opens clients that wait for something that never happens."""

import asyncio
import contextlib
from dataclasses import dataclass

from .client import DISCONNECTED, Connection
from .server import Server

STEP = 100
_ETCD_WATCH = b'{"create_request":{"key":"cXVpZXQ="}}'

_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
_HEADERS = 1
_PRIORITY = 2
_SETTINGS = 4
_END_OF_HEADERS_AND_STREAM = 5


@dataclass(frozen=True)
class Kind:
    target: str
    # The metric that counts these clients.
    metric: str
    body: bytes = b""
    # How many share one HTTP/2 connection. With 0, each has an HTTP/1.1 connection.
    multiplexed: int = 0


_WATCH = "GET /v1/kv/quiet?watch=true"
KINDS: dict[str, Kind] = {
    "idle_watches": Kind(_WATCH, "watch_streams"),
    "idle_receives": Kind("POST /v1/queues/quiet/receive?wait=10m", "parked_requests"),
    "lock_waiters": Kind("POST /v1/locks/held/acquire?ttl=1h&wait=10m", "parked_requests"),
    "etcd_watches": Kind("POST /v3/watch", "watch_streams", _ETCD_WATCH),
    "http2_streams": Kind(_WATCH, "watch_streams", multiplexed=STEP),
    "http2_connections": Kind(_WATCH, "watch_streams", multiplexed=1),
}


async def open_until_rejected(
    server: Server, name: str, most: int, stack: contextlib.ExitStack
) -> int:
    """Returns how many clients the node serves, up to `most`. They stay until `stack` closes."""
    kind = KINDS[name]
    monitor = stack.enter_context(contextlib.closing(server.connect()))
    rejected_before = await _rejected(server, monitor)

    for opened in range(STEP, most + 1, STEP):
        for _ in range(STEP // (kind.multiplexed or 1)):
            connection = stack.enter_context(contextlib.closing(server.connect()))
            with contextlib.suppress(*DISCONNECTED):
                await _open(connection, kind)

        async with asyncio.timeout(300):
            while (served := int(await server.metric(kind.metric, monitor))) < opened:
                if await _rejected(server, monitor) > rejected_before:
                    return served
                await asyncio.sleep(0.05)
    return most


async def _rejected(server: Server, monitor: Connection) -> float:
    metrics = await server.metrics(monitor)
    counts = ("rejected_requests_total", "connections_refused_total", "connections_shed_total")
    return sum(value for name, value in metrics.items() if name.startswith(counts))


async def _open(connection: Connection, kind: Kind) -> None:
    if not kind.multiplexed:
        await connection.send(kind.target, kind.body)
        return

    method, path = kind.target.split()
    fields = {":method": method, ":scheme": "http", ":path": path, ":authority": "localhost"}
    head = b"".join(b"\0" + _string(name) + _string(value) for name, value in fields.items())
    streams = range(1, 2 * kind.multiplexed, 2)
    requests = [_frame(_HEADERS, _END_OF_HEADERS_AND_STREAM, stream, head) for stream in streams]
    await connection.write(b"".join([_PREFACE, _frame(_SETTINGS, 0, 0, b""), *requests]))
    # The node closes a connection that stays silent after a ping.
    connection.keep_sending(_frame(_PRIORITY, 0, 1, bytes(5)))


def _string(text: str) -> bytes:
    return bytes([len(text)]) + text.encode()


def _frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    return len(payload).to_bytes(3) + bytes([kind, flags]) + stream.to_bytes(4) + payload
