"""Runs each case in namespaces of its own, checks Coracle's results, and prints a table."""

import argparse
import json
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from . import common_faults, faults
from .trial import Result

LOGS = Path("target/half-failures")
OF_ONE_NODE = [f"{role}:{fault}" for role in ("leader", "follower") for fault in faults.NAMES]
COMMON = [f"every:{fault}" for fault in common_faults.NAMES]
ALL = [*OF_ONE_NODE, *COMMON]
SAMPLE = [
    "leader:inbound-connections",
    "leader:inbound-large-packets",
    "leader:outbound-large-packets",
    "leader:outbound-throttled",
    "leader:hung-disk",
    "leader:frozen",
    "follower:inbound-large-packets",
    "follower:outbound-connections",
    "follower:hung-disk",
    *COMMON,
]
# etcd exits when its disk is full, and the large delete uses Coracle's own API.
ONLY_CORACLE = {"every:full-disks", "every:large-delete"}


def trial(kind: str, program: str, nodes: int, case: str) -> Result:
    arguments = [kind, program, str(nodes), *case.split(":"), str(LOGS)]
    command = [
        "unshare",
        "--net",
        "--mount",
        sys.executable,
        "-m",
        "half_failures.trial",
        *arguments,
    ]
    return Result(**json.loads(subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout))


def failures(case: str, result: Result) -> Iterator[str]:
    """The write gap is only reported, because it depends on the machine."""
    if not result.has_resumed:
        yield "writes did not resume"
    if result.lost:
        yield f"{result.lost} locks and registrations were lost"
    if result.is_watch_blind:
        yield "a watch at the faulty node was blind"
    if result.is_watch_ended:
        yield "a watch has ended, although no node was better"
    if result.elections and not case.startswith("leader"):
        yield "the fault caused a needless election"
    if result.late_elections:
        yield "elections continued"
    if result.problem is None and case in OF_ONE_NODE and faults.is_reported(case):
        yield "the summary does not name the faulty node"


def describe(result: Result) -> str:
    gap = f"{result.write_gap:.1f} s" if result.has_resumed else "no recovery"
    return f"{gap} | {result.lost}"


def main() -> int:
    parser = argparse.ArgumentParser(prog="tests/half_failures/run", description=__doc__)
    parser.add_argument(
        "cases", nargs="*", metavar="ROLE:FAULT", help=f"`all`, or some of: {', '.join(ALL)}"
    )
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--etcd", metavar="PROGRAM", help="measure this etcd beside each case")
    parser.add_argument("--jobs", type=int, default=1, help="the number of cases that run at once")
    options = parser.parse_args()
    default = SAMPLE if options.nodes > 1 else COMMON
    cases = ALL if options.cases == ["all"] else options.cases or default
    if unknown := set(cases) - set(ALL):
        parser.error(f"unknown cases: {', '.join(sorted(unknown))}")
    shutil.rmtree(LOGS, ignore_errors=True)
    LOGS.mkdir(parents=True)

    def run(case: str) -> tuple[str, list[str]]:
        ours = trial("coracle", os.environ["CORACLE_BIN"], options.nodes, case)
        compares = options.etcd and case not in ONLY_CORACLE
        theirs = describe(trial("etcd", options.etcd, options.nodes, case)) if compares else "- | -"
        row = f"| {case} | {describe(ours)} | {theirs} | {ours.elections} | {ours.problem or '-'} |"
        return row, [f"{case}: {failure}" for failure in failures(case, ours)]

    print("| Fault | Write gap | Lost | etcd's gap | etcd lost | Elections | Summary |")
    print("|---|--:|--:|--:|--:|--:|---|")
    failed = []
    with ThreadPoolExecutor(options.jobs) as threads:
        for row, problems in threads.map(run, cases):
            print(row)
            failed.extend(problems)
    for failure in failed:
        print(f"FAILED {failure}. The logs are in {LOGS}", file=sys.stderr)
    return 1 if failed else 0


sys.exit(main())
