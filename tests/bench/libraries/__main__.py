"""Prints each measurement for each library, with the machine's load. It fails if one is invalid."""

import argparse
import asyncio
import os
from collections.abc import Callable, Coroutine
from functools import partial

from . import costs, freeze, locks, overload, resolvers, workers
from .testbed import DRIVERS

# In the driver of Python's blocking client, each block polls on a thread of its own.
MANY_LOCKS = [name for name in DRIVERS if name != "python"]
# Each measurement with its default libraries.
MEASUREMENTS: dict[str, tuple[Callable[[str], Coroutine[None, None, str]], list[str]]] = {
    "freeze": (freeze.measure, [*DRIVERS]),
    "freeze-balancer": (partial(freeze.measure, setup="balancer"), [*DRIVERS]),
    "freeze-name": (partial(freeze.measure, setup="name"), [*DRIVERS]),
    "change-bytes": (resolvers.change_bytes, [*DRIVERS]),
    # One process stands in for 500 here, which needs a fast language.
    "replacement": (resolvers.replacement, ["go"]),
    "locks": (locks.measure, MANY_LOCKS),
    "overload": (overload.measure, MANY_LOCKS),
    "overload-clients": (overload.many_clients, ["go"]),
    "overload-starved": (overload.starved, MANY_LOCKS),
    "freeze-holders": (freeze.holders, MANY_LOCKS),
    "freeze-distant": (freeze.distant_holders, MANY_LOCKS),
    "freeze-distant-tls": (partial(freeze.distant_holders, kind="tls-three"), MANY_LOCKS),
    "drain": (workers.drain, [*DRIVERS]),
    "costs": (costs.measure, ["go"]),
}


def main() -> None:
    parser = argparse.ArgumentParser(prog="tests/bench/libraries/run", description=__doc__)
    parser.add_argument("measurements", nargs="*", help=f"only some of: {', '.join(MEASUREMENTS)}")
    parser.add_argument("--library", action="append", choices=DRIVERS, help="can be repeated")
    options = parser.parse_args()
    if unknown := set(options.measurements) - set(MEASUREMENTS):
        parser.error(f"unknown measurements {sorted(unknown)}; use {', '.join(MEASUREMENTS)}")
    for name in options.measurements or MEASUREMENTS:
        measure, libraries = MEASUREMENTS[name]
        for library in options.library or libraries:
            result = asyncio.run(measure(library))
            print(f"{name}, {library}, load {os.getloadavg()[0]:.1f}: {result}")


main()
