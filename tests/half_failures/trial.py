"""Runs one fault against one new cluster, and prints what its clients saw as JSON."""

import contextlib
import itertools
import json
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import asdict, dataclass
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from threading import Event

from . import common_faults, faults, machines
from .machines import Machine
from .services import TTL_SECONDS, Coracle, Etcd, Service, UnavailableError, expect, status

# Twice the TTL, which is also long enough for a follower with a hung disk to fall behind.
FAULT_SECONDS = 20
PAUSE_SECONDS = 0.05
LARGE_VALUE = "v" * 2048
START_SECONDS = 60


@dataclass
class Result:
    # The longest time in which one of the other nodes accepted no small write.
    write_gap: float
    # Whether all of them accepted writes in the last quarter of the fault.
    has_resumed: bool
    lost: int
    elections: int
    # Those of the last quarter, by when the cluster should have settled.
    late_elections: int
    # Whether a watch at the faulty node has neither ended nor seen the last quarter's writes.
    # Only for Coracle.
    is_watch_blind: bool = False
    # Whether a watch has ended although no node was better. Only for Coracle.
    is_watch_ended: bool = False
    # What the summary reports about the faulty node. Only for Coracle.
    problem: str | None = None


class Clients:
    """Each client runs until `stop` is set."""

    def __init__(self, service: Service) -> None:
        self._service = service
        self.stop = Event()

    def write(self, machine: Machine, key: str, value: str, pause: float) -> list[float]:
        """Returns the times at which writes succeeded."""
        times = []
        while not self.stop.wait(pause):
            with contextlib.suppress(UnavailableError):
                self._service.put(machine, key, value)
                times.append(time.monotonic())
        return times

    def start_holders(
        self, nodes: list[Machine], threads: ThreadPoolExecutor
    ) -> list[Future[bool]]:
        """Starts renewing a lock and a registration at each node."""
        rotations = [nodes[first:] + nodes[:first] for first in range(len(nodes))]
        return [
            threads.submit(self.renew, order, held)
            for order in rotations
            for held in self._service.hold(order[0], order[0].name)
        ]

    def renew(self, nodes: list[Machine], held: str) -> bool:
        """Returns whether the claim was kept.

        A holder must assume a loss after a whole TTL without a renewal.
        """
        valid_until = time.monotonic() + TTL_SECONDS
        for machine in itertools.cycle(nodes):
            with contextlib.suppress(UnavailableError):
                while time.monotonic() < valid_until:
                    began = time.monotonic()
                    if not self._service.renew(machine, held):
                        return False
                    valid_until = began + TTL_SECONDS
                    if self.stop.wait(TTL_SECONDS / 3):
                        return True
                break
            time.sleep(PAUSE_SECONDS)
        return False


class Watch:
    """Follows the small writes at one node."""

    def __init__(self, machine: Machine) -> None:
        self.revision = 0
        self.has_ended = False
        self._connection = HTTPConnection(machine.client_address)
        self._connection.request("GET", "/v1/kv/small?watch=true&heartbeat=1s")
        self._frames = self._connection.getresponse()

    def follow(self) -> None:
        with contextlib.suppress(OSError, HTTPException):
            for line in self._frames:
                frame = json.loads(line) if line.strip() else {}
                self.revision = max(self.revision, frame.get("revision", 0))
                self.has_ended = frame.get("type") == "bye"


def until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + START_SECONDS
    while time.monotonic() < deadline:
        with contextlib.suppress(UnavailableError):
            if condition():
                return
        time.sleep(PAUSE_SECONDS)
    raise TimeoutError("the cluster does not start")


def find_leader(service: Service, nodes: list[Machine]) -> Machine:
    def accepts_writes() -> bool:
        for machine in nodes:
            service.put(machine, "small", "v")
        return True

    until(accepts_writes)
    # All connections between the members open.
    time.sleep(3)
    statuses = [(status(machine), machine) for machine in nodes]
    return next(
        machine for found, machine in statuses if found["leader"] == found["header"]["member_id"]
    )


