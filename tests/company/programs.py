"""Runs the company's programs, and records their progress."""

import asyncio
import contextlib
import functools
import itertools
import os
import re
from collections import Counter
from collections.abc import AsyncIterator, Coroutine
from pathlib import Path
from subprocess import DEVNULL, PIPE

from runner import processes
from runner.driver import Driver
from runner.main import BUILD_TIMEOUT
from runner.matching import Failure
from runner.nodes import Node
from runner.timeline import Timeline

from .application import Application, Report
from .servers import PATIENCE, Servers
from .topologies import Topology

LIBRARIES = ["python", "typescript", "go", "java", "rust"]
TEAMS = ["cli", *LIBRARIES]
# Each team calls the service of the next one, and sends it jobs.
NEXT = dict(itertools.pairwise([*TEAMS, "cli"]))
# Each of these prints a line for each piece of work.
SHELL_WORKERS = {
    "leader": "coracle elect cron --rejoin -- sh -c 'while sleep 1; do echo; done'",
    "lock": "sh -c 'while sleep 3; do coracle lock ledger -- echo; done'",
    "caller": "sh -c 'while sleep 3; do a=$(coracle service pick python) && curl -s $a; done'",
    "schedule": "coracle schedule run report --every 5s -- echo",
    "worker": "coracle queue work cli -- awk 1",
}
# Each of these prints the name of the current release.
SHELL_WATCHERS = {
    "export": "coracle kv watch --prefix config/ --min 1 -- "
    "sh -c 'coracle kv export etc --prefix config/ --delete >/dev/null && awk 1 etc/release-*'",
    "resolver": "coracle service watch canary -- cat",
    "subscriber": "coracle topic sub releases --from first",
    "events": "coracle events --family kv --prefix config/ --after $FIRST_REVISION",
}
# This prints each job that was accepted.
SHELL_PRODUCER = (
    "sh -c 'while sleep 3; do job=cli-$SHIFT-$((n+=1)); "
    "coracle queue send python $job >&2 && echo $job; done'"
)
# These programs depend on new messages, which a full quota rejects.
MESSAGING = ("schedule", "worker", "producer", "subscriber", "subscription")


