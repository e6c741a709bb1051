"""Reads the items of a request that renews several sessions and instances, and their results."""

from typing import Any

PATH = "/v1/renewals"
_KINDS = ("sessions", "instances")


def named_by(body: Any) -> list[str]:
    """Returns the ID of each session and instance in a request."""
    return [item["id"] for item in _items(body)]


def statuses(names: list[str], body: Any) -> dict[str, int]:
    """Returns the status of each item by its ID. It is empty if the whole request has failed."""
    return {name: result["status"] for name, result in zip(names, _items(body), strict=False)}


def _items(body: Any) -> list[dict[str, Any]]:
    if not isinstance(body, dict):
        return []
    return [item for kind in _KINDS for item in body.get(kind) or []]
