"""What the two conformance drivers share: the JSON-lines protocol of api/conformance."""

import asyncio
import base64
import contextvars
import json
import sys
import threading
import time
import traceback
from collections import Counter
from collections.abc import Callable
from typing import Any

import coracle_client as cc

Command = dict[str, Any]
Fields = dict[str, Any]

trace: contextvars.ContextVar[str | None] = contextvars.ContextVar("trace", default=None)

health: dict[int, Command] = {}
"""The latest `health` command, by its target."""

_KINDS = {
    cc.ProblemError: "problem",
    cc.UnreachableError: "unreachable",
    cc.NotAcquiredError: "not_acquired",
    cc.ClaimLostError: "claim_lost",
    cc.SessionLostError: "session_lost",
    cc.InvalidError: "invalid",
    cc.TlsError: "tls",
    cc.ProtocolError: "protocol",
    cc.ClosedError: "closed",
    asyncio.CancelledError: "cancelled",
    TimeoutError: "cancelled",
}
_output = threading.Lock()


def write(**line: Any) -> None:
    with _output:
        sys.stdout.write(json.dumps(line) + "\n")
        sys.stdout.flush()


def describe_error(error: BaseException) -> Fields:
    kind = next((kind for cls, kind in _KINDS.items() if isinstance(error, cls)), "other")
    fields: Fields = {"kind": kind, "message": f"{error!r} {vars(error)!r}\n"}
    fields["message"] += "".join(traceback.format_exception(error))
    if isinstance(error, cc.CoracleError):
        fields["effect"] = error.effect
    if isinstance(error, cc.ProblemError):
        fields |= {"code": error.code, "members": error.members}
    return fields


def duration(command: Command, name: str) -> float | None:
    return command[name] / 1000 if name in command else None


def value_of(command: Command) -> cc.Value:
    return cc.Value(base64.b64decode(command["value"]), command["content_type"])


def show_value(value: cc.Value | None) -> Fields:
    if value is None:
        return {}
    return {"value": base64.b64encode(value.data).decode(), "content_type": value.content_type}


def show_items(items: list[cc.models.QueueMessage]) -> Fields:
    return {"items": len(items), "item_bytes": sum(len(it.value.data) for it in items)}


def show_broadcast(received: cc.models.QueueReceived | None) -> Fields:
    return {"generation": received.generation, **show_items(received.items)} if received else {}


def show_entry(entry: cc.models.Entry | None) -> Fields:
    if entry is None:
        return {"found": False}
    return {"found": True, "key": entry.key, "revision": entry.mod_revision} | show_value(
        entry.value
    )


def show_update(update: cc.Update[cc.models.Entry] | cc.models.TopicMessage) -> Fields:
    match update:
        case cc.Snapshot():
            return {"event": "snapshot", "items": [show_entry(it) for it in update.items]}
        case cc.Change():
            events = [{"op": it.op, "key": it.key} | show_value(it.value) for it in update.events]
            return {"event": "change", "revision": update.revision, "events": events}
        case cc.Gap():
            return {"event": "gap"}
        case _:
            fields = {"topic": update.topic, "seq": update.seq, "headers": update.headers or {}}
            return {"event": "message", **fields, **show_value(update.value)}


def claim_options(command: Command, handles: dict[Any, Any]) -> Fields:
    session = handles[command["session"]] if "session" in command else None
    within = {"within": handles[command["within"]]} if "within" in command else {}
    return {
        **within,
        "wait": duration(command, "wait_ms"),
        "ttl": duration(command, "ttl_ms"),
        "session": session,
    }


def send_options(command: Command) -> Fields:
    return {name: command.get(name) for name in ("headers", "priority", "idempotency_key")}


def report_health(id: int) -> None:
    command = health.get(id, {"result": "critical", "note": "not yet"})
    if command["result"] != "passing":
        raise (cc.HealthWarning if command["result"] == "warning" else OSError)(command["note"])


def hangs(id: int) -> bool:
    return id in health and health[id]["result"] == "hang"


def probe(id: int) -> None:
    while hangs(id):
        time.sleep(0.01)
    report_health(id)


async def probe_async(id: int) -> None:
    if hangs(id):
        await asyncio.Event().wait()
    report_health(id)


def registration_options(command: Command, check: Callable[[int], object]) -> Fields:
    fields = {"id": command["instance"], "port": command["port"], "address": "127.0.0.1"}
    if interval := duration(command, "check_ms"):
        fields |= {"check_interval": interval, "check_timeout": 10 * interval}
        fields["check"] = lambda: check(command["id"])
    return {**fields, "ttl": duration(command, "ttl_ms"), "stand_by": "stand_by" in command}


def picks(resolver: cc.Resolver | cc.AsyncResolver, count: int) -> Fields:
    return {"counts": Counter(resolver.pick().id for _ in range(count))}


def pick(resolver: cc.Resolver | cc.AsyncResolver) -> Fields:
    try:
        return {"instance": resolver.pick().id}
    except cc.ProblemError as error:
        if error.code == cc.codes.NO_HEALTHY_INSTANCE:
            return {"instance": None}
        raise
