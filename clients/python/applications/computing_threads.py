"""Each of 16 threads holds a lock with the default TTL, and computes for twice that time."""

import sys
import time
from concurrent.futures import ThreadPoolExecutor

import coracle_client as cc

THREADS = 16
SECONDS = 30


def compute(client: cc.Coracle, name: str) -> None:
    with client.lock(name):  # Leaving the block raises if the lock was lost.
        end = time.monotonic() + SECONDS
        while time.monotonic() < end:
            sum(it * it for it in range(1000))


def main() -> None:
    interval = sys.getswitchinterval()
    with cc.Coracle() as client, ThreadPoolExecutor(THREADS) as pool:
        list(pool.map(compute, [client] * THREADS, (f"job-{it}" for it in range(THREADS))))
    assert sys.getswitchinterval() == interval


if __name__ == "__main__":
    main()
