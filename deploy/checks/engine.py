"""Emulates what Docker or a kubelet provides for a container: a network, host names, a read-only root, a user and PID 1.

Nothing is cleaned up, so the calling process must have its own mount, network and PID namespaces.
"""

import http.client
import itertools
import json
import os
import signal
import subprocess
import time
from pathlib import Path

PATIENCE = 90


def run(*words):
    return subprocess.run([str(word) for word in words], check=True, stdout=subprocess.PIPE, text=True).stdout


def soon(what, look):
    end = time.monotonic() + PATIENCE
    while not look():
        assert time.monotonic() < end, f"timed out waiting until {what}"
        time.sleep(0.1)


class Engine:
    """One image, and a bridge for its containers."""

    def __init__(self, program, folder):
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
        run("ip", "link", "add", "name", "switch", "up", "type", "bridge")
        run("ip", "address", "add", "192.0.2.1/24", "dev", "switch")
        self.numbers = itertools.count(2)
        self.names = {}
        self.containers = []

    def call(self, address, *names):
        """Make these host names resolve to the address in all containers."""
        self.names.update(dict.fromkeys(names, address))
        new = self.hosts.with_suffix(".new")
        new.write_text("127.0.0.1 localhost\n" + "".join(f"{at} {name}\n" for name, at in self.names.items()))
        new.replace(self.hosts)


class Container:
    """A container that starts on construction, at an address that no other container has used."""

    def __init__(self, engine, *, names, variables, arguments, volumes, user):
        number = next(engine.numbers)
        self.engine, self.user = engine, user
        self.network, self.address = f"net{number}", f"192.0.2.{number}"
        self.root, self.log = engine.folder / f"root{number}", engine.folder / f"log{number}"
        self.variables = dict(text.split("=", 1) for text in engine.image["Env"]) | variables
        run("ip", "netns", "add", self.network)
        run("ip", "link", "add", "name", self.network, "type", "veth", "peer", "name", "eth0", "netns", self.network)
        run("ip", "link", "set", "dev", self.network, "master", "switch", "up")
        run("ip", "-n", self.network, "address", "add", f"{self.address}/24", "dev", "eth0")
        for device in ("lo", "eth0"):
            run("ip", "-n", self.network, "link", "set", "dev", device, "up")
        engine.call(self.address, *names)
        self.root.mkdir()
        run("mount", "--bind", "-o", "ro", engine.root, self.root)
        for path, volume in volumes.items():
            Path(f"{engine.root}{path}").mkdir(exist_ok=True)
            run("mount", "--bind", volume, f"{self.root}{path}")
        line = self.line(engine.image["Entrypoint"] + (arguments or engine.image["Cmd"]))
        with self.log.open("w") as log:
            self.process = subprocess.Popen(line, env=self.variables, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        engine.containers.append(self)

    def line(self, words):
        user, group = self.user
        inside = ["--pid", "--fork", "--mount-proc", f"--root={self.root}", f"--setuid={user}", f"--setgid={group}"]
        return ["/usr/bin/nsenter", f"--net=/run/netns/{self.network}", "/usr/bin/unshare", *inside, *words]

    def execute(self, *words):
        """Run a command in the container, like `docker exec`."""
        return subprocess.run(self.line(words), env=self.variables, capture_output=True, text=True, timeout=PATIENCE * 2)

    def coracle(self, *words):
        done = self.execute("coracle", "--timeout", f"{PATIENCE}s", *words)
        assert done.returncode == 0, done
        return done.stdout.strip()

    def status_of(self, port, path, host=None, token=None):
        """The HTTP status of a request from outside the container, or `None` if there is no response."""
        return self.answer(port, path, host, token)[0]

    def answer(self, port, path, host=None, token=None):
        headers = ({"Host": host} if host else {}) | ({"Authorization": f"Bearer {token}"} if token else {})
        connection = http.client.HTTPConnection(self.address, port, timeout=10)
        try:
            connection.request("GET", path, headers=headers)
            response = connection.getresponse()
            return response.status, response.read().decode()
        except (OSError, http.client.HTTPException):
            return None, ""
        finally:
            connection.close()

    def terminate(self):
        os.kill(int(run("pgrep", "--parent", self.process.pid)), signal.SIGTERM)

    def ended(self):
        assert self.process.wait(PATIENCE) == 0
        assert "is not a setting" not in self.log.read_text()
        run("ip", "link", "delete", "dev", self.network)
