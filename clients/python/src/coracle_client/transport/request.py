"""Builds requests, so that names, keys and other user text stay text in URLs and headers."""

import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from urllib.parse import quote_from_bytes

from ..duration import milliseconds
from ..errors import InvalidError
from ..runtime.signal import Signal
from ..value import JSON, ValueLike, as_value, value_fields

Query = Mapping[str, object]

_RECEIPT_LIKE = re.compile(r"[\w.:~-]*", re.ASCII)
"""Text in which only colons need escaping. A busy worker sends one for each job."""
_OWN_KEY = re.compile(r"[!-~]([ -~]{0,253}[!-~])?")


@dataclass(slots=True)
class Request:
    """One call. Its attempts differ only in the remaining `wait`."""

    method: str
    target: str
    """The escaped path and query."""
    headers: dict[str, str] = field(default_factory=dict)
    body: bytes | None = field(default=None, repr=False)
    wait: float = 0.0
    needs_key: bool = False
    """Whether the transport generates an `Idempotency-Key`, which it may also replace."""
    authenticated: bool = True
    has_fallback: bool = False
    """Whether the caller prefers an error to a retry, as long as no attempt may have applied."""
    may_have_applied: bool = False
    """Whether any attempt had an unknown effect, even if a later one was rejected."""
    needs_own_request: bool = False
    """Whether a shared request has failed in a way that another one would repeat."""
    stops: Sequence[Signal] = ()
    """Each begins a shutdown, which shortens the attempts that have no `wait`."""

    def with_json(self, document: object) -> Request:
        try:
            self.body = json.dumps(
                _plain(document), separators=(",", ":"), allow_nan=False
            ).encode()
        except (TypeError, ValueError, RecursionError) as error:
            raise InvalidError(f"the request cannot be serialized as JSON: {error}") from None
        self.headers["Content-Type"] = JSON
        return self

    def with_value(self, value: ValueLike) -> Request:
        value = as_value(value)
        self.body, self.headers["Content-Type"] = value.data, value.content_type
        return self

    def with_key(self, key: str | None) -> Request:
        """Uses the caller's idempotency key, if there is one, instead of a generated key."""
        if key is None:
            return self
        if not (isinstance(key, str) and _OWN_KEY.fullmatch(key)):
            raise InvalidError(
                "idempotency_key must be 1 to 255 printable ASCII characters, without a space at "
                f"either end, not {key!r}"
            )

        self.headers["Idempotency-Key"] = key
        self.needs_key = False
        return self


def read(path: str, query: Query | None = None, wait: float = 0.0) -> Request:
    return Request("GET", with_query(path, query), wait=wait)


def write(method: str, path: str, query: Query | None = None, wait: float = 0.0) -> Request:
    return Request(method, with_query(path, query), wait=wait, needs_key=True)


def settings_change(path: str, settings: object, reset: Sequence[str]) -> Request:
    """Changes only the given settings, and returns those in `reset` to their defaults."""
    # Without `merge`, a server before 0.1.8 would silently reset the omitted settings.
    return write("PUT", path, {"merge": True, "reset": reset}).with_json(settings)


def renewal(path: str, query: Query | None = None) -> Request:
    """Renewals can be repeated safely, and keys for them would crowd out those of real writes."""
    return Request("POST", with_query(path, query))


def utf8(text: str | bytes, what: str) -> bytes:
    """Encodes text. Bytes that are not UTF-8 may be given as surrogates, like file names."""
    if isinstance(text, bytes):
        return text
    if not isinstance(text, str):
        raise InvalidError(f"{what} must be a str, not {type(text).__name__}")
    try:
        return text.encode(errors="surrogateescape")
    except UnicodeEncodeError:
        raise InvalidError(f"{what} {text!r} is not valid Unicode") from None


def segment(name: str, what: str = "the name") -> str:
    """Escapes a name as one path segment."""
    if not isinstance(name, str):
        raise InvalidError(f"{what} must be a str, not {type(name).__name__}")
    raw = utf8(name, what)
    if raw.strip() in (b"", b".", b".."):
        raise InvalidError(f"{what} cannot be {name!r}; choose another")
    return quote_from_bytes(raw, safe="")


def with_query(target: str, query: Query | None) -> str:
    """Appends the parameters that are not `None`."""
    if not query:
        return target
    pairs = [_parameter(name, value) for name, value in query.items() if value is not None]
    text = "&".join(filter(None, pairs))
    return f"{target}{'&' if '?' in target else '?'}{text}" if text else target


def _parameter(name: str, value: object) -> str:
    if type(value) is str and value.isascii() and value.isalnum():
        return f"{name}={value}"
    if type(value) is str and _RECEIPT_LIKE.fullmatch(value):
        return f"{name}={value.replace(':', '%3A')}"
    if isinstance(value, str | bytes):
        return f"{name}={quote_from_bytes(utf8(value, name), safe='')}"
    if isinstance(value, bool):
        return f"{name}={'true' if value else 'false'}"
    if isinstance(value, int):
        return f"{name}={value:d}"
    if isinstance(value, float):
        return f"{name}={value:f}"
    if isinstance(value, list | tuple):
        return "&".join(_parameter(name, item) for item in value)
    if isinstance(value, Mapping):
        return "&".join(_parameter(f"{name}.{segment(k, name)}", v) for k, v in value.items())
    raise InvalidError(f"{name} cannot be of type {type(value).__name__}")


def timestamp(time: datetime) -> str:
    """Formats a time in RFC 3339. Rejects a naive one, which would depend on the local zone."""
    if time.utcoffset() is None:
        raise InvalidError(f"the time {time} has no time zone; give it one, such as tzinfo=UTC")
    return time.astimezone(UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")


def _plain(document: object) -> object:
    """Converts durations, times and values to their JSON form, and drops `None` fields."""
    if isinstance(document, timedelta):
        return milliseconds(document)
    if isinstance(document, datetime):
        return timestamp(document)
    if isinstance(document, list | tuple):
        return [_plain(item) for item in document]
    if not isinstance(document, Mapping):
        return document
    fields: dict[str, object] = {}
    for name, item in document.items():
        if name in ("meta", "headers", "ports") and isinstance(item, Mapping):
            fields[name] = dict(item)  # The application chooses these names.
        elif name == "value" and isinstance(item, ValueLike):
            fields |= value_fields(item)
        elif isinstance(item, float) and name not in ("protect", "factor"):
            fields[name] = milliseconds(item, name)  # The API's other fractions are durations.
        elif item is not None:
            fields[name] = _plain(item)
    return fields
