"""Launches nodes on loopback, for all of the repository's Python tests."""

import socket
import subprocess
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path

from . import processes

# Flags that make a node cheap to start and to run.
SMALL = ("--threads", "1", "--segment-bytes", "4MiB")


class Ports:
    """Reserves ports until it is closed."""

    def __init__(self) -> None:
        self._holders: list[socket.socket] = []

    def reserve(self) -> int:
        """Returns a port that refuses connections unless a node listens on it.

        While its socket is open, Linux lets a node bind the port but assigns it to no one else.
        """
        holder = socket.socket()
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind(("127.0.0.1", 0))
        self._holders.append(holder)
        return int(holder.getsockname()[1])

    def close(self) -> None:
        for holder in self._holders:
            holder.close()


@dataclass(eq=False)
class Node:
    """A running or stopped node. It runs in `directory`, which also has its log."""

    name: str
    directory: Path
    port: int
    peer_port: int
    process: subprocess.Popen[bytes] | None = None
    is_up: bool = True
    environment: dict[str, str] = field(default_factory=dict)

    @property
    def address(self) -> str:
        return f"127.0.0.1:{self.port}"

    @property
    def peer(self) -> str:
        return f"127.0.0.1:{self.peer_port}"

    @property
    def url(self) -> str:
        return f"http://{self.address}"

    @property
    def log(self) -> Path:
        return self.directory / f"{self.name}.log"

    def serve(self, binary: str, *flags: str, data: str = "") -> None:
        """Starts Coracle without waiting for it. `data` defaults to the node's name."""
        command = [binary, "serve", "--name", self.name, "--data", data or self.name, *flags]
        self.spawn([*command, "--listen", self.address, "--peer-listen", self.peer])

    def spawn(self, command: list[str]) -> None:
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                [*processes.DIE_WITH_PARENT, *command],
                cwd=self.directory,
                env=processes.environment(self.environment),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )

    def is_running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def kill(self) -> None:
        """Sends SIGKILL, and waits until the process has exited."""
        if self.process:
            self.process.kill()
            self.process.wait()
            self.process = None


def new_nodes(count: int, directory: Path, ports: Ports) -> list[Node]:
    """Returns the nodes n1, n2 and so on, which are not started yet."""
    return [Node(f"n{n + 1}", directory, ports.reserve(), ports.reserve()) for n in range(count)]


def initial_cluster(nodes: Iterable[Node], scheme: str = "") -> list[str]:
    """Returns the flag that bootstraps a cluster of these nodes."""
    return ["--initial-cluster", ",".join(f"{node.name}={scheme}{node.peer}" for node in nodes)]
