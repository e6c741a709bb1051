"""Checks that a node with default settings stays within its memory limit."""

import argparse
import asyncio
import contextlib
import sys
import tempfile
from pathlib import Path

from runner.nodes import Ports

from . import crowds, soak, trial
from .client import Failure
from .limit import Limit, own_cgroup
from .resources import FILLS
from .server import MIB

CASES = [*FILLS, *crowds.CASES]


def main() -> int:
    parser = argparse.ArgumentParser(prog="tests/memory/run", description=__doc__)
    parser.add_argument("cases", nargs="*", help=f"soak, or by default all of: {', '.join(CASES)}")
    parser.add_argument("--limit", type=int, default=128, help="the memory limit in MiB")
    parser.add_argument("--mock", action="store_true", help="measure peaks beyond the limit")
    parser.add_argument(
        "--rounds", type=int, help="the length of the soak, or of one before each fill"
    )
    options = parser.parse_args()
    if unknown := set(options.cases) - {"soak", *CASES}:
        parser.error(f"unknown cases: {', '.join(sorted(unknown))}")

    limit = Limit(options.limit * MIB, None if options.mock else own_cgroup())
    print(f"{options.limit} MiB, in a {'real' if limit.parent else 'mock'} cgroup")

    failures = 0
    for case in options.cases or CASES:
        try:
            _run(case, limit, options.rounds)
        except (Failure, TimeoutError) as failure:
            print(f"FAILED {case}: {failure!r}")
            failures += 1
    return 1 if failures else 0


def _run(case: str, limit: Limit, rounds: int | None) -> None:
    with tempfile.TemporaryDirectory() as directory, contextlib.closing(Ports()) as ports:
        if case == "soak":
            asyncio.run(soak.run(rounds or soak.ROUNDS, limit, Path(directory), ports))
        elif case in crowds.CASES:
            asyncio.run(crowds.run(case, limit, Path(directory), ports))
        else:
            asyncio.run(trial.run(case, limit, rounds or 0, Path(directory), ports))


sys.exit(main())
