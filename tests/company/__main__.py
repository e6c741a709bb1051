"""Injects each fault alone and then random pairs, and checks the recovery after each round."""

import argparse
import asyncio
import contextlib
import os
import shutil
import signal
import time
from collections.abc import Iterator
from pathlib import Path
from random import Random

from runner.matching import Failure
from runner.timeline import Timeline

from . import proxies, single_url
from .faults import NAMES, Faults
from .programs import Programs
from .servers import PATIENCE, Servers


def plan(faults: Faults, random: Random, seconds: float) -> Iterator[list[str]]:
    end = time.monotonic() + seconds
    yield from ([name] for name in random.sample(NAMES, len(NAMES)))
    print(f"{faults.restartable.pop(0).name} keeps running from here on, so that a leak shows")
    yield random.sample(NAMES, 2)
    while time.monotonic() < end:
        yield random.sample(NAMES, 2)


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


async def run(options: argparse.Namespace, directory: Path, timeline: Timeline) -> None:
    binary, random = os.environ["CORACLE_BIN"], Random(options.seed)
    this_task = asyncio.current_task()
    assert this_task
    # A disk that stays frozen would keep its node from ever exiting.
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, this_task.cancel)
    async with asyncio.TaskGroup() as tasks, contextlib.AsyncExitStack() as cleanup:
        node_settings = proxies.NODE_SETTINGS if options.proxy else single_url.NODE_SETTINGS
        servers = Servers(binary, directory, node_settings)
        cleanup.push_async_callback(servers.close)
        await servers.start()
        servers.nodes.sort(key=lambda node: node.name)
        urls, settings = servers.urls, {}
        if options.proxy:
            authority = await proxies.start(options.proxy, binary, directory, cleanup)
            urls, settings = [proxies.URL], {"CORACLE_CACERT": str(authority)}
        elif options.one_url:
            await single_url.start(options.one_url, servers, directory, cleanup)
            urls = [single_url.URL]
        programs = Programs(servers, urls, settings, timeline, tasks, cleanup)
        try:
            await programs.start(binary, directory)
        finally:
            cleanup.callback(programs.stop)
        await programs.check_progress()
        faults = Faults(servers, programs)
        for names in options.rounds or plan(faults, random, options.seconds):
            print(f"{timeline.now():.0f} s: {'+'.join(names)}")
            await faults.inject(names, random)
            ended = timeline.now()
            await programs.check_progress()
            await check_summary(servers)
            usage = ", ".join(map(servers.usage, servers.nodes))
            print(f"  recovered in {timeline.now() - ended:.0f} s; {usage}")
        print(f"ok: {len(programs.sent)} jobs in {timeline.now():.0f} s")


def main() -> None:
    parser = argparse.ArgumentParser(prog="tests/company/run", description=__doc__)
    add = parser.add_argument
    default_seed = os.environ.get("CORACLE_SEED", "1")
    add("--seed", type=int, default=default_seed, help="default: CORACLE_SEED, or 1")
    add("--seconds", type=float, default=1200, help="when the last pair starts (default: 1200)")
    setup = parser.add_mutually_exclusive_group().add_argument
    setup("--one-url", choices=single_url.KINDS, help="give all programs one URL of this kind")
    setup("--proxy", choices=proxies.COMMANDS, help="connect all programs through this proxy")
    add("rounds", nargs="*", type=lambda text: text.split("+"), help="only these, as in kill+stall")
    options = parser.parse_args()
    if unknown := {name for names in options.rounds for name in names} - set(NAMES):
        parser.error(f"unknown faults {sorted(unknown)}; use {', '.join(NAMES)}")
    label = options.proxy or options.one_url or "direct"
    directory = Path(f"target/company/{label}-{options.seed}").resolve()
    timeline = Timeline()
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    print(f"seed {options.seed}, logs in {directory}")
    try:
        asyncio.run(run(options, directory, timeline))
    finally:
        (directory / "libraries.log").write_text("\n".join(timeline.lines))


main()
