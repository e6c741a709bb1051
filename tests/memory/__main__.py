"""Checks that a node with default settings stays within its memory limit."""

import argparse
import asyncio
import contextlib
import sys
import tempfile
from pathlib import Path

from runner.nodes import Ports

from . import soak, trial
from .client import Failure
from .resources import FILLS
from .server import MIB


def main() -> int:
    parser = argparse.ArgumentParser(prog="tests/memory/run", description=__doc__)
    parser.add_argument("cases", nargs="*", help=f"soak, or by default all of: {', '.join(FILLS)}")
    parser.add_argument("--limit", type=int, default=128, help="the memory limit in MiB")
    parser.add_argument("--rounds", type=int, default=40_000, help="the length of the soak")
    options = parser.parse_args()
    if unknown := set(options.cases) - {"soak", *FILLS}:
        parser.error(f"unknown cases: {', '.join(sorted(unknown))}")

    failures = 0
    for case in options.cases or FILLS:
        try:
            _run(case, options.limit * MIB, options.rounds)
        except (Failure, TimeoutError) as failure:
            print(f"FAILED {case}: {failure!r}")
            failures += 1
    return 1 if failures else 0


def _run(case: str, limit: int, rounds: int) -> None:
    with tempfile.TemporaryDirectory() as directory, contextlib.closing(Ports()) as ports:
        if case == "soak":
            asyncio.run(soak.run(rounds, limit, Path(directory), ports))
        else:
            asyncio.run(trial.run(case, limit, Path(directory), ports))


sys.exit(main())
