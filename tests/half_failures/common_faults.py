"""Faults of all nodes at once (as in tests/sim/src/drill/common_fault.rs)."""

import json
import os
import secrets
import shutil
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress

from . import faults
from .machines import Machine
from .services import expect

NAMES = ["slow-disks", "hung-disks", "full-disks", "pauses", "long-pauses", "large-delete"]
SECONDS = 25
# Long enough for the leader to reject writes.
HUNG_SECONDS = 48
DELETED_VALUES = 14_000
DELETED_VALUE_BYTES = 12_000
VALUES_PER_TRANSACTION = 50


def prepare(fault: str, machine: Machine) -> None:
    """Stores what the fault needs, before the clients start."""
    if fault != "large-delete":
        return

    for first in range(0, DELETED_VALUES, VALUES_PER_TRANSACTION):
        puts = [
            {
                "op": "put",
                "key": f"old/{number}",
                "value": secrets.token_hex(DELETED_VALUE_BYTES // 2),
            }
            for number in range(first, first + VALUES_PER_TRANSACTION)
        ]
        expect(machine, "POST", "/v1/txn", json.dumps({"then": puts}), timeout=30)


def run(fault: str, nodes: list[Machine]) -> None:
    """Returns when the fault has ended."""
    match fault:
        case "slow-disks":
            _repeat("hung-disk", nodes, lasts=3, between=0.05)
        case "hung-disks":
            _inject("hung-disk", nodes, HUNG_SECONDS)
        case "full-disks":
            _fill_disks(nodes)
        case "pauses":
            _repeat("frozen", nodes, lasts=0.9, between=0.6)
        case "long-pauses":
            _repeat("frozen", nodes, lasts=2.5, between=1)
        case "large-delete":
            _delete_on_slow_disks(nodes)


def _inject(fault: str, nodes: list[Machine], seconds: float) -> None:
    with ExitStack() as undo:
        for machine in nodes:
            undo.enter_context(faults.inject(fault, machine))
        time.sleep(seconds)


def _repeat(fault: str, nodes: list[Machine], lasts: float, between: float) -> None:
    end = time.monotonic() + SECONDS
    while time.monotonic() < end:
        _inject(fault, nodes, lasts)
        time.sleep(between)


def _fill_disks(nodes: list[Machine]) -> None:
    """The leader is the first node, and fills last. Otherwise another would really be better."""
    with ExitStack() as undo:
        for machine in reversed(nodes):
            filler = undo.enter_context(tempfile.TemporaryFile(dir=machine.disk))
            with suppress(OSError):
                os.posix_fallocate(filler.fileno(), 0, shutil.disk_usage(machine.disk).total)

        time.sleep(SECONDS)
        if not all(shutil.disk_usage(machine.disk).free < 1 << 27 for machine in nodes):
            raise RuntimeError("the disks are not full")


def _delete_on_slow_disks(nodes: list[Machine]) -> None:
    with ThreadPoolExecutor(1) as threads:
        deletion = threads.submit(expect, nodes[0], "DELETE", "/v1/kv?prefix=old/", timeout=60)
        _repeat("hung-disk", nodes, lasts=1, between=0.02)

    if deletion.result()["deleted"] != DELETED_VALUES:
        raise RuntimeError(f"the deletion returned {deletion.result()}")
