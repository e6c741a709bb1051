"""Stored values: exact bytes with a content type."""

import base64
import binascii
import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from .errors import InvalidError, ProtocolError

TEXT = "text/plain; charset=utf-8"
BYTES = "application/octet-stream"
JSON = "application/json"


class InexactValueError(ProtocolError):
    """The server embedded a value in its response, so the stored bytes are unknown."""


@dataclass(frozen=True, slots=True, repr=False)
class Value:
    """The value of a key, message, election leader or group member."""

    data: bytes
    content_type: str = BYTES

    def __post_init__(self) -> None:
        if not isinstance(self.data, bytes):
            raise InvalidError(f"a value's data must be bytes, not {type(self.data).__name__}")
        kind = self.content_type
        if not (isinstance(kind, str) and kind.isascii() and kind.isprintable()):
            raise InvalidError(f"a content type must be printable ASCII, not {kind!r}")

    @classmethod
    def from_json(cls, document: object) -> Value:
        """Serializes `document` as a value of type `application/json`."""
        try:
            return cls(json.dumps(document, separators=(",", ":"), allow_nan=False).encode(), JSON)
        except (TypeError, ValueError) as error:
            raise InvalidError(f"the value cannot be serialized as JSON: {error}") from None

    def text(self) -> str:
        """Decodes the bytes as UTF-8."""
        return self.data.decode()

    def json(self) -> Any:
        """Parses the bytes as JSON, whatever the content type is."""
        return json.loads(self.data)

    def __repr__(self) -> str:
        shown = repr(self.data) if len(self.data) <= 80 else f"<{len(self.data)} bytes>"
        return f"Value({shown}, {self.content_type!r})"


ValueLike = Value | str | bytes | bytearray | memoryview
"""A `Value`, text, which is stored as UTF-8, or bytes."""


def as_value(value: ValueLike) -> Value:
    if isinstance(value, Value):
        return value
    if isinstance(value, str):
        try:
            return Value(value.encode(), TEXT)
        except UnicodeEncodeError:
            raise InvalidError("the value contains a lone surrogate; pass bytes instead") from None
    if isinstance(value, bytes | bytearray | memoryview):
        return Value(bytes(value))
    raise InvalidError(
        f"a value must be str, bytes or Value, not {type(value).__name__}; "
        "use Value.from_json() to store JSON"
    )


def value_fields(value: ValueLike) -> dict[str, str]:
    """Returns the JSON fields that carry `value` in a request."""
    value = as_value(value)
    encoded = base64.b64encode(value.data).decode()
    return {"value_base64": encoded, "content_type": value.content_type}


def read_value(fields: Mapping[str, Any]) -> Value | None:
    """Returns the value among the fields of a JSON object, if it has one."""
    content_type = fields.get("content_type")
    encoded = fields.get("value_base64")
    if encoded is not None:
        return Value(binascii.a2b_base64(encoded, strict_mode=True), content_type or BYTES)
    if "value" not in fields:
        return None
    if fields.get("family") in ("counters", "services"):
        # The server composes the values of these events, so there are no stored bytes to preserve.
        return Value.from_json(fields["value"])
    raise InexactValueError(
        "the server returned a value without its exact bytes; upgrade the server, and check that "
        "any proxy passes on the Coracle-Values header"
    )


def batch_items(messages: Sequence[ValueLike | Mapping[str, Any]]) -> list[dict[str, Any]]:
    """Returns the `items` of a batch whose messages are values, or fields with a `value`."""
    if isinstance(messages, ValueLike) or not isinstance(messages, Sequence):
        raise InvalidError(f"messages must be a list, not {type(messages).__name__}")
    items = [dict(it) if isinstance(it, Mapping) else {"value": it} for it in messages]
    if any("value" not in item for item in items):
        raise InvalidError("a message that is a dict needs a 'value'; see also Value.from_json()")
    return [{**item, "value": as_value(item["value"])} for item in items]
