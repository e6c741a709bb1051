"""Measures the client. Comparisons alternate between their two sides, and report medians."""

import asyncio
import contextlib
import http.client
import json
import os
import socket
import subprocess
import tempfile
import time
from collections.abc import Awaitable, Callable, Iterator
from statistics import median

import aiohttp
import etcd3

from coracle_client import AsyncCoracle, Coracle
from coracle_client.testing import Server

PAIRS = 50
CALLS = 40
CYCLE_PAIRS = 10
CYCLES = 30
LOCKS = 1000
HOLD_SECONDS = 10
TARGET = "/v1/kv/bench?format=json"


def measure(clock: Callable[[], float], times: int, action: Callable[[], object]) -> float:
    start = clock()
    for _ in range(times):
        action()
    return (clock() - start) / times


async def measure_async(action: Callable[[], Awaitable[object]]) -> float:
    start = time.process_time()
    for _ in range(CALLS):
        await action()
    return (time.process_time() - start) / CALLS


def report_cpu(name: str, library: str, pairs: list[tuple[float, float]]) -> None:
    ours, bare = (median(side) * 1e6 for side in zip(*pairs[1:], strict=True))
    ratio = median(a / b for a, b in pairs[1:])
    print(f"{name} CPU per get: {ours:.0f} us, {library} {bare:.0f} us, ratio {ratio:.2f}")


def sync_calls(client: Coracle, url: str) -> None:
    with contextlib.closing(http.client.HTTPConnection(url.removeprefix("http://"))) as connection:

        def bare() -> None:
            connection.request("GET", TARGET)
            json.loads(connection.getresponse().read())

        sides = (lambda: client.kv.get("bench"), bare)
        pairs = [[measure(time.process_time, CALLS, it) for it in sides] for _ in range(PAIRS + 1)]
    report_cpu("sync", "http.client", [(ours, theirs) for ours, theirs in pairs])


async def async_calls(url: str) -> None:
    async with AsyncCoracle(url) as client, aiohttp.ClientSession() as session:

        async def bare() -> None:
            async with session.get(url + TARGET) as response:
                json.loads(await response.read())

        pairs = [
            (await measure_async(lambda: client.kv.get("bench")), await measure_async(bare))
            for _ in range(PAIRS + 1)
        ]
    report_cpu("asyncio", "aiohttp", pairs)


async def hold_locks(url: str) -> None:
    """Uses `async with`, the costlier form, which also polls for the loss of each lock."""
    async with AsyncCoracle(url) as client:
        granted, release = asyncio.Semaphore(0), asyncio.Event()

        async def hold(name: str) -> None:
            async with client.lock(name, ttl=15):
                granted.release()
                await release.wait()

        holders = []
        for index in range(LOCKS):
            holders.append(asyncio.create_task(hold(f"held-{index}")))
            if index % 10 == 9:
                for _ in range(10):
                    await granted.acquire()
        await asyncio.sleep(2)
        cpu, wall = time.process_time(), time.monotonic()
        await asyncio.sleep(HOLD_SECONDS)
        share = (time.process_time() - cpu) / (time.monotonic() - wall)
        release.set()
        await asyncio.gather(*holders)  # It raises if a lock was lost.
    print(f"holding {LOCKS} locks with a 15 s TTL: {share:.1%} of a core")


@contextlib.contextmanager
def etcd_client() -> Iterator[etcd3.Etcd3Client]:
    with socket.create_server(("127.0.0.1", 0)) as a, socket.create_server(("127.0.0.1", 0)) as b:
        port, peer_port = a.getsockname()[1], b.getsockname()[1]
    url, peer_url = f"http://127.0.0.1:{port}", f"http://127.0.0.1:{peer_port}"
    with tempfile.TemporaryDirectory() as data:
        command = [
            os.environ["CORACLE_ETCD_BIN"],
            f"--data-dir={data}",
            f"--listen-client-urls={url}",
            f"--advertise-client-urls={url}",
            f"--listen-peer-urls={peer_url}",
            f"--initial-advertise-peer-urls={peer_url}",
            f"--initial-cluster=default={peer_url}",
        ]
        with subprocess.Popen(command, stderr=subprocess.DEVNULL) as process:
            try:
                with etcd3.client("127.0.0.1", port, timeout=10) as client:
                    for _ in range(100):
                        with contextlib.suppress(etcd3.exceptions.ConnectionFailedError):
                            client.put("ready", "")
                            break
                        time.sleep(0.1)
                    yield client
            finally:
                process.terminate()


def lock_cycles(client: Coracle) -> None:
    def cycle(lock: contextlib.AbstractContextManager[object]) -> None:
        with lock:
            pass

    with etcd_client() as etcd:
        # Both clients create a session, or lease, for each acquisition.
        sides = (lambda: cycle(client.lock("cycle")), lambda: cycle(etcd.lock("cycle", ttl=15)))
        pairs = [
            [1 / measure(time.monotonic, CYCLES, it) for it in sides]
            for _ in range(CYCLE_PAIRS + 1)
        ]
    ours, theirs = (median(side) for side in zip(*pairs[1:], strict=True))
    ratio = median(a / b for a, b in pairs[1:])
    print(f"lock cycles per second: {ours:.0f}, etcd3 on etcd {theirs:.0f}, ratio {ratio:.2f}")


def main() -> None:
    with Server() as server, Coracle(server.url) as client:
        client.kv.put("bench", "a small value")
        sync_calls(client, server.url)
        asyncio.run(async_calls(server.url))
        asyncio.run(hold_locks(server.url))
        lock_cycles(client)


if __name__ == "__main__":
    main()
