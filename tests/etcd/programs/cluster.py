"""Three nodes on loopback, whose leader can be killed.

They run CORACLE_BIN. With SUBJECT=etcd they run etcd, which shows whether a test's expectations are correct.
"""

import fcntl
import os
import random
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

import requests

T = TypeVar("T")

# The timeout in seconds for any expected event. Only a failing test waits this long.
PATIENCE = 240


def soon(what: str, look: Callable[[], T | None], despite: type[Exception] = OSError) -> T:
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
    """Reserves a port until this process exits, using the scheme of tests/src/ports.rs."""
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


class Node:
    def __init__(self, name: str, folder: Path) -> None:
        self.name = name
        self.folder = folder
        self.port = reserve_port()
        self.address = f"127.0.0.1:{self.port}"
        self.url = f"http://{self.address}"
        self.peer = f"127.0.0.1:{reserve_port()}"
        self.process: subprocess.Popen[bytes] | None = None

    def start(self, founders: list["Node"]) -> None:
        data = str(self.folder / self.name)
        if os.environ.get("SUBJECT") == "etcd":
            etcd = f"{os.environ['ETCD_BIN']}/etcd"
            scheme = "http://"
            line = [etcd, "--data-dir", data, "--listen-client-urls", self.url, "--advertise-client-urls", self.url]
            line += ["--listen-peer-urls", scheme + self.peer, "--initial-advertise-peer-urls", scheme + self.peer]
        else:
            scheme = ""
            line = [os.environ["CORACLE_BIN"], "serve", "--data", data]
            line += ["--listen", self.address, "--peer-listen", self.peer]
        line += ["--name", self.name, "--initial-cluster", ",".join(f"{n.name}={scheme}{n.peer}" for n in founders)]
        with (self.folder / f"{self.name}.log").open("ab") as log:
            self.process = subprocess.Popen(line, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def kill(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()
            self.process = None

    def ids(self) -> tuple[str, str | None]:
        """Returns the node's ID and its leader's ID, once it serves a linearizable read."""
        assert self.process and self.process.poll() is None, f"{self.name} has ended"
        requests.post(f"{self.url}/v3/kv/range", json={"key": "AA=="}, timeout=5).raise_for_status()
        answer = requests.post(f"{self.url}/v3/maintenance/status", json={}, timeout=5)
        answer.raise_for_status()
        return answer.json()["header"]["member_id"], answer.json().get("leader")


class Cluster:
    def __init__(self, folder: Path) -> None:
        self.nodes = [Node(f"n{number}", folder) for number in (1, 2, 3)]

    def start(self) -> None:
        """Starts the stopped nodes, and puts the leader first in `nodes`, where most clients connect."""
        for node in self.nodes:
            if not node.process:
                node.start(self.nodes)
        leader = self.leader()
        self.nodes.sort(key=lambda node: node is not leader)

    def leader(self) -> Node:
        """Returns the leader that all running nodes agree on."""

        def agreed() -> Node | None:
            told = {node: node.ids() for node in self.nodes if node.process}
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
