"""The loops of one team's application, which uses a library through its conformance driver."""

import asyncio
import contextlib
import itertools
import json
import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from runner.driver import Command, Driver
from runner.matching import Failure
from runner.timeline import Timeline

Report = Callable[[str], None]

FOREVER = 30 * 24 * 3600
PAUSE = 2
# The kinds and codes of errors with which a single call may fail during a fault.
TEMPORARY = {"unreachable", "no_leader", "not_ready", "shutting_down", "commit_timeout"}
TEMPORARY |= {"overloaded", "disk_full", "idempotency_key_expired"}


@dataclass
class Application:
    team: str
    driver: Driver
    timeline: Timeline

    async def call(self, op: str, **fields: Any) -> Any:
        """Makes a call that no fault excuses."""
        return await self._result(self.driver.send(op, fields), set())

    async def follow(self, report: Report, op: str, **fields: Any) -> None:
        """Runs a worker or stream, which must never end."""
        command = self.driver.send(op, fields)
        while event := await self._event(command):
            report(event.get("text") or json.dumps(event))
            if event["event"] == "job":
                await self.call("finish", target=command, job=event["job"])
        raise Failure(f"{self.team}: {op} {fields} has ended with {command.reply}")

    async def poll(self, report: Report, op: str, **fields: Any) -> None:
        """Reads a local copy, which must never fail."""
        while True:
            report(json.dumps(await self.call(op, **fields)))
            await asyncio.sleep(PAUSE)

    async def take_turns(self, report: Report, kind: str, name: str) -> None:
        """Holds a claim again and again. A holder may lose it, but a campaign must never fail."""
        while True:
            hold = self.driver.send("hold", {"kind": kind, "name": name, "wait_ms": FOREVER * 1000})
            excused = TEMPORARY if kind == "lock" else set()
            if await self._event(hold):
                report("")
                await asyncio.sleep(0.5)
                await self.call("finish", target=hold)
                excused = TEMPORARY | {"claim_lost", "session_lost"}
            await self._result(hold, excused)
            await asyncio.sleep(1)

    async def produce(self, report: Report, queue: str, shift: int, sent: set[str]) -> None:
        for number in itertools.count():
            job = f"{self.team}-{shift}-{number}"
            send = self.driver.send("send", {"queue": queue, "text": job})
            if await self._result(send, TEMPORARY | {"quota_exceeded"}) is not None:
                sent.add(job)
                report("")
            await asyncio.sleep(PAUSE)

    async def call_service(self, report: Report, service: str) -> None:
        while True:
            if instance := (await self.call("pick", service=service))["instance"]:
                reader, writer = await asyncio.open_connection(*instance.split(":"))
                with contextlib.closing(writer):
                    writer.write(b"GET / HTTP/1.0\r\n\r\n")
                    if (await reader.read()).decode().split()[-1] == service:
                        report("")
            await asyncio.sleep(PAUSE)

    async def _event(self, command: Command) -> dict[str, Any] | None:
        """Returns the command's next event, or `None` once it has ended."""
        await self.timeline.wait(lambda: command.events or command.reply, str(command), FOREVER)
        return command.events.pop(0) if command.events else None

    async def _result(self, command: Command, excused: set[str]) -> Any:
        reply = await self.timeline.wait(lambda: command.reply, str(command), FOREVER)
        if (error := reply.get("error")) and not _names(error) & excused:
            raise Failure(f"{self.team}: {command} has failed with {error}")
        return reply.get("ok")


def _names(error: dict[str, Any]) -> set[str | None]:
    # The Rust client returns a proxy's last error page as a problem without a code.
    if re.match(r"unrecognised: status=50[234] ", error["message"]):
        return {"unreachable"}
    return {error["kind"], error.get("code")}
