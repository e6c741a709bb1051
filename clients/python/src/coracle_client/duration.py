"""Converts durations between Python's types and the API's text format."""

import math
import re
from datetime import timedelta
from functools import lru_cache

from .errors import InvalidError

Duration = timedelta | float | str
"""A `timedelta`, a number of seconds, or text such as `"500ms"` or `"1h30m"`."""

_UNITS = {
    name: size
    for size, names in {
        0.001: "ms msec millisecond milliseconds",
        1: "s sec secs second seconds",
        60: "m min mins minute minutes",
        3600: "h hr hrs hour hours",
        86400: "d day days",
        604800: "w week weeks",
    }.items()
    for name in names.split()
}
_PART = re.compile(r"\s*([0-9]+(?:\.[0-9]+)?)\s*([a-z]+)\s*")
_NUMBER = re.compile(r"\s*[0-9]+(\.[0-9]+)?\s*")


@lru_cache(maxsize=64)
def _parse(text: str) -> float:
    if _NUMBER.fullmatch(text):
        return float(text)
    parts = _PART.findall(text)
    if not parts or _PART.sub("", text):
        return math.nan
    return sum(float(number) * _UNITS.get(unit, math.nan) for number, unit in parts)


def seconds(value: object, name: str) -> float:
    """Converts the argument `name` to seconds."""
    result = math.nan
    if isinstance(value, str):
        result = _parse(value)
    elif isinstance(value, timedelta):
        result = value.total_seconds()
    elif isinstance(value, int | float) and not isinstance(value, bool) and abs(value) < 1e12:
        result = float(value)
    if not 0 <= result < 1e12:
        raise InvalidError(
            f"{name} must be a non-negative timedelta, number of seconds or text such as '30s', "
            f"not {value!r}"
        )
    return result


def wait_seconds(value: Duration | None, name: str = "wait") -> float:
    """Converts a wait to seconds. `None` means no limit."""
    return math.inf if value is None or value == math.inf else seconds(value, name)


def milliseconds(value: Duration | None, name: str = "the duration") -> str | None:
    """Formats a duration for a request. A positive duration is never rounded to zero."""
    if value is None:
        return None
    exact = seconds(value, name)
    return f"{max(round(exact * 1000), int(exact > 0))}ms"