class Programs:
    def __init__(self, servers: Servers, timeline: Timeline, tasks: asyncio.TaskGroup) -> None:
        self._servers = servers
        self._timeline = timeline
        self._cleanup = contextlib.AsyncExitStack()
        self._tasks, self._running = tasks, list[asyncio.Task[None]]()
        self.processes: list[asyncio.subprocess.Process] = []
        self.sent: set[str] = set()
        self._done: set[str] = set()
        # The steps that each program must make after a fault, and those that it has made.
        self._needed, self._steps = Counter[str](), Counter[str]()
        self._round = 0
        # Each start of the programs has a number, which keeps the names of jobs unique.
        self._shift = 0

    @contextlib.asynccontextmanager
    async def running(
        self, topologies: dict[str, Topology], directory: Path
    ) -> AsyncIterator[None]:
        """Runs the programs of each team in its topology. `directory` has the program `coracle`."""
        self._shift += 1
        async with self._cleanup:
            try:
                for team in LIBRARIES:
                    await self._start_library(team, topologies[team])
                await self._start_cli(topologies["cli"], directory)
                yield
            finally:
                # All work stops before any process does, because the teams depend on each other.
                while self._running:
                    self._running.pop().cancel()
                self.processes.clear()

        # The next programs must not call the instances of these, or wait for their locks.
        for session in (await self._servers.request("GET", "/v1/sessions?limit=1000"))["items"]:
            await self._servers.request("DELETE", f"/v1/sessions/{session['id']}", also=404)

    async def check_progress(self, *, with_messages: bool = True, node: Node | None = None) -> None:
        """Rolls out a release, and waits until every program has seen it or has done new work."""
        request = functools.partial(self._servers.request, node=node)
        previous = f"release-{self._round}"
        self._round += 1
        self._steps.clear()
        release, sent = f"release-{self._round}", self.sent.copy()
        for folder, body in (
            ("kv/config", release),
            ("services/canary/instances", '{"address":"a"}'),
        ):
            await request("PUT", f"/v1/{folder}/{release}", body)
            await request("DELETE", f"/v1/{folder}/{previous}", also=404)
        await request("GET", "/v1/groups/staff/members/cli")
        if with_messages:
            await request("POST", "/v1/topics/releases/messages", release)
        for waited in range(PATIENCE):
            waiting = self._needed - self._steps
            idle = [name for name in waiting if with_messages or not name.endswith(MESSAGING)]
            if not idle and sent <= self._done:
                return
            if waited % 30 == 29:
                print(f"  waiting for {idle} and {len(sent - self._done)} jobs")
            await asyncio.sleep(1)
        raise Failure(f"programs without progress: {idle}; lost jobs: {sorted(sent - self._done)}")

    def _spawn(self, program: Coroutine[None, None, None]) -> None:
        self._running.append(self._tasks.create_task(program))

    def _counter(self, name: str) -> Report:
        """Returns the function with which a program reports a piece of work."""
        self._needed[name] = 2  # The first may have begun before the fault.

        def report(job: str) -> None:
            self._steps[name] += 1
            self._done.add(job)

        return report

    def _watcher(self, name: str) -> Report:
        """Returns the function with which a program reports what it sees."""
        self._needed[name] = 1

        def report(seen: str) -> None:
            self._steps[name] += bool(re.search(rf"release-{self._round}\b", seen))

        return report

    async def _listen(self, team: str) -> int:
        """Serves the team's name over HTTP, and returns the port."""

        async def respond(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            with contextlib.closing(writer), contextlib.suppress(OSError, EOFError):
                await reader.readuntil(b"\r\n\r\n")
                writer.write(f"HTTP/1.0 200 OK\r\n\r\n{team}\n".encode())

        server = await asyncio.start_server(respond, "127.0.0.1")
        self._cleanup.callback(server.close)
        return int(server.sockets[0].getsockname()[1])

    def _settings(self, topology: Topology) -> dict[str, str]:
        """Spreads the programs over the nodes."""
        first = len(self.processes) % len(topology.urls)
        urls = ",".join(topology.urls[first:] + topology.urls[:first])
        return topology.settings | {"CORACLE_URL": urls, "no_proxy": "*"}

    async def _start_cli(self, topology: Topology, directory: Path) -> None:
        port = await self._listen("cli")
        register = f"coracle service register cli --address 127.0.0.1 --port {port} --check tcp"
        lines = [(self._counter(f"cli {name}"), line) for name, line in SHELL_WORKERS.items()]
        lines += [(self._watcher(f"cli {name}"), line) for name, line in SHELL_WATCHERS.items()]
        lines += [(self._counter("cli leader"), SHELL_WORKERS["leader"])]
        lines += [(lambda _: None, line) for line in (register, "coracle group join staff cli")]
        lines += [(self.sent.add, SHELL_PRODUCER)]

        revision = (await self._servers.request("GET", "/v1/kv?prefix=config/"))["revision"]
        variables = {
            "PATH": f"{directory}:{os.environ['PATH']}",
            "FIRST_REVISION": str(revision),
            "SHIFT": str(self._shift),
        }
        for report, line in lines:
            await self._start_shell(line, report, self._settings(topology) | variables, directory)

    async def _start_shell(
        self, line: str, report: Report, settings: dict[str, str], directory: Path
    ) -> None:
        with (directory / "cli.log").open("ab") as log:
            streams = {"stdin": DEVNULL, "stdout": PIPE, "stderr": log, "cwd": directory}
            process = await processes.spawn(["sh", "-c", f"exec {line}"], settings, **streams)
        self._cleanup.push_async_callback(processes.kill, process)
        self.processes.append(process)
        # This outlives the process, whose last lines can name jobs that it has acknowledged.
        self._tasks.create_task(self._read_output(process, line, report))

    async def _read_output(
        self, process: asyncio.subprocess.Process, line: str, report: Report
    ) -> None:
        assert process.stdout
        async for output in process.stdout:
            report(output.decode().strip())
        if process in self.processes:
            raise Failure(f"`{line}` has exited with code {await process.wait()}")

    async def _start_library(self, team: str, topology: Topology) -> None:
        settings = self._settings(topology)
        driver = await Driver.start([f"clients/{team}/driver"], settings, self._timeline)
        self._cleanup.push_async_callback(driver.close)
        self.processes.append(driver.process)
        hello = await driver.wait_for_hello(BUILD_TIMEOUT)
        request, port = self._servers.request, await self._listen(team)
        await request("PUT", f"/v1/topics/releases/subscriptions/{team}", "{}")
        await request("PUT", f"/v1/schedules/{team}", f'{{"every":"5s","queue":"{team}.cron"}}')
        app = Application(team, driver, self._timeline)
        await app.call("connect")
        await app.call(
            "register", service=team, instance=f"127.0.0.1:{port}", port=port, ttl_ms=15000
        )
        work = functools.partial(app.follow, op="work", concurrency=2)
        for program in (
            work(self._counter(f"{team} worker"), queue=team),
            work(self._counter(f"{team} schedule"), queue=f"{team}.cron"),
            work(self._watcher(f"{team} subscription"), topic="releases", subscription=team),
            app.follow(self._watcher(f"{team} subscriber"), "subscribe", topic="releases"),
            app.follow(self._watcher(f"{team} watch"), "watch", prefix="config/"),
            app.poll(self._watcher(f"{team} resolver"), "pick", service="canary"),
            app.take_turns(self._counter(f"{team} leader"), "election", "boss"),
            app.take_turns(self._counter(f"{team} lock"), "lock", "ledger"),
            app.produce(self._counter(f"{team} producer"), NEXT[team], self._shift, self.sent),
            app.call_service(self._counter(f"{team} caller"), NEXT[team]),
        ):
            self._spawn(program)
        if "mirror" in hello["capabilities"]:
            self._spawn(app.poll(self._watcher(f"{team} mirror"), "mirror", prefix="config/"))
