"""Starts real nodes on loopback, for the tests that need three of them, TLS or tokens."""

import json
import os
import socket
import subprocess
import time
from urllib.request import ProxyHandler, build_opener

from coracle_client.testing.server import find_binary

DEADLINE = 90


def wait_for(condition):
    """Returns the first true result of `condition`."""
    end = time.monotonic() + DEADLINE
    while not (result := condition()):
        assert time.monotonic() < end, "the condition did not come true"
        time.sleep(0.1)
    return result


class Cluster:
    def __init__(self, directory):
        self.directory, self.nodes, self._reserved = directory, {}, []
        self._environment = {k: v for k, v in os.environ.items() if not k.startswith("CORACLE_")}

    def start(self, count, *flags):
        """Starts the nodes without waiting for them. `nodes` has their processes by address."""
        peers = {f"n{number + 1}": self.reserve_address() for number in range(count)}
        members = ",".join(f"{name}={peer}" for name, peer in peers.items())
        for name, peer in peers.items():
            address = self.reserve_address()
            command = [find_binary(), "serve", "--name", name, "--data", name, *flags]
            command += ["--listen", address, "--peer-listen", peer, "--initial-cluster", members]
            command += ["--threads", "1", "--segment-bytes", "4MiB", "--log-level", "error"]
            self.nodes[address] = subprocess.Popen(
                command, cwd=self.directory, env=self._environment
            )

    def reserve_address(self):
        """While its socket is open, Linux lets a node bind the port but gives it to no one else."""
        holder = socket.socket()
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.bind(("127.0.0.1", 0))
        self._reserved.append(holder)
        return f"127.0.0.1:{holder.getsockname()[1]}"

    def command(self, *arguments):
        command = [find_binary(), *arguments]
        subprocess.run(command, cwd=self.directory, env=self._environment, check=True)

    def leader(self):
        """Returns the leader's address, or `None` if there is no leader yet."""
        for address in self.nodes:
            try:
                url = f"http://{address}/v1/cluster"
                with build_opener(ProxyHandler({})).open(url, timeout=10) as response:
                    view = json.load(response)
            except OSError:
                continue
            if view.get("leader") == view["member_id"]:
                return address
        return None

    def close(self):
        for process in self.nodes.values():
            process.kill()
            process.wait()
        for holder in self._reserved:
            holder.close()
