"""Three nodes on loopback, whose leader can be killed.

They run CORACLE_BIN. With CORACLE_SUBJECT=etcd they run etcd, which shows whether a test's expectations are correct.
"""

import fcntl
import os
import random
import socket
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

import requests
from runner.nodes import Node, initial_cluster

# The timeout in seconds for any expected event. Only a failing test waits this long.
PATIENCE = 240


def soon[T](what: str, look: Callable[[], T | None], despite: type[Exception] = OSError) -> T:
    """Polls `look` and returns its first truthy result."""
    began = time.monotonic()
    last: object = None
    while time.monotonic() < began + PATIENCE:
        try:
            if found := look():
                print(f"after {time.monotonic() - began:.1f} s: {what}")
                return found
            last = found
        except despite as error:
            last = error
        time.sleep(0.1)
    raise AssertionError(f"not within {PATIENCE} s: {what}; last seen: {last!r}")


def reserve_port() -> int:
    """Reserves a port until this process exits, using the scheme of tests/support/src/ports.rs."""
    folder = Path(tempfile.gettempdir(), "coracle-test-ports")
    folder.mkdir(exist_ok=True)
    for port in random.sample(range(20_000, 30_000), 10_000):
        lock = os.open(folder / str(port), os.O_CREAT | os.O_RDONLY, 0o644)
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            socket.create_server(("127.0.0.1", port)).close()
        except OSError:
            os.close(lock)
        else:
            return port
    raise AssertionError("no free port")


def start_node(node: Node, members: list[Node]) -> None:
    if os.environ.get("CORACLE_SUBJECT") == "etcd":
        peer = f"http://{node.peer}"
        line = [f"{os.environ['CORACLE_ETCD_BIN']}/etcd", "--name", node.name, "--data-dir", node.name]
        line += ["--listen-client-urls", node.url, "--advertise-client-urls", node.url]
        line += ["--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer]
        node.spawn(line + initial_cluster(members, "http://"))
    else:
        node.serve(os.environ["CORACLE_BIN"], *initial_cluster(members))


def member_ids(node: Node) -> tuple[str, str | None]:
    """Returns the node's ID and its leader's ID, once it serves a linearizable read."""
    assert node.is_running(), f"{node.name} has ended"
    requests.post(f"{node.url}/v3/kv/range", json={"key": "AA=="}, timeout=5).raise_for_status()
    response = requests.post(f"{node.url}/v3/maintenance/status", json={}, timeout=5)
    response.raise_for_status()
    return response.json()["header"]["member_id"], response.json().get("leader")


class Cluster:
    def __init__(self, folder: Path) -> None:
        self.nodes = [Node(f"n{number}", folder, reserve_port(), reserve_port()) for number in (1, 2, 3)]

    def start(self) -> None:
        """Starts the stopped nodes, and puts the leader first in `nodes`, where most clients connect."""
        for node in self.nodes:
            if not node.process:
                start_node(node, self.nodes)
        leader = self.leader()
        self.nodes.sort(key=lambda node: node is not leader)

    def leader(self) -> Node:
        """Returns the leader that all running nodes agree on."""

        def agreed() -> Node | None:
            told = {node: member_ids(node) for node in self.nodes if node.process}
            leaders = {leader for _, leader in told.values()}
            return next((node for node, (own, _) in told.items() if leaders == {own}), None)

        return soon("the nodes agree on a leader", agreed)

    def kill_leader(self) -> None:
        """Kills the leader with `kill -9`, and returns when the other two have elected a new one."""
        self.leader().kill()
        self.leader()

    def urls(self) -> str:
        return ",".join(node.url for node in self.nodes)

    def stop(self) -> None:
        for node in self.nodes:
            node.kill()
