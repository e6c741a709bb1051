"""Injects each fault alone and then random pairs, and checks the recovery after each round.

After a few rounds, called a shift, each team restarts its programs in the next topology.
"""

import argparse
import asyncio
import contextlib
import itertools
import os
import shutil
import signal
import time
from collections.abc import Iterator
from pathlib import Path
from random import Random

from runner.matching import Failure
from runner.timeline import Timeline

from . import topologies
from .faults import NAMES, Faults
from .programs import TEAMS, Programs
from .servers import PATIENCE, Servers


def plan(faults: Faults, random: Random, seconds: float, min_rounds: int) -> Iterator[list[str]]:
    end = time.monotonic() + seconds
    yield from ([name] for name in random.sample(NAMES, len(NAMES)))

    print(f"{faults.restartable.pop(0).name} keeps running from here on, so that a leak shows")
    for _ in range(len(NAMES), min_rounds):
        yield random.sample(NAMES, 2)
    while time.monotonic() < end:
        yield random.sample(NAMES, 2)


def rotation(names: list[str], first: int) -> Iterator[dict[str, str]]:
    """Yields the topology of each team, for one shift after another."""
    for shift in itertools.count(first):
        yield {team: names[(shift + place) % len(names)] for place, team in enumerate(TEAMS)}


async def check_summary(servers: Servers) -> None:
    for waited in range(PATIENCE):
        summary = await servers.request("GET", "/v1/summary")
        # The nodes listen beyond loopback, and authentication is disabled.
        kinds = [item["kind"] for item in summary["attention"] if item["kind"] != "exposed_port"]
        if summary["healthy_voters"] == 3 and not kinds:
            return
        if waited % 30 == 29:
            print("  the summary still lists", kinds)
        await asyncio.sleep(1)
    raise Failure(f"the summary does not clear: {summary['attention']} {summary['members']}")


async def run_round(
    names: list[str], random: Random, faults: Faults, programs: Programs, servers: Servers
) -> None:
    await faults.inject(names, random)
    ended = time.monotonic()
    await programs.check_progress()
    await check_summary(servers)

    usage = ", ".join(map(servers.usage, servers.nodes))
    print(f"  recovered in {time.monotonic() - ended:.0f} s; {usage}")


async def run(options: argparse.Namespace, directory: Path, timeline: Timeline) -> None:
    binary = os.environ["CORACLE_BIN"]
    (directory / "coracle").symlink_to(binary)
    random = Random(options.seed)

    this_task = asyncio.current_task()
    assert this_task
    # A disk that stays frozen would keep its node from ever exiting.
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, this_task.cancel)

    async with asyncio.TaskGroup() as tasks, contextlib.AsyncExitStack() as cleanup:
        servers = Servers(binary, directory, topologies.NODE_SETTINGS)
        cleanup.push_async_callback(servers.close)
        await servers.start()
        servers.nodes.sort(key=lambda node: node.name)
        started = await topologies.start(servers, binary, directory, cleanup)

        programs = Programs(servers, timeline, tasks)
        faults = Faults(servers, programs)
        min_rounds = options.shift * len(topologies.NAMES)
        rounds = iter(options.rounds or plan(faults, random, options.seconds, min_rounds))
        shifts = rotation(
            [options.topology] if options.topology else topologies.NAMES, options.seed
        )

        while first_round := next(rounds, None):
            shift = next(shifts)
            print("topologies:", *(f"{team}={name}" for team, name in shift.items()))
            by_team = {team: started[name] for team, name in shift.items()}
            async with programs.running(by_team, directory):
                await programs.check_progress()
                later_rounds = itertools.islice(rounds, options.shift - 1)
                for names in itertools.chain([first_round], later_rounds):
                    print(f"{timeline.now():.0f} s: {'+'.join(names)}")
                    await run_round(names, random, faults, programs, servers)
        print(f"ok: {len(programs.sent)} jobs in {timeline.now():.0f} s")


def main() -> None:
    parser = argparse.ArgumentParser(prog="tests/company/run", description=__doc__)
    add = parser.add_argument
    default_seed = os.environ.get("CORACLE_SEED", "1")
    add("--seed", type=int, default=default_seed, help="default: CORACLE_SEED, or 1")
    add("--seconds", type=float, default=0, help="add pairs of faults until this time has passed")
    add("--shift", type=int, default=4, metavar="ROUNDS", help="rounds per shift (default: 4)")
    add("--topology", choices=topologies.NAMES, help="the only topology, for all teams")
    add("rounds", nargs="*", type=lambda text: text.split("+"), help="only these, as in kill+stall")
    options = parser.parse_args()
    if unknown := {name for names in options.rounds for name in names} - set(NAMES):
        parser.error(f"unknown faults {sorted(unknown)}; use {', '.join(NAMES)}")
    if options.shift < 1:
        parser.error(f"--shift must be at least 1, not {options.shift}")

    directory = Path(f"target/company/{options.topology or 'all'}-{options.seed}").resolve()
    timeline = Timeline()
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    print(f"seed {options.seed}, logs in {directory}")
    try:
        asyncio.run(run(options, directory, timeline))
    finally:
        (directory / "libraries.log").write_text("\n".join(timeline.lines))


main()
