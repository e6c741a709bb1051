"""Scenarios in which pods freeze, or reach their memory limit."""

import contextlib
import http.client
import json
import socket
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

from commands import PATIENCE, request, soon

from .clients import clients
from .cluster import is_ready
from .installation import Installation
from .pods import Pod

LOCK_TTL = 10
MIB = 1 << 20
MEMORY_LIMIT = 256 * MIB
BUSY = (429, 503, 504)
QUOTA_EXCEEDED = 507
LARGE = "x" * MIB
BATCH = json.dumps({"items": [{"value": "x"}] * 200})
# Each request, its body, and the number of clients that repeat it.
OVERLOAD = [
    ("PUT /v1/kv/large", LARGE, 32),
    ("PUT /v1/kv/medium", "x" * 60_000, 96),
    ("POST /v1/queues/jobs/batch", BATCH, 256),
    ("GET /v1/kv/large", "", 32),
]
REPETITIONS = 10
FILLER = "x" * 12_000


def outlast_locks(site: Installation, pod: Pod) -> None:
    """Keep the pod frozen until a lock that was not renewed meanwhile would have expired."""
    path = f"/v1/kv/expires/{pod.name}"

    def status(query: str = "", put: str | None = None) -> int | None:
        return request(site.address, 7070, path + query, token=site.token, put=put)[0]

    with pod.frozen():
        soon("a key is written", lambda: status(f"?ttl={LOCK_TTL + 1}s", "yes") in (200, 201))
        soon("the pod is not ready", lambda: not is_ready(pod.state))
        soon("the key has expired", lambda: status() == 404)


def frozen(site: Installation) -> None:
    site.deploy()
    with clients(site, image="coracle:new", holders=10, ttl=LOCK_TTL):
        # Every holder is connected to one of the pods, so each holder is affected at least once.
        leader = site.leader()
        for pod in sorted(site.pods(), key=lambda it: it.name != leader):
            site.step(f"freeze {pod.name}; the leader is {site.leader()}")
            outlast_locks(site, pod)
            site.settle()


def send(site: Installation, target: str, body: str, count: int) -> list[int | None]:
    """Repeat a request on one connection, and return the statuses. `None` means no response."""
    method, path = target.split()
    headers = {"Authorization": f"Bearer {site.token}"}
    connection = http.client.HTTPConnection(site.address, 7070, timeout=PATIENCE)
    statuses: list[int | None] = []

    with contextlib.closing(connection):
        for _ in range(count):
            try:
                connection.request(method, path, body.encode(), headers)
                response = connection.getresponse()
                response.read()
                statuses.append(response.status)
            except OSError, http.client.HTTPException:
                connection.close()
                statuses.append(None)
    return statuses


def fill(site: Installation, name: str, size: float) -> None:
    """Write new keys until they have this many bytes, or the quota rejects one."""
    for number in range(int(size / len(FILLER))):
        (status,) = send(site, f"PUT /v1/kv/filler/{name}/{number}", FILLER, 1)
        if status == QUOTA_EXCEEDED:
            return
        assert status in (201, *BUSY), status


def open_watch(site: Installation) -> socket.socket:
    head = f"Host: coracle\r\nAuthorization: Bearer {site.token}\r\n"
    connection = socket.create_connection((site.address, 7070), PATIENCE)
    connection.sendall(f"GET /v1/kv/medium?watch=true HTTP/1.1\r\n{head}\r\n".encode())
    return connection


def overload(site: Installation) -> None:
    """Send all the requests at once, beside watchers that read nothing."""
    process = site.server(0).process()
    senders = [(target, body) for target, body, count in OVERLOAD for _ in range(count)]
    with contextlib.ExitStack() as watches, ThreadPoolExecutor(len(senders)) as pool:
        for _ in range(200):
            watches.enter_context(open_watch(site))
        results = [pool.submit(send, site, *it, REPETITIONS) for it in senders]
        statuses = Counter(status for it in results for status in it.result())

    site.step(f"the statuses were {dict(statuses)}")
    site.settle()
    assert process.exists(), "the server was killed"
    assert any(statuses[it] for it in BUSY), "the load was too light to be rejected"


def memory(site: Installation) -> None:
    limit = {"memory": str(MEMORY_LIMIT)}
    site.deploy(replicas=1, initialMembers=1, resources={"requests": limit, "limits": limit})
    pod = site.server(0)
    quota = pod.metrics()["coracle_quota_bytes"]
    assert quota <= MEMORY_LIMIT / 4, f"the quota ignores the pod's limit: {quota}"

    site.step(f"fill most of the quota of {quota / MIB:.0f} MiB, and overload the pod")
    soon("a write succeeds", site.write)
    assert send(site, "PUT /v1/kv/large", LARGE, 1) == [201]
    fill(site, "most", quota * 0.8)
    overload(site)

    site.step("fill the rest, and overload it again")
    fill(site, "rest", quota)
    assert pod.metrics()["coracle_state_bytes"] > quota * 0.95
    overload(site)

    site.step("free the quota")
    pod.coracle("kv", "delete", "--prefix", "filler/")
    soon("a write succeeds", site.write)
    site.assert_no_write_is_lost()
    site.settle()
