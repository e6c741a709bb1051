"""Starts real nodes on loopback, for the tests that need three of them, TLS or tokens."""

import json
import subprocess
import sys
import time
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

from runner.nodes import SMALL, Ports, initial_cluster, new_nodes
from runner.processes import environment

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
        self.directory, self.nodes, self._ports = Path(directory), {}, Ports()

    def start(self, count, *flags):
        """Starts the nodes without waiting for them. `nodes` has them by address."""
        nodes = new_nodes(count, self.directory, self._ports)
        flags = [*flags, *initial_cluster(nodes), *SMALL, "--log-level", "error"]
        for node in nodes:
            node.serve(find_binary(), *flags)
            self.nodes[node.address] = node

    def reserve_address(self):
        return f"127.0.0.1:{self._ports.reserve()}"

    def command(self, *arguments):
        command = [find_binary(), *arguments]
        subprocess.run(command, cwd=self.directory, env=environment({}), check=True)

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
        for node in self.nodes.values():
            node.kill()
            sys.stderr.write(node.log.read_text())
        self._ports.close()
