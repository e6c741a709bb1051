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

    def replies(self) -> dict[str, dict[str, Any]] | None:
        """Returns the reply for each text, or `None` while a command is still running."""
        ended = {text: command.reply for text, command in self.commands.items() if command.reply}
        return ended if len(ended) == len(self.commands) else None


def text_of(item: dict[str, Any]) -> str:
    """Returns the value of a batch item or stored message."""
    if "value_base64" in item:
        return base64.b64decode(item["value_base64"]).decode(errors="replace")
    return str(item.get("value"))


def texts_of(request: Message, body: Any, is_batch: bool) -> list[str]:
    """Returns the values of the messages that a request sends. `body` is its parsed JSON."""
    if is_batch and isinstance(body, dict):
        return [text_of(item) for item in body.get("items", [])]
    return [request.body.decode(errors="replace")]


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


def check_order(requests: list[dict[str, Any]]) -> None:
    """Checks that the messages of a batch that are repeated alone keep their order."""
    alone = dict.fromkeys(each["texts"][0] for each in requests if len(each["texts"]) == 1)
    for request in requests:
        expected = [text for text in request["texts"] if text in alone]
        actual = [text for text in alone if text in request["texts"]]
        if actual != expected:
            raise Failure(
                f"the messages {show(expected)} of request #{request['number']} "
                f"were repeated in the order {show(actual)}"
            )


def summarize(replies: dict[str, dict[str, Any]]) -> dict[str, Any]:
    """Returns the number of successes, and the distinct codes of the errors."""
    errors = [reply["error"] for reply in replies.values() if "error" in reply]
    codes = {error.get("code") or error["kind"] for error in errors}
    return {"ok": len(replies) - len(errors), "codes": sorted(codes)}
