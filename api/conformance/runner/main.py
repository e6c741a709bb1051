"""The command line: selects scenarios, runs them concurrently and reports the results."""

import argparse
import asyncio
import contextlib
import os
import shutil
import signal
import sys
import tempfile
import time
from collections import Counter
from pathlib import Path
from typing import Any

from .cluster import Cluster, ClusterError
from .driver import Driver
from .matching import Failure
from .proxy import Proxy
from .scenario import CAPABILITIES, DUTIES, Scenario, ScenarioError, load
from .steps import Setup, Steps
from .timeline import Timeline

SCENARIOS = Path(__file__).resolve().parent.parent / "scenarios"
# The first start of a driver can include its build.
BUILD_TIMEOUT = 1800.0
TIMELINE_LINES = 60


def main() -> int:
    """Returns 0 if no scenario failed, 1 if one did, and 2 if the suite could not run."""
    parser = argparse.ArgumentParser(usage="%(prog)s [OPTIONS] [FILTER...] -- DRIVER COMMAND")
    parser.add_argument(
        "filters",
        nargs="*",
        metavar="FILTER",
        help="run the scenarios whose name contains this text",
    )
    parser.add_argument(
        "-j", "--jobs", type=int, default=20, help="scenarios that run at once (default: 20)"
    )
    parser.add_argument(
        "-v", "--verbose", action="store_true", help="print the whole timeline of every scenario"
    )
    parser.add_argument(
        "--list",
        action="store_true",
        help="check the scenario files and list them, without a driver",
    )
    split = sys.argv.index("--") if "--" in sys.argv else len(sys.argv)
    options, command = parser.parse_intermixed_args(sys.argv[1:split]), sys.argv[split + 1 :]
    if options.jobs < 1:
        parser.error(f"--jobs must be at least 1, not {options.jobs}")
    try:
        scenarios = select(load_all(), options.filters)
        if options.list:
            for scenario in scenarios:
                print(f"{scenario.name}: {scenario.summary}")
            return 0
        if not command or not shutil.which(command[0]):
            parser.error("give an executable driver command after --")
        binary = shutil.which(os.environ.get("CORACLE_BIN") or "coracle")
        if binary is None:
            parser.error("the server binary was not found; set CORACLE_BIN to its path")
        setup = Setup(os.path.abspath(binary), command, asyncio.Semaphore(os.cpu_count() or 2))
        return asyncio.run(run_all(scenarios, setup, options.jobs, options.verbose))
    except (ScenarioError, Failure) as error:
        print(f"error: {error}", file=sys.stderr)
        return 2
    except KeyboardInterrupt, asyncio.CancelledError:
        return 130


def load_all() -> list[Scenario]:
    """Loads every scenario, and checks that each duty has one."""
    scenarios = [load(path) for path in sorted(SCENARIOS.glob("*/*.scenario"))]
    for scenario in scenarios:
        for step in scenario.steps:
            if not hasattr(Steps, f"do_{step.verb}"):
                raise ScenarioError(f"{scenario.path}:{step.line}: unknown verb {step.verb!r}")
    if missing := sorted(
        set(DUTIES) - {duty for scenario in scenarios for duty in scenario.duties}
    ):
        raise ScenarioError(f"these duties have no scenario in {SCENARIOS}: {missing}")
    return sorted(scenarios, key=lambda scenario: scenario.name)


def select(scenarios: list[Scenario], filters: list[str]) -> list[Scenario]:
    for text in filters:
        if not any(text in scenario.name for scenario in scenarios):
            raise ScenarioError(f"no scenario's name contains {text!r}; --list shows the names")
    return [
        scenario
        for scenario in scenarios
        if not filters or any(text in scenario.name for text in filters)
    ]


