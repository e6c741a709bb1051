"""Starts Redis on loopback, for Celery's own tests and for the benchmark."""

import contextlib
import subprocess
from collections.abc import Iterator

import redis
from cluster import Cluster, wait_for


@contextlib.contextmanager
def redis_server(cluster: Cluster, *flags: str) -> Iterator[int]:
    """Yields the port. The data is in the cluster's directory."""
    port = int(cluster.reserve_address().split(":")[1])
    command = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", "", *flags]

    def responds() -> bool:
        with contextlib.suppress(redis.ConnectionError), redis.Redis("127.0.0.1", port) as client:
            return client.ping()
        return False

    with subprocess.Popen(command, cwd=cluster.directory, stdout=subprocess.DEVNULL) as process:
        try:
            wait_for(responds)
            yield port
        finally:
            process.kill()
