"""Builds the request that sends or publishes one message."""

import re
from collections.abc import Mapping

from .transport.request import Query, Request, write
from .value import Value

_MAX_HEADERS = 32
_NAME = re.compile(r"[a-z0-9-]+")
_TEXT = re.compile(r"[!-~]([ -~]{0,1000}[!-~])?")
_VERBATIM_TYPE = re.compile(r"(?i)(?!.*form)(?=.{3,255}$)[\w.+-]+/[\w.+-]+(;.*\S)?")
"""The server trims, replaces or rejects other content types, except in a batch."""


def needs_batch(value: Value, headers: Mapping[str, str] | None) -> bool:
    """Returns whether a message has headers, and only a batch body stores it exactly."""
    if not headers:
        return False
    if not isinstance(headers, Mapping) or len(headers) > _MAX_HEADERS:
        return True
    return not _VERBATIM_TYPE.fullmatch(value.content_type) or not all(
        isinstance(text, str) and _NAME.fullmatch(str(name)) and _TEXT.fullmatch(text)
        for name, text in headers.items()
    )


def batch_headers(headers: Mapping[str, str] | None) -> Mapping[str, str] | None:
    """Sorts the headers, because a request that repeats an idempotency key must be identical."""
    if not isinstance(headers, Mapping):
        return headers
    return dict(sorted(headers.items(), key=lambda header: str(header[0])))


def single_request(
    path: str, query: Query, value: Value, headers: Mapping[str, str] | None
) -> Request:
    request = write("POST", f"{path}/messages", query).with_value(value)
    if headers:
        request.headers |= {f"Coracle-Meta-{name}": text for name, text in headers.items()}
    return request
