"""Compares Celery's tasks per second on one Coracle node and on Redis with `appendfsync always`.

Usage: bench.py [ROUNDS [TASKS]]

A round sends tasks from one thread to a worker with four processes, and reads all results. The two
sides alternate, so that other load affects both.
"""

import contextlib
import statistics
import sys
import tempfile
import time
from pathlib import Path

from celery.result import ResultSet
from cluster import DEADLINE, Cluster, wait_for
from conftest import Deployment
from redis_server import redis_server


def measure(site: Deployment, tasks: int) -> float:
    start = time.perf_counter()
    results = ResultSet([site.send("echo", it) for it in range(tasks)], app=site.app)
    assert results.get(DEADLINE) == list(range(tasks))
    return tasks / (time.perf_counter() - start)


def main(rounds: int = 15, tasks: int = 300) -> None:
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        cluster = stack.enter_context(contextlib.closing(Cluster(directory)))
        cluster.start(1)
        redis = redis_server(cluster, "--appendonly", "yes", "--appendfsync", "always")
        addresses = {
            "coracle": wait_for(cluster.leader),
            "redis": f"127.0.0.1:{stack.enter_context(redis)}",
        }
        sites = {}
        for name, address in addresses.items():
            (directory / name).mkdir()
            site, url = Deployment(directory / name), f"{name}://{address}"
            transport = {"broker_transport": "redis"} if name == "redis" else {}
            site.configure(url, {"visibility_timeout": 30}, result_backend=url, **transport)
            stack.callback(site.start("-c", "4", "-l", "warning").kill)
            measure(site, 20)
            sites[name] = site
        rates: dict[str, list[float]] = {name: [] for name in sites}
        for number in range(rounds):
            for name in sorted(sites, reverse=number % 2 == 1):
                rates[name].append(measure(sites[name], tasks))
        rates["ratio"] = [ours / theirs for ours, theirs in zip(*rates.values(), strict=True)]
        for name, it in rates.items():
            print(f"{name}: median {statistics.median(it):.2f}, {min(it):.2f} to {max(it):.2f}")


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
