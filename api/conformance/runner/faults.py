"""Describes the faults that the proxy injects, and the requests that they apply to."""

import asyncio
import json
import re
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from typing import Any

from .matching import lookup, mismatch
from .scenario import Field, ScenarioError
from .wire import Message

# Each action with its options. A name that ends in a dot is a prefix.
ACTIONS = {
    "reset": (),
    "silence": (),
    "lose_response": (),
    "cut_body": (),
    "stall_body": (),
    "html": ("status", "header."),
    "problem": ("status", "code", "retry", "effect", "forward", "header.", "set."),
    "pass": (
        "delay",
        "rate",
        "withhold",
        "header.",
        "set.",
        "extend",
        "split",
        "cut_after",
        "buffer",
        "linger",
        "truncate",
        "spread",
    ),
}
# Objects whose field names are user data, so that an added field would change their meaning.
_USER_MAPS = ("value", "headers", "meta", "ports")
_UNKNOWN = {"type": "future", "revision": 1, "more": True}


@dataclass(frozen=True)
class Selector:
    """Selects requests by method and path, both with `*` as a wildcard, and by conditions."""

    method: str
    path: str
    conditions: list[Field]

    def matches(self, request: dict[str, Any]) -> bool:
        is_route = fnmatchcase(request["method"], self.method) and fnmatchcase(
            request["path"], self.path
        )
        return is_route and mismatch(request, self.conditions) is None


@dataclass
class Fault:
    selector: Selector
    action: str
    options: dict[str, Any]
    remaining: float
    hits: int = 0
    cleared: asyncio.Event = field(default_factory=asyncio.Event)
    # When all requests so far have had their turn under `rate`, on the event loop's clock.
    _busy_until: float = 0.0

    def __post_init__(self) -> None:
        if self.action not in ACTIONS:
            raise ScenarioError(f"unknown fault {self.action!r}")
        for name in self.options:
            if "".join(name.partition(".")[:2]) not in ACTIONS[self.action]:
                raise ScenarioError(f"the fault {self.action} has no option {name!r}")

    async def wait_for_turn(self) -> None:
        """Serves requests in order at `rate`. One that the client abandons still uses its turn."""
        if rate := self.options.get("rate"):
            now = asyncio.get_running_loop().time()
            self._busy_until = max(self._busy_until, now) + 1 / rate
            await asyncio.sleep(self._busy_until - now)

    def invented_response(self) -> Message:
        """Returns the response of an `html` or `problem` fault."""
        status = self.options["status"]
        start = f"HTTP/1.1 {status} Injected"
        if self.action == "html":
            return Message(
                start, {"content-type": "text/html"}, b"<html><h1>Load balancer</h1></html>"
            )
        code = self.options["code"]
        problem = {
            "type": f"/problems/{code}",
            "title": "Injected error",
            "status": status,
            "code": code,
            "retry": self.options["retry"],
            "effect": self.options.get("effect", "none"),
            "detail": "the conformance proxy injected this error",
        }
        return Message(
            start, {"content-type": "application/problem+json"}, json.dumps(problem).encode()
        )

    def rewrite_headers(self, response: Message) -> None:
        for name, value in self._prefixed("header.").items():
            if value is None:
                response.headers.pop(name, None)
            else:
                response.headers[name] = value if isinstance(value, str) else json.dumps(value)

    def rewrite_json(self, text: bytes) -> bytes:
        """Applies `truncate`, `set.` and `extend` to a JSON body or frame."""
        changes = self._prefixed("set.")
        if not text or not (changes or self.options.get("extend") or "truncate" in self.options):
            return text
        document = json.loads(text)
        if "truncate" in self.options:
            _truncate_generations(document, self.options["truncate"])
        for path, value in changes.items():
            parent_path, _, name = path.rpartition(".")
            found = lookup(document, parent_path)
            for parent in found if isinstance(found, list) else [found]:
                if isinstance(parent, dict) and value is None:
                    parent.pop(name, None)
                elif isinstance(parent, dict):
                    parent[name] = value
        if self.options.get("extend"):
            _add_unknown_fields(document)
        return json.dumps(document, separators=(",", ":")).encode()

    def rewrite_frame(self, line: bytes) -> list[bytes]:
        """Returns the pieces in which the proxy sends a frame."""
        line = self.rewrite_json(line) + b"\n"
        if self.options.get("extend"):
            return [json.dumps(_UNKNOWN).encode() + b"\n" + line]
        if self.options.get("split") and (character := re.search(rb"[\x80-\xff]", line)):
            return [line[: character.end()], line[character.end() :]]
        return [line]

    def _prefixed(self, prefix: str) -> dict[str, Any]:
        return {
            name.removeprefix(prefix): value
            for name, value in self.options.items()
            if name.startswith(prefix)
        }


def _truncate_generations(received: dict[str, Any], count: int) -> None:
    """Keeps the first items of a broadcast or of each batch."""
    if "generation" in received and len(received["items"]) > count:
        received["more"] = True
        del received["items"][count:]
    for message in received.get("items", []):
        del message.get("items", [])[count:]


def _add_unknown_fields(value: Any) -> None:
    if isinstance(value, list):
        for item in value:
            _add_unknown_fields(item)
    elif isinstance(value, dict):
        for name, item in value.items():
            if name not in _USER_MAPS:
                _add_unknown_fields(item)
        value["future_field"] = {"nested": [1.5, None, {"token": "x", "revision": []}]}
