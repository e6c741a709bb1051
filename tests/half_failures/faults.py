"""The matrix of faults, which the simulator runs in full (tests/sim/src/drill/half_failure.rs)."""

import itertools
import signal
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager

from .machines import CLIENT_PORT, Machine, run

DIRECTIONS = {"inbound": ["input"], "outbound": ["output"], "both": ["input", "output"]}
# The packets that a firewall rule drops.
DROPPED = {
    "packets": "",
    # The ports at which nodes listen, and none of those from which they connect.
    "connections": f"tcp dport {CLIENT_PORT}-7999",
    "new-connections": "tcp flags & (syn | ack) == syn",
    "large-packets": "meta length gt 1450",
}
# Less than the large writes need.
THROTTLE = ["root", "tbf", "rate", "100kbit", "burst", "4kb", "latency", "400ms"]

NETWORK = [
    f"{direction}-{traffic}" for direction in DIRECTIONS for traffic in [*DROPPED, "throttled"]
]
NAMES = [*NETWORK, "hung-disk", "frozen"]


def is_reported(fault: str) -> bool:
    """Returns whether the summary must name a node that has this fault.

    A rule against new connections changes nothing yet, and a throttled node may keep up.
    """
    return not fault.endswith(("new-connections", "throttled"))


@contextmanager
def inject(fault: str, machine: Machine, networks: Iterable[str] = ("peers",)) -> Iterator[None]:
    """Keeps a fault in place during the block. Different faults can overlap, except throttles."""
    with ExitStack() as undo:
        if fault == "hung-disk":
            run("fsfreeze", "--freeze", str(machine.disk))
            undo.callback(run, "fsfreeze", "--unfreeze", str(machine.disk))
        elif fault == "frozen":
            assert machine.process
            machine.process.send_signal(signal.SIGSTOP)
            undo.callback(machine.process.send_signal, signal.SIGCONT)
        else:
            direction, traffic = fault.split("-", 1)
            for network, hook in itertools.product(networks, DIRECTIONS[direction]):
                undo.enter_context(
                    _throttle(machine, network, hook)
                    if traffic == "throttled"
                    else _drop(machine, network, hook, traffic)
                )
        yield


@contextmanager
def _throttle(machine: Machine, network: str, hook: str) -> Iterator[None]:
    """A queue only delays what leaves a device, so that for input is at the bridge's end."""
    if hook == "input":
        qdisc, device = ["tc", "qdisc"], f"{network}-{machine.name}"
    else:
        qdisc, device = machine.inside("tc", "qdisc"), network
    run(*qdisc, "add", "dev", device, *THROTTLE)
    try:
        yield
    finally:
        run(*qdisc, "delete", "dev", device, "root")


@contextmanager
def _drop(machine: Machine, network: str, hook: str, traffic: str) -> Iterator[None]:
    nft, table = machine.inside("nft", "-f", "-"), f"table ip {network}-{hook}-{traffic}"
    rule = f'{"iifname" if hook == "input" else "oifname"} "{network}" {DROPPED[traffic]} drop'
    chain = f"chain {hook} {{\ntype filter hook {hook} priority 0\n{rule}\n}}"
    run(*nft, script=f"{table} {{\n{chain}\n}}\n")
    try:
        yield
    finally:
        run(*nft, script=f"delete {table}\n")