def measure(
    service: Service, nodes: list[Machine], role: str, fault: str, threads: ThreadPoolExecutor
) -> Result:
    leader = find_leader(service, nodes)
    victim = (
        leader if role == "leader" else next(machine for machine in nodes if machine is not leader)
    )
    others = [machine for machine in nodes if machine is not victim]
    term = int(status(others[0])["raftTerm"])
    clients = Clients(service)
    watch = Watch(victim) if isinstance(service, Coracle) and fault != "frozen" else None
    if watch:
        threads.submit(watch.follow)
    holders = clients.start_holders(nodes, threads)
    writers = [
        threads.submit(clients.write, machine, "small", "v", PAUSE_SECONDS) for machine in others
    ]
    try:
        with faults.inject(fault, victim):
            began = time.monotonic()
            threads.submit(clients.write, others[0], "large", LARGE_VALUE, 2 * PAUSE_SECONDS)
            time.sleep(FAULT_SECONDS * 3 / 4)
            last_quarter = time.monotonic()
            settled = status(others[-1])
            revision = int(settled["header"]["revision"])
            time.sleep(FAULT_SECONDS / 4)
            ended = time.monotonic()
            clients.stop.set()
            successes = [
                [began, *(at for at in writer.result() if began < at < ended)] for writer in writers
            ]
            last_term = int(status(others[-1])["raftTerm"])
            result = Result(
                write_gap=max(
                    b - a for times in successes for a, b in itertools.pairwise([*times, ended])
                ),
                has_resumed=all(times[-1] > last_quarter for times in successes),
                lost=sum(not holder.result() for holder in holders),
                elections=last_term - term,
                late_elections=last_term - int(settled["raftTerm"]),
                is_watch_blind=watch is not None
                and not watch.has_ended
                and watch.revision < revision,
            )
            if isinstance(service, Coracle):
                members = expect(others[-1], "GET", "/v1/summary", timeout=10)["members"]
                result.problem = next(
                    it.get("problem") for it in members if it["name"] == victim.name
                )
            return result
    finally:
        clients.stop.set()


def measure_common_fault(
    service: Service, nodes: list[Machine], fault: str, threads: ThreadPoolExecutor
) -> Result:
    """Writes may stop during the fault, so they must only resume after it."""
    common_faults.prepare(fault, find_leader(service, nodes))
    leader = find_leader(service, nodes)
    term = int(status(leader)["raftTerm"])

    clients = Clients(service)
    watches = [Watch(machine) for machine in nodes if isinstance(service, Coracle)]
    for watch in watches:
        threads.submit(watch.follow)

    try:
        holders = clients.start_holders(nodes, threads)
        began = time.monotonic()
        writer = threads.submit(clients.write, nodes[0], "small", "v", PAUSE_SECONDS)
        common_faults.run(fault, sorted(nodes, key=lambda machine: machine is not leader))
        ended = time.monotonic()
        time.sleep(TTL_SECONDS)
    finally:
        clients.stop.set()

    successes = [began, *writer.result()]
    return Result(
        write_gap=max((b - a for a, b in itertools.pairwise(successes)), default=0),
        has_resumed=successes[-1] > ended,
        lost=sum(not holder.result() for holder in holders),
        elections=int(status(leader)["raftTerm"]) - term,
        late_elections=0,
        is_watch_ended=any(watch.has_ended for watch in watches),
    )


def main(kind: str, program: str, count: str, role: str, fault: str, logs: str) -> None:
    service: Service = Coracle(program) if kind == "coracle" else Etcd(program)
    nodes = machines.create(
        int(count), Path(tempfile.mkdtemp(prefix=f"{kind}-{role}-{fault}-", dir=logs))
    )
    with ThreadPoolExecutor(64) as threads:
        try:
            for machine in nodes:
                machine.start(service.command(machine, nodes))
            if role == "every":
                result = measure_common_fault(service, nodes, fault, threads)
            else:
                result = measure(service, nodes, role, fault, threads)
            print(json.dumps(asdict(result)))
        finally:
            for machine in nodes:
                machine.kill()


if __name__ == "__main__":
    main(*sys.argv[1:])
