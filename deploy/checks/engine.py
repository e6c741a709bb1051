"""Emulates a container runtime: a network, host names, a read-only root, a user and PID 1.

The calling process must have its own mount, network and PID namespaces, which clean up after it.
"""

import contextlib
import http.client
import itertools
import json
import os
import signal
import subprocess
import time
from collections.abc import Callable, Sequence
from pathlib import Path

PATIENCE = 240
GATEWAY = "192.0.2.1"


def run(*words: object, stdin: str = "") -> str:
    return subprocess.check_output([str(word) for word in words], input=stdin, text=True)


def soon(what: str, look: Callable[[], object]) -> None:
    end = time.monotonic() + PATIENCE
    while not look():
        assert time.monotonic() < end, f"timed out waiting until {what}"
        time.sleep(0.5)


def request(
    address: str,
    port: int,
    path: str,
    host: str | None = None,
    token: str | None = None,
    put: str | None = None,
) -> tuple[int | None, str]:
    """Return the HTTP status and body. The status is `None` if there is no response."""
    headers = {"Host": host} if host else {}
    headers |= {"Authorization": f"Bearer {token}"} if token else {}
    with contextlib.closing(http.client.HTTPConnection(address, port, timeout=10)) as connection:
        try:
            connection.request("GET" if put is None else "PUT", path, put, headers)
            response = connection.getresponse()
            return response.status, response.read().decode()
        except (OSError, http.client.HTTPException):
            return None, ""


class Engine:
    """The image, and a bridge for containers."""

    def __init__(self, program: Path, folder: Path) -> None:
        self.folder = folder
        run("mount", "-t", "tmpfs", "tmpfs", "/run")
        run("mount", "-t", "tmpfs", "tmpfs", folder)
        run(Path(__file__).parent / "image", program, folder)
        self.image = json.loads((folder / "image.json").read_text())["Docker"]["config"]
        self.root = folder / "root"
        self.hosts = self.root / "etc/hosts"
        (self.root / "proc").mkdir(exist_ok=True)
        (self.root / "dev").mkdir(exist_ok=True)
        run("cp", "-a", "/dev/null", "/dev/urandom", self.root / "dev")
        # Without its own MAC address, a bridge changes it as ports come and go.
        run("ip", "link", "add", "switch", "address", "02:00:00:00:00:01", "up", "type", "bridge")
        run("ip", "address", "add", f"{GATEWAY}/24", "dev", "switch")
        self.addresses, self.numbers = itertools.count(), itertools.count()
        self.names: dict[str, str] = {}
        self.containers: list[Container] = []

    def call(self, address: str, *names: str) -> None:
        """Make these host names resolve to the address in all containers."""
        self.names.update(dict.fromkeys(names, address))
        new = self.hosts.with_suffix(".new")
        lines = "".join(f"{at} {name}\n" for name, at in self.names.items())
        new.write_text("127.0.0.1 localhost\n" + lines)
        new.replace(self.hosts)


class Network:
    """A network namespace, at an address that is used again only by the 250th after it."""

    def __init__(self, engine: Engine) -> None:
        number = next(engine.addresses)
        self.name, self.address = f"net{number}", f"192.0.2.{2 + number % 250}"
        self.enter = ["/usr/bin/nsenter", f"--net=/run/netns/{self.name}"]
        outside = f"""netns add {self.name}
            link add name {self.name} type veth peer name eth0 netns {self.name}
            link set dev {self.name} master switch up"""
        inside = f"""address add {self.address}/24 dev eth0
            link set dev lo up
            link set dev eth0 up
            route add default via {GATEWAY}"""
        run("ip", "-batch", "-", stdin=outside)
        run(*self.enter, "ip", "-batch", "-", stdin=inside)

    def disconnect(self) -> None:
        run("ip", "link", "delete", "dev", self.name)


class Container:
    """A container that starts on construction. `volumes` has directories and single files."""

    def __init__(
        self,
        engine: Engine,
        network: Network,
        *,
        variables: dict[str, str],
        command: list[str],
        volumes: dict[str, Path],
        user: Sequence[object],
    ) -> None:
        number = next(engine.numbers)
        self.engine, self.user, self.network, self.address = engine, user, network, network.address
        self.root, self.log = engine.folder / f"root{number}", engine.folder / f"log{number}"
        self.variables = dict(text.split("=", 1) for text in engine.image["Env"]) | variables
        self.root.mkdir()
        run("mount", "--bind", "-o", "ro", engine.root, self.root)
        for path, volume in volumes.items():
            if volume.is_dir():
                Path(f"{engine.root}{path}").mkdir(parents=True, exist_ok=True)
            else:
                Path(f"{engine.root}{path}").touch()
            run("mount", "--bind", volume, f"{self.root}{path}")
        line = self.line(command)
        with self.log.open("w") as log:
            self.process = subprocess.Popen(
                line, env=self.variables, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )
        engine.containers.append(self)

    def line(self, words: Sequence[str]) -> list[str]:
        user, group = self.user
        unshare = ["/usr/bin/unshare", "--pid", "--fork", "--mount-proc", f"--root={self.root}"]
        return [*self.network.enter, *unshare, f"--setuid={user}", f"--setgid={group}", *words]

    def execute(self, *words: str) -> subprocess.CompletedProcess[str]:
        """Run a command in the container, like `docker exec`."""
        line = self.line(words)
        return subprocess.run(
            line, env=self.variables, capture_output=True, text=True, timeout=PATIENCE * 2
        )

    def coracle(self, *words: str) -> str:
        done = self.execute("coracle", "--timeout", f"{PATIENCE}s", *words)
        assert done.returncode == 0, done
        return done.stdout.strip()

    def status_of(
        self, port: int, path: str, host: str | None = None, token: str | None = None
    ) -> int | None:
        return request(self.address, port, path, host, token)[0]

    def answer(self, port: int, path: str) -> tuple[int | None, str]:
        return request(self.address, port, path)

    def terminate(self, number: int = signal.SIGTERM) -> None:
        # The container may have just ended.
        with contextlib.suppress(subprocess.CalledProcessError, ProcessLookupError):
            os.kill(int(run("pgrep", "--parent", self.process.pid)), number)

    def ended(self) -> None:
        assert self.process.wait(PATIENCE) == 0
        assert "is not a setting" not in self.log.read_text()
        self.network.disconnect()
