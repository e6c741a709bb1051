"""Sets up every way of reaching the nodes at once, so that each fault hits all of them."""

import contextlib
from dataclasses import dataclass, field
from pathlib import Path

from half_failures.machines import CLIENT_PORT, OWN_ADDRESS, SUBNETS, Machine, run

from . import balancer, proxies
from .servers import Servers

NAMES = ["direct", "balancer", "name", "nginx", "haproxy"]
# Both proxies listen on port 443 of all their addresses, so each needs a machine.
PROXY_MACHINES = {"nginx": 4, "haproxy": 5}
# What the manual tells the operator to set on each node.
NODE_SETTINGS = {
    "CORACLE_ALLOWED_HOST": "*.test",
    "CORACLE_TRUSTED_PROXY": ",".join(
        f"{SUBNETS['clients']}.{number}" for number in PROXY_MACHINES.values()
    ),
}


@dataclass
class Topology:
    """What a program needs to know to reach the nodes."""

    urls: list[str]
    settings: dict[str, str] = field(default_factory=dict)


async def start(
    servers: Servers, binary: str, logs: Path, cleanup: contextlib.AsyncExitStack
) -> dict[str, Topology]:
    """Starts the load balancer and the proxies, and returns the topologies by name."""
    await balancer.start(servers, cleanup)
    hosts = ["127.0.0.1 localhost", f"{OWN_ADDRESS} balancer.test"]
    hosts += [f"{machine.host('clients')} nodes.test" for machine in servers.machines.values()]
    # The last two are the two kinds of Kubernetes Service.
    topologies = {
        "direct": Topology(servers.urls),
        "balancer": Topology([f"http://balancer.test:{CLIENT_PORT}"]),
        "name": Topology([f"http://nodes.test:{CLIENT_PORT}"]),
    }

    for name, number in PROXY_MACHINES.items():
        machine = Machine(number, logs / name)
        host = f"{name}.test"
        authority = await proxies.start(name, host, machine, binary, cleanup)
        hosts.append(f"{machine.host('clients')} {host}")
        topologies[name] = Topology([f"https://{host}/coracle"], {"CORACLE_CACERT": str(authority)})

    (logs / "hosts").write_text("\n".join(hosts) + "\n")
    run("mount", "--bind", str(logs / "hosts"), "/etc/hosts")
    return topologies
