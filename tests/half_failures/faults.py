"""The matrix of faults, which the simulator runs in full (tests/sim/src/drill/half_failure.rs)."""

import signal
from collections.abc import Iterator
from contextlib import contextmanager

from .machines import PEER_PORT, Machine, run

DIRECTIONS = {"inbound": ["input"], "outbound": ["output"], "both": ["input", "output"]}
# The packets that a firewall rule drops.
DROPPED = {
    "packets": "",
    "connections": f"tcp dport {PEER_PORT}",
    "new-connections": "tcp flags & (syn | ack) == syn",
    "large-packets": "meta length gt 1450",
}
# Less than the large writes need.
THROTTLE = ["root", "tbf", "rate", "100kbit", "burst", "4kb", "latency", "400ms"]

NETWORK = [
    f"{direction}-{traffic}" for direction in DIRECTIONS for traffic in [*DROPPED, "throttled"]
]
NAMES = [*NETWORK, "hung-disk", "frozen"]


@contextmanager
def inject(fault: str, machine: Machine) -> Iterator[None]:
    """A network fault lasts as long as the namespaces.

    The others end with the block, so that the node can exit.
    """
    assert machine.process
    if fault == "hung-disk":
        run("fsfreeze", "--freeze", str(machine.disk))
    elif fault == "frozen":
        machine.process.send_signal(signal.SIGSTOP)
    else:
        _impair_network(machine, *fault.split("-", 1))
    try:
        yield
    finally:
        if fault == "hung-disk":
            run("fsfreeze", "--unfreeze", str(machine.disk))


def _impair_network(machine: Machine, direction: str, traffic: str) -> None:
    hooks = DIRECTIONS[direction]
    if traffic == "throttled":
        if "input" in hooks:
            run("tc", "qdisc", "add", "dev", f"peers-{machine.name}", *THROTTLE)
        if "output" in hooks:
            run(*machine.inside("tc", "qdisc", "add", "dev", "peers", *THROTTLE))
        return
    dropped = DROPPED[traffic]
    rules = {
        "input": f'iifname "peers" {dropped} drop',
        "output": f'oifname "peers" {dropped} drop',
    }
    chains = [
        f"chain {hook} {{\ntype filter hook {hook} priority 0\n{rules[hook]}\n}}\n"
        for hook in hooks
    ]
    run(*machine.inside("nft", "-f", "-"), script=f"table ip fault {{\n{''.join(chains)}}}\n")
