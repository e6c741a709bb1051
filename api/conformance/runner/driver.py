"""Talks to one driver process. README.md specifies the protocol."""

import asyncio
import base64
import binascii
import json
from dataclasses import dataclass, field
from subprocess import PIPE
from typing import Any, Self

from . import processes, wire
from .matching import show
from .timeline import Timeline


@dataclass
class Command:
    id: int
    op: str
    # The events that no step has consumed yet.
    events: list[dict[str, Any]] = field(default_factory=list)
    reply: dict[str, Any] | None = None

    def __str__(self) -> str:
        return f"command {self.id} ({self.op})"


class Driver:
    def __init__(self, process: asyncio.subprocess.Process, timeline: Timeline) -> None:
        self.process = process
        self.hello: dict[str, Any] | None = None
        self.may_exit = False
        self.log: list[str] = []
        self._timeline = timeline
        self._commands: dict[int, Command] = {}
        self._readers = [
            asyncio.create_task(self._read_replies()),
            asyncio.create_task(self._read_log()),
        ]

    @classmethod
    async def start(cls, command: list[str], settings: dict[str, str], timeline: Timeline) -> Self:
        process = await processes.spawn(
            command, settings, stdin=PIPE, stdout=PIPE, stderr=PIPE, limit=wire.LINE_LIMIT
        )
        return cls(process, timeline)

    async def wait_for_hello(self, within: float) -> dict[str, Any]:
        return await self._timeline.wait(lambda: self.hello, "the driver's hello line", within)

    async def close(self) -> None:
        self.may_exit = True
        for reader in self._readers:
            reader.cancel()
        await asyncio.gather(*self._readers, return_exceptions=True)
        await processes.kill(self.process)

    def close_stdin(self) -> None:
        assert self.process.stdin
        self.process.stdin.close()

    def send(self, op: str, arguments: dict[str, Any]) -> Command:
        """Sends a command. `text` becomes the base64 `value`, and a `Command` becomes its ID."""
        command = Command(len(self._commands) + 1, op)
        self._commands[command.id] = command
        fields: dict[str, Any] = {
            name: value.id if isinstance(value, Command) else value
            for name, value in arguments.items()
        }
        self._timeline.record("command", show({"id": command.id, "op": op, **fields}))
        if "text" in fields:
            fields["value"] = base64.b64encode(str(fields.pop("text")).encode()).decode()
            fields.setdefault("content_type", "text/plain; charset=utf-8")
        assert self.process.stdin
        self.process.stdin.write(
            json.dumps({"id": command.id, "op": op, **fields}).encode() + b"\n"
        )
        return command

    async def _read_replies(self) -> None:
        assert self.process.stdout
        async for line in self.process.stdout:
            self._timeline.record("driver", line[:600].decode(errors="replace").strip())
            try:
                self._dispatch(json.loads(line, object_hook=_with_text))
            except (ValueError, KeyError, TypeError) as error:
                self._timeline.abort(
                    f"the driver broke the protocol ({error!r}) with the line {line[:200]!r}"
                )
        code = await self.process.wait()
        self._timeline.record("driver", f"exited with code {code}")
        if not self.may_exit:
            self._timeline.abort(f"the driver exited unexpectedly with code {code}")

    def _dispatch(self, message: dict[str, Any]) -> None:
        if self.hello is None:
            self.hello = {"name": message["hello"], "capabilities": list(message["capabilities"])}
            return
        command = self._commands[message["id"]]
        if "event" in message:
            command.events.append(message)
        elif command.reply is None and ("ok" in message) != ("error" in message):
            command.reply = message
        else:
            raise ValueError("a command must end with exactly one ok or error")

    async def _read_log(self) -> None:
        assert self.process.stderr
        async for line in self.process.stderr:
            self.log.append(line.decode(errors="replace"))
            self._timeline.record("stderr", line[:300].decode(errors="replace").rstrip())


def _with_text(fields: dict[str, Any]) -> dict[str, Any]:
    """Adds the decoded `text` beside a base64 `value`, which keeps scenarios readable."""
    if isinstance(fields.get("value"), str):
        try:
            return fields | {
                "text": base64.b64decode(fields["value"], validate=True).decode(errors="replace")
            }
        except binascii.Error:
            return fields
    return fields
