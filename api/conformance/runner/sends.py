"""Compares the results of concurrent sends with the requests and with what the queue stores."""

import base64
from collections import Counter
from dataclasses import dataclass
from typing import Any

from .driver import Command
from .matching import Failure, show
from .wire import Message


@dataclass(frozen=True)
class Sends:
    """Concurrent `send` commands to one queue, by the text of their message."""

    queue: str
    commands: dict[str, Command]
    traces: dict[str, str]

    def replies(self) -> dict[str, dict[str, Any]] | None:
        """Returns the reply for each text, or `None` while a command is still running."""
        ended = {text: command.reply for text, command in self.commands.items() if command.reply}
        return ended if len(ended) == len(self.commands) else None


def text_of(item: dict[str, Any]) -> str:
    """Returns the value of a batch item or stored message."""
    if "value_base64" in item:
        return base64.b64decode(item["value_base64"]).decode(errors="replace")
    return str(item.get("value"))


def carried_by(request: Message, path: str, param: dict[str, Any]) -> list[dict[str, Any]]:
    """Returns the text, idempotency key and trace context of each message that a request sends."""
    body = request.json()
    if path.endswith("/combined"):
        return [_combined_send(send) for send in body["sends"]]
    if not path.endswith("/messages"):
        return []

    if "batch" in param and isinstance(body, dict):
        texts = [text_of(item) for item in body.get("items", [])]
    else:
        texts = [request.body.decode(errors="replace")]
    shared = {"key": param.get("idempotency_key"), "trace": request.headers.get("traceparent")}
    return [{"text": text, **shared} for text in texts]


def _combined_send(send: dict[str, Any]) -> dict[str, Any]:
    headers = {name.lower(): value for name, value in send.get("headers", {}).items()}
    return {
        "text": base64.b64decode(send["base64"]).decode(errors="replace"),
        "key": headers.get("idempotency-key"),
        "trace": headers.get("traceparent"),
    }


def check_stored(replies: dict[str, dict[str, Any]], stored: list[str]) -> None:
    """Checks that each message is stored as often as the result of its call allows."""
    copies = Counter(stored)
    for text, reply in replies.items():
        if "ok" in reply:
            allowed = [1]
        elif reply["error"].get("effect") == "none":
            allowed = [0]
        else:
            allowed = [0, 1]

        if copies[text] not in allowed:
            raise Failure(
                f"the message {text!r} is stored {copies[text]} times, "
                f"but its send ended with {show(reply)}"
            )


def check_attempts(started: Sends, requests: list[dict[str, Any]]) -> None:
    """Checks that each attempt of a message has that message's own key and trace context."""
    keys: dict[str, str] = {}
    for request in requests:
        where = f"request #{request['number']}"
        if len(request["sends"]) > 1 and request["header"].get("traceparent"):
            raise Failure(f"{where} has several messages, but the trace context of one caller")

        for send in request["sends"]:
            text = send["text"]
            if not send["key"] or keys.setdefault(text, send["key"]) != send["key"]:
                raise Failure(f"{where} lacks the idempotency key of the message {show(text)}")
            if text in started.traces and send["trace"] != started.traces[text]:
                raise Failure(f"{where} lacks the trace context of the message {show(text)}")

    if len(set(keys.values())) < len(keys):
        raise Failure("several messages have the same idempotency key")


def summarize(replies: dict[str, dict[str, Any]], requests: list[dict[str, Any]]) -> dict[str, Any]:
    """Returns the number of successes, the distinct error codes, and what the sends have cost."""
    errors = [reply["error"] for reply in replies.values() if "error" in reply]
    codes = {error.get("code") or error["kind"] for error in errors}
    attempts = Counter(text for request in requests for text in request["texts"])
    return {
        "ok": len(replies) - len(errors),
        "codes": sorted(codes),
        "requests": len(requests),
        "attempts": max((attempts[text] for text in replies), default=0),
    }
