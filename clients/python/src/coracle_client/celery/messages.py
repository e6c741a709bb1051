"""Translates between Celery's task messages and the features of a Coracle queue."""

import time
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any
from uuid import NAMESPACE_URL, uuid5

from kombu import compression, serialization
from kombu.utils.json import dumps

from ..errors import InvalidError
from .advice import warn_once
from .settings import Settings

GROUP_HEADER = "coracle_group"
_MAX_PRIORITY = 9


@dataclass(frozen=True)
class Placement:
    """Where a message waits in its queue."""

    priority: int
    delay: float = 0
    group: str | None = None
    is_task: bool = False
    is_expendable: bool = False
    """Whether a worker drops it instead of waiting for space."""


def own_body(message: dict[str, Any]) -> dict[str, Any]:
    """Returns the body if it is a dict. It may unpickle, so never pass a received message."""
    body, kind = message["body"], message["content-type"]
    try:
        if method := message["headers"].get("compression"):
            body = compression.decompress(body, method)
        body = serialization.loads(body, kind, message["content-encoding"], accept=[kind])
    except serialization.DecodeError:
        return {}
    return body if isinstance(body, dict) else {}


def place(message: dict[str, Any], priority: int, settings: Settings) -> Placement:
    task = message["headers"]
    group = task.get(GROUP_HEADER)
    if group == "" or not isinstance(group, str | int | None):
        raise InvalidError(f"the header {GROUP_HEADER} must be a name or a number, not {group!r}")
    group = None if group is None else str(group)
    if "task" not in task or "id" not in task:
        return Placement(priority, group=group)
    if priority and not settings.priority_order:
        warn_once(
            "tasks with a higher priority run first on Coracle, but last on Redis; set "
            "priority_order in broker_transport_options to highest_first or lowest_first"
        )
    delay = _delay(task) if settings.delay_on_server else 0
    return Placement(convert_priority(priority, settings), delay, group, is_task=True)


def convert_priority(priority: int, settings: Settings) -> int:
    """Converts a task's priority into its message's, or back."""
    return _MAX_PRIORITY - priority if settings.priority_order == "lowest_first" else priority


def _delay(task: dict[str, Any]) -> float:
    """A task that expires before it is due is delivered then, so that a worker reports it."""
    if not task.get("eta"):
        return 0
    try:
        times = [datetime.fromisoformat(it) for it in (task["eta"], task.get("expires")) if it]
    except TypeError, ValueError:
        return 0  # The worker reports it.
    due = min(it.replace(tzinfo=it.tzinfo or UTC).timestamp() for it in times)
    return max(due - time.time(), 0)


def from_plain_task(
    task: dict[str, Any], queue: str, run: str, expires: datetime | None
) -> dict[str, Any]:
    """Makes kombu's message from a schedule's. Each delivery of a `run` has the same task ID."""
    name, args, kwargs = task["task"], task.get("args", []), task.get("kwargs", {})
    is_valid = isinstance(name, str) and isinstance(args, list) and isinstance(kwargs, dict)
    if not is_valid or task.keys() - {"task", "args", "kwargs"}:
        raise InvalidError('expected only "task" (a name), "args" (a list), "kwargs" (an object)')
    task_id = str(uuid5(NAMESPACE_URL, run))
    headers = {"lang": "py", "task": name, "id": task_id, "root_id": task_id}
    if expires:
        headers["expires"] = expires.isoformat()
    route = {"exchange": "", "routing_key": queue}
    return {
        "body": dumps([args, kwargs, {}]),
        "content-type": "application/json",
        "content-encoding": "utf-8",
        "headers": {**headers, "argsrepr": repr(args), "kwargsrepr": repr(kwargs)},
        "properties": {"correlation_id": task_id, "delivery_info": route},
    }