async def run_all(scenarios: list[Scenario], setup: Setup, jobs: int, verbose: bool) -> int:
    this_task = asyncio.current_task()
    assert this_task
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, this_task.cancel)
    hello = await introduce(setup)
    started, slots = time.monotonic(), asyncio.Semaphore(jobs)

    async def run_and_report(scenario: Scenario) -> str:
        if missing := [need for need in scenario.needs if need not in hello["capabilities"]]:
            print(
                f"n/a   {scenario.name} (the driver does not declare {', '.join(missing)})",
                flush=True,
            )
            return "n/a"
        async with slots:
            timeline = Timeline()
            verdict, explanation = await run_one(scenario, setup, timeline)
        report = [f"{verdict:<5} {scenario.name} ({timeline.now():.1f} s)", *explanation]
        if explanation or verbose:
            hidden = 0 if verbose else max(len(timeline.lines) - TIMELINE_LINES, 0)
            report += [f"({hidden} earlier lines; --verbose shows them)"] if hidden else []
            report += [*timeline.lines[hidden:], ""]
        print("\n      ".join(report), flush=True)
        return verdict

    # Starting the longest scenarios first shortens the run.
    scenarios = sorted(scenarios, key=lambda scenario: -scenario.sleep_seconds)
    async with asyncio.TaskGroup() as group:
        tasks = {it.name: group.create_task(run_and_report(it)) for it in scenarios}

    counts = Counter(task.result() for task in tasks.values())
    failed = [name for name, task in tasks.items() if task.result() in ("FAIL", "ERROR")]
    print(
        f"{hello['name']}: {counts['ok']} passed, {len(failed)} failed,"
        f" {counts['n/a']} not applicable in {time.monotonic() - started:.0f} s"
    )
    if failed:
        print("failed:", *failed)
    return 2 if counts["ERROR"] else 1 if failed else 0


async def introduce(setup: Setup) -> dict[str, Any]:
    """Starts the driver once, which can build it, and returns its name and capabilities."""
    timeline = Timeline()
    driver = await Driver.start(setup.driver_command, {}, timeline)
    try:
        hello = await driver.wait_for_hello(BUILD_TIMEOUT)
    except Failure as failure:
        raise Failure("\n".join([str(failure), *timeline.lines])) from None
    finally:
        await driver.close()
    if unknown := set(hello["capabilities"]) - CAPABILITIES:
        raise Failure(f"the driver declares unknown capabilities: {sorted(unknown)}")
    return hello


async def run_one(scenario: Scenario, setup: Setup, timeline: Timeline) -> tuple[str, list[str]]:
    """Returns a verdict and its explanation. `FAIL` blames the client, and `ERROR` the suite."""
    async with contextlib.AsyncExitStack() as cleanup:
        directory = Path(
            cleanup.enter_context(tempfile.TemporaryDirectory(prefix="coracle-conformance-"))
        )
        cluster, proxy = Cluster(setup.binary, scenario.cluster, directory), Proxy(timeline)
        cleanup.push_async_callback(cluster.close)
        cleanup.push_async_callback(proxy.close)
        place = "while starting the nodes"
        try:
            await cluster.start()
            # A single node gets two endpoints, so that every scenario can observe failover.
            for endpoint, node in zip(
                "abc", cluster.nodes * (2 if len(cluster.nodes) == 1 else 1), strict=False
            ):
                await proxy.listen(endpoint, node.port)
            steps = Steps(setup, cluster, proxy, timeline, directory)
            cleanup.push_async_callback(steps.close)
            for step in scenario.steps:
                place = f"{os.path.relpath(scenario.path)}:{step.line}: {step.text}"
                await steps.execute(step)
            for fault in proxy.faults:
                if not fault.hits and fault.remaining < float("inf"):
                    route = f"{fault.selector.method} {fault.selector.path}"
                    place = "after the last step"
                    raise Failure(f"no request triggered the {fault.action} fault for {route}")
        except Failure as failure:
            duties = ", ".join(map(str, scenario.duties))
            return "FAIL", [f"Duty {duties}: {scenario.summary}", place, f"=> {failure}", ""]
        except (ClusterError, ScenarioError, OSError, EOFError) as error:
            return "ERROR", [place, f"=> {type(error).__name__}: {error}", ""]
    return "ok", []
