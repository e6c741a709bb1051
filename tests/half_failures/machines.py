"""Gives each node its own network namespace and disk.

The calling process must have namespaces of its own.
"""

import subprocess
from dataclasses import dataclass
from pathlib import Path

CLIENT_PORT = 7070
PEER_PORT = 7071
# The subnet of each network. The nodes' client addresses are those of the manual's examples.
SUBNETS = {"clients": "10.0.0", "peers": "10.0.1"}
# The calling process's address in the clients' network.
OWN_ADDRESS = f"{SUBNETS['clients']}.254"


def run(*command: str, script: str | None = None) -> None:
    subprocess.run(command, input=script, text=True, check=True)


@dataclass
class Machine:
    """Peers and clients use separate interfaces, so that a fault can spare the clients."""

    number: int
    disk: Path
    process: subprocess.Popen[bytes] | None = None

    @property
    def name(self) -> str:
        return f"n{self.number}"

    def host(self, network: str) -> str:
        return f"{SUBNETS[network]}.{self.number}"

    @property
    def peer_address(self) -> str:
        return f"{self.host('peers')}:{PEER_PORT}"

    @property
    def client_address(self) -> str:
        return f"{self.host('clients')}:{CLIENT_PORT}"

    def inside(self, *command: str) -> list[str]:
        return ["ip", "netns", "exec", self.name, *command]

    def start(self, command: list[str]) -> None:
        with self.disk.with_suffix(".log").open("ab") as log:
            self.process = subprocess.Popen(self.inside(*command), stdout=log, stderr=log)

    def kill(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()


def create(count: int, directory: Path, disk_bytes: int = 4 << 30) -> list[Machine]:
    Path("/run/netns").mkdir(exist_ok=True)
    run("mount", "-t", "tmpfs", "tmpfs", "/run/netns")
    run("ip", "link", "set", "lo", "up")
    for bridge in SUBNETS:
        run("ip", "link", "add", "name", bridge, "up", "type", "bridge")
    run("ip", "address", "add", f"{OWN_ADDRESS}/24", "dev", "clients")
    machines = [Machine(number, directory / f"n{number}") for number in range(1, count + 1)]
    for machine in machines:
        connect(machine)
        _mount_disk(machine, disk_bytes)
    return machines


def connect(machine: Machine) -> None:
    run("ip", "netns", "add", machine.name)
    run(*machine.inside("ip", "link", "set", "lo", "up"))
    for bridge in SUBNETS:
        port = f"{bridge}-{machine.name}"
        other_end = ["peer", "name", bridge, "netns", machine.name]
        run("ip", "link", "add", "name", port, "up", "master", bridge, "type", "veth", *other_end)
        run(*machine.inside("ip", "address", "add", f"{machine.host(bridge)}/24", "dev", bridge))
        run(*machine.inside("ip", "link", "set", bridge, "up"))


def _mount_disk(machine: Machine, size: int) -> None:
    """A file system of its own can be frozen. It is unmounted when the mount namespace ends."""
    image = machine.disk.with_suffix(".img")
    with image.open("wb") as file:
        file.truncate(size)
    run(
        "mkfs.ext4",
        "-q",
        "-T",
        "default",
        "-m",
        "0",
        "-J",
        "size=16",
        "-E",
        "lazy_itable_init=1,lazy_journal_init=1",
        str(image),
    )
    machine.disk.mkdir()
    run("mount", "-o", "loop,noinit_itable", str(image), str(machine.disk))
    image.unlink()
