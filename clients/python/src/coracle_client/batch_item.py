"""Encodes a message as an item of a batch, if the server then stores what a single call would."""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Mapping
from functools import lru_cache

from .value import Value

MAX_VALUE_BYTES = 32 << 10
"""Larger values gain little from a batch, and are faster in parallel requests."""

_MEDIA_TYPE = re.compile(r"[\w.+-]+/[\w.+-]+(;.*\S)?")
_FORMS = ("application/x-www-form-urlencoded", "multipart/form-data")
_MAX_TYPE_BYTES = 255


def encode_item(value: Value, fields: Mapping[str, object], headers: object) -> str | None:
    """Returns the item as ASCII JSON, or `None` if the message has to travel alone."""
    content_type = _encode_content_type(value.content_type)
    if content_type is None or len(value.data) > MAX_VALUE_BYTES:
        return None

    given = {name: it for name, it in fields.items() if it is not None}
    # A query also accepts other types, such as bytes.
    if any(type(it) not in (str, int) for it in given.values()):
        return None
    if isinstance(headers, Mapping) and headers:
        given["headers"] = dict(headers)
    elif headers:
        return None

    rest = "," + json.dumps(given, separators=(",", ":"))[1:] if given else "}"
    encoded = base64.b64encode(value.data).decode()
    return f'{{"value_base64":"{encoded}","content_type":{content_type}{rest}'


@lru_cache(maxsize=64)
def _encode_content_type(text: str) -> str | None:
    """A single call trims, replaces or rejects some content types that an item stores as given."""
    is_plain = _MEDIA_TYPE.fullmatch(text) and not text.lower().startswith(_FORMS)
    return json.dumps(text) if is_plain and len(text) <= _MAX_TYPE_BYTES else None
