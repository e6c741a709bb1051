"""Executes the steps of a scenario. Each `do_VERB` method implements one verb of README.md."""

import asyncio
import itertools
import json
import math
import signal
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from . import issuer, layouts, names, sends
from .balancer import Balancer
from .cluster import Cluster
from .driver import Command, Driver
from .faults import Fault, Selector
from .matching import Failure, mismatch, require, resolve, show
from .nodes import Node
from .proxy import Exchange, Proxy
from .scenario import Clause, Field, ScenarioError, Step
from .timeline import DEADLINE, Timeline

_FILL_BYTES = 500_000


@dataclass(frozen=True)
class Setup:
    """What all scenarios of a run share."""

    binary: str
    driver_command: list[str]
    # Limits how many drivers start at once, so that they do not starve the running scenarios.
    startups: asyncio.Semaphore


class Steps:
    def __init__(
        self, setup: Setup, cluster: Cluster, proxy: Proxy, timeline: Timeline, directory: Path
    ) -> None:
        self._setup, self._cluster, self._proxy, self._timeline = setup, cluster, proxy, timeline
        self._driver: Driver | None = None
        self._directory = directory
        self._driver_command = setup.driver_command
        self._balancer = Balancer()
        self._name_port = 0
        self._writers: list[asyncio.Task[None]] = []
        self._variables: dict[str, Any] = {
            "dir": str(directory),
            "admin_token": cluster.token,
            "url": {
                **proxy.urls,
                "node": cluster.url(),
                "refused": f"http://127.0.0.1:{cluster.ports.reserve()}",
            },
        }

    async def execute(self, step: Step) -> None:
        self._timeline.record("step", f"line {step.line}: {step.text[:160]}")
        method = getattr(self, f"do_{step.verb}")
        result = await method(
            resolve(step.given, self._variables), resolve(step.expected, self._variables)
        )
        if self._timeline.fatal:
            raise Failure(self._timeline.fatal)
        if step.binding:
            self._variables[step.binding] = result

    async def close(self) -> None:
        for writer in self._writers:
            writer.cancel()
        await self._close_driver()
        await self._balancer.close()

    async def _close_driver(self) -> None:
        if self._driver:
            await self._driver.close()

    @property
    def driver(self) -> Driver:
        if self._driver is None:
            raise ScenarioError("this step needs an earlier `connect`")
        return self._driver

    # The driver.

    async def do_connect(self, given: Clause, expected: Clause) -> None:
        await self._outcome(await self._connect(given), expected, DEADLINE)

    async def do_rejects(self, given: Clause, expected: Clause) -> None:
        command = await self._connect(given)
        if command.reply and "ok" in command.reply:
            command = self.driver.send("get", {"key": "a"})
        conditions = [Field("kind", "~=", "^(invalid|tls)$"), *expected.fields]
        await self._outcome(command, Clause(["error"], conditions), DEADLINE)

    async def _connect(self, given: Clause) -> Command:
        await self._close_driver()
        arguments = given.arguments()
        settings = {
            name: str(arguments.pop(name))
            for name in list(arguments)
            if name.startswith("CORACLE_")
        }
        settings.setdefault("CORACLE_URL", ",".join(self._proxy.urls.values()))
        async with self._setup.startups:
            self._driver = await Driver.start(self._driver_command, settings, self._timeline)
            await self.driver.wait_for_hello(2 * DEADLINE)
            command = self.driver.send("connect", arguments)
            await self._timeline.wait(lambda: command.reply, f"{command} to end")
            return command

    async def do_start(self, given: Clause, _: Clause) -> Command:
        copies = given.take("copies", 1)
        commands = [
            self.driver.send(given.words[0], _numbered(given.arguments(), number))
            for number in range(copies)
        ]
        return commands[0]

    async def do_call(self, given: Clause, expected: Clause) -> Any:
        within = given.take("within", DEADLINE)
        return await self._outcome(
            self.driver.send(given.words[0], given.arguments()), expected, within
        )

    async def do_until(self, given: Clause, expected: Clause) -> Any:
        return await self._poll(lambda: self.do_call(given, expected))

    async def do_ends(self, given: Clause, expected: Clause) -> Any:
        return await self._outcome(given.words[0], expected, given.take("within", DEADLINE))

    async def do_event(self, given: Clause, expected: Clause) -> dict[str, Any]:
        command, name = given.words

        def probe() -> dict[str, Any] | None:
            found = next(
                (event for event in command.events if mismatch(event, given.fields) is None), None
            )
            if found is None and command.reply:
                raise Failure(
                    f"expected the event {name}, but {command} ended with {show(command.reply)}"
                )
            return found

        event = await self._timeline.wait(probe, f"the event {name} of {command}")
        command.events.remove(event)
        require(
            event, [Field("event", "=", name), *expected.fields], f"the next event of {command}"
        )
        return event

    async def do_quiet(self, given: Clause, _: Clause) -> None:
        (command,) = given.words
        if command.events:
            raise Failure(
                f"expected no further event of {command}, but got {show(command.events[0])}"
            )

    async def do_running(self, given: Clause, expected: Clause) -> None:
        await self.do_quiet(given, expected)
        (command,) = given.words
        if command.reply:
            raise Failure(
                f"expected {command} to be running, but it ended with {show(command.reply)}"
            )

    async def do_logs(self, given: Clause, _: Clause) -> None:
        (text,) = given.words
        await self._timeline.wait(
            lambda: next((line for line in self.driver.log if text in line), None),
            f"a log line with {text!r}",
        )

    async def do_signal(self, given: Clause, _: Clause) -> None:
        self.driver.may_exit |= given.words[0] == "TERM"
        self.driver.process.send_signal(signal.Signals[f"SIG{given.words[0]}"])

    async def do_exits(self, given: Clause, expected: Clause) -> None:
        self.driver.may_exit = True
        if given.take("close_stdin"):
            self.driver.close_stdin()
        code = await self._timeline.wait(
            lambda: self.driver.process.returncode, "the driver to exit by itself", 20
        )
        require({"code": code}, expected.fields, "the driver's exit")

    async def _outcome(self, command: Command, expected: Clause, within: float) -> Any:
        reply = await self._timeline.wait(lambda: command.reply, f"{command} to end", within)
        outcome = "ok" if "ok" in reply else "error"
        wanted = expected.words[0] if expected.words else "ok"
        if wanted not in (outcome, "any"):
            raise Failure(f"expected {command} to end with {wanted}, but got {show(reply, 600)}")
        if outcome == "error" and reply["error"].get("kind") == "other":
            raise Failure(f"{command} failed with an untyped error: {show(reply, 600)}")
        require(reply[outcome], expected.fields, f"the result of {command}")
        return reply[outcome]

    # Concurrent sends.

    async def do_sends(self, given: Clause, _: Clause) -> sends.Sends:
        (queue,) = given.words
        size = given.take("bytes", 0)
        texts = [f"m{number}".ljust(size, ".") for number in range(given.take("count", 1))]
        traced = texts if given.take("traced") else []
        traces = {text: f"00-{n:032x}-{n:016x}-01" for n, text in enumerate(traced, 1)}
        last = given.take("last", {})

        commands = {}
        for text in texts:
            arguments = {"queue": queue, "text": text, **given.arguments()}
            if text in traces:
                arguments["traceparent"] = traces[text]
            if text == texts[-1]:
                arguments |= last
            commands[text] = self.driver.send("send", arguments)
        return sends.Sends(queue, commands, traces)

    async def do_results(self, given: Clause, expected: Clause) -> None:
        within = given.take("within", DEADLINE)
        (started,) = given.words
        replies = await self._timeline.wait(started.replies, "all sends to end", within)

        path = f"/v1/queues/{started.queue}"
        listing = Clause(["GET", f"{path}/messages?limit=1000"])
        stored = await self.do_admin(listing, Clause([], [Field("http", "<=", 404)]))
        sends.check_stored(replies, [sends.text_of(item) for item in stored.get("items", [])])

        requests = [each for each in self._seen(Clause(["POST", f"{path}/*"])) if each["sends"]]
        sends.check_attempts(started, requests)
        require(sends.summarize(replies, requests), expected.fields, "the results of the sends")

    # Single URLs.

    async def do_balancer(self, given: Clause, _: Clause) -> str:
        targets = itertools.cycle([("127.0.0.1", self._port(word)) for word in given.words])
        return f"http://127.0.0.1:{await self._balancer.listen(lambda: next(targets))}"

    async def do_name(self, given: Clause, _: Clause) -> str:
        self._name_port = port = self._cluster.ports.reserve()
        for address, word in zip(names.ADDRESSES, given.words, strict=False):
            if word == "untrusted":
                await self._balancer.listen_with_tls(address, port, self._cluster.untrusted_tls())
            elif word != "refused":
                await self._balancer.listen_as(address, port, self._port(word))

        names.publish(self._directory, list(names.ADDRESSES)[: len(given.words)])
        self._driver_command = names.resolving(self._directory, self._setup.driver_command)
        return f"{'https' if self._cluster.is_tls else 'http'}://{names.HOST}:{port}"

    async def do_listen(self, given: Clause, _: Clause) -> None:
        address, endpoint = given.words
        await self._balancer.listen_as(address, self._name_port, self._port(endpoint))

    async def do_records(self, given: Clause, _: Clause) -> None:
        names.publish(self._directory, given.words)

    def _port(self, endpoint: str) -> int:
        return int(self._variables["url"][endpoint].rpartition(":")[2])

    # The proxy.

    async def do_fault(self, given: Clause, expected: Clause) -> Fault:
        times = given.take("times", 1)
        fault = Fault(
            _selector(given),
            expected.words[0],
            expected.arguments(),
            math.inf if times == "all" else times,
        )
        self._proxy.faults.append(fault)
        return fault

    async def do_clear(self, given: Clause, _: Clause) -> None:
        for fault in given.words:
            fault.cleared.set()

    async def do_interrupt(self, given: Clause, expected: Clause) -> dict[str, Any]:
        is_optional = given.take("optional", False)
        selector, (how,), text = _selector(given), expected.words, expected.take("send", "")
        if how not in ("cut", "end", "silence"):
            raise ScenarioError(f"unknown interruption {how!r}")

        def probe() -> list[Exchange] | None:
            found = [
                each
                for each in self._proxy.exchanges
                if selector.matches(each.request)
                and not each.is_muted
                and (each.is_streaming or how == "cut")
            ]
            return found if found or is_optional else None

        exchanges = await self._timeline.wait(probe, "an open request to interrupt")
        for exchange in exchanges:
            exchange.interrupt(how, text)
        return exchanges[-1].request if exchanges else {}

    async def do_request(self, given: Clause, expected: Clause) -> dict[str, Any]:
        nth, after = given.take("nth", 1), given.take("after", {"number": 0, "time": 0})
        selector = _selector(given)

        def probe() -> dict[str, Any] | None:
            found = [
                each for each in self._proxy.requests[after["number"] :] if selector.matches(each)
            ]
            return found[nth - 1] if len(found) >= nth else None

        request = await self._timeline.wait(probe, "a matching request")
        elapsed = round(request["time"] - after["time"], 3)
        require(request | {"elapsed": elapsed}, expected.fields, f"request #{request['number']}")
        return request

    async def do_every(self, given: Clause, expected: Clause) -> None:
        requests = self._seen(given)
        if not requests:
            raise Failure("expected at least one matching request, but the proxy saw none")
        for request in requests:
            require(request, expected.fields, f"request #{request['number']}")

    async def do_never(self, given: Clause, _: Clause) -> None:
        if requests := self._seen(given):
            raise Failure(
                f"expected no matching request, but the proxy saw #{requests[0]['number']}"
            )

    async def do_count(self, given: Clause, expected: Clause) -> None:
        require({"n": len(self._seen(given))}, expected.fields, "the number of matching requests")

    async def do_connections(self, _: Clause, expected: Clause) -> None:
        async def check() -> None:
            counts = {"open": len(self._proxy.connections), "total": self._proxy.accepted}
            require(counts, expected.fields, "the client's connections")

        await self._poll(check, 15)

    def _seen(self, given: Clause) -> list[dict[str, Any]]:
        start = given.take("after", {"number": 0})["number"]
        selector = _selector(given)
        return [request for request in self._proxy.requests[start:] if selector.matches(request)]

    # The cluster.

    async def do_fill(self, given: Clause, _: Clause) -> None:
        (queue,) = given.words
        count = given.take("count", 1)
        size = given.take("bytes", 1)
        per_request = max(min(_FILL_BYTES // size, 100), 1)
        for sent in range(0, count, per_request):
            items = [{"value": "x" * size}] * min(per_request, count - sent)
            target = f"/v1/queues/{queue}/messages?batch=true"
            await self.do_admin(Clause(["POST", target, {"items": items}]), Clause([]))

    async def do_admin(self, given: Clause, expected: Clause) -> dict[str, Any]:
        method, target, *body = given.words
        if body and not isinstance(body[0], str):
            response = await self._cluster.call(
                method, target, json.dumps(body[0]).encode(), "application/json"
            )
        else:
            text = "".join(body) * given.take("repeat", 1)
            response = await self._cluster.call(
                method, target, text.encode(), given.take("content_type", "")
            )
        view: dict[str, Any] = (response.json() or {}) | {"http": response.status}
        has_status = any(condition.path == "http" for condition in expected.fields)
        conditions = expected.fields if has_status else [Field("http", "<", 300), *expected.fields]
        require(view, conditions, f"{method} {target} returned {show(view)}")
        return view

    async def do_state(self, given: Clause, expected: Clause) -> Any:
        within = given.take("within", DEADLINE)
        return await self._poll(
            lambda: self.do_admin(Clause(["GET", *given.words]), expected), within
        )

    async def do_leader(self, given: Clause, _: Clause) -> None:
        _signal_node(await self._cluster.leader(), given.words[0])

    async def do_node(self, given: Clause, _: Clause) -> None:
        endpoint, signal_name = given.words
        _signal_node(self._cluster.nodes["abc".index(endpoint)], signal_name)

    async def do_keep_writing(self, given: Clause, _: Clause) -> None:
        async def write() -> None:
            while True:
                await self._cluster.call("PUT", f"/v1/kv/{given.words[0]}")
                await asyncio.sleep(0.2)

        self._writers.append(asyncio.create_task(write()))

    async def do_backup(self, *_: Clause) -> None:
        await self._cluster.backup()

    async def do_restore(self, *_: Clause) -> None:
        await self._cluster.restore()

    # Time and files.

    async def do_mark(self, *_: Clause) -> dict[str, Any]:
        return {"number": len(self._proxy.requests), "time": self._timeline.now()}

    async def do_sleep(self, given: Clause, _: Clause) -> None:
        start = given.take("since", {"time": self._timeline.now()})["time"]
        await asyncio.sleep(start + given.words[0] - self._timeline.now())

    async def do_write(self, given: Clause, _: Clause) -> None:
        path, text = given.words
        _replace_file(path, text.encode())

    async def do_save(self, given: Clause, _: Clause) -> None:
        path, *sources = given.words
        texts = [Path(source).read_text(encoding="ascii") for source in sources]
        _replace_file(path, layouts.convert("".join(texts), given.take("as", "plain")))

    async def do_jwt(self, given: Clause, _: Clause) -> str:
        subject, seconds = given.words
        return issuer.sign(subject, int(seconds))

    async def do_read(self, given: Clause, _: Clause) -> str:
        return Path(given.words[0]).read_text(encoding="utf-8")

    async def _poll(self, attempt: Callable[[], Awaitable[Any]], within: float = DEADLINE) -> Any:
        end, pause = self._timeline.now() + within, 0.05
        while True:
            try:
                return await attempt()
            except Failure as failure:
                if self._timeline.fatal or self._timeline.now() >= end:
                    raise Failure(f"for {within:g} s, {failure}") from None
            await asyncio.sleep(pause)
            pause = min(pause * 1.5, 0.5)


def _numbered(arguments: dict[str, Any], number: int) -> dict[str, Any]:
    """Replaces `{n}` in the arguments of one copy of a command."""
    return {
        name: value.replace("{n}", str(number)) if isinstance(value, str) else value
        for name, value in arguments.items()
    }


def _signal_node(node: Node, signal_name: str) -> None:
    assert node.process
    node.is_up = signal_name == "CONT"
    node.process.send_signal(signal.Signals[f"SIG{signal_name}"])


def _replace_file(path: str, content: bytes) -> None:
    draft = Path(f"{path}.new")
    draft.touch(0o600)
    draft.write_bytes(content)
    draft.replace(path)


def _selector(given: Clause) -> Selector:
    method, path = given.words
    return Selector(method, path, given.fields)
