"""Evaluates the references and conditions of a scenario."""

import json
import operator
import re
from collections.abc import Iterable, Mapping
from typing import Any

from .scenario import Clause, Field, ScenarioError

_ORDERINGS = {">=": operator.ge, "<=": operator.le, ">": operator.gt, "<": operator.lt}
_SECONDS = {"ms": 0.001, "s": 1.0, "m": 60.0, "h": 3600.0}
_DURATION_PART = r"(\d+(?:\.\d+)?)(ms|s|m|h)"


class Failure(Exception):
    """The client did not do what the scenario expects."""


def lookup(value: Any, path: str) -> Any:
    """Follows a dotted path, or returns `None`. `length` gives a size, and `*` maps over a list."""
    head, _, rest = path.partition(".")
    if not head:
        return value
    if isinstance(value, Mapping):
        return lookup(value.get(head), rest)
    if head == "length" and isinstance(value, list | str):
        return len(value)
    if head == "*" and isinstance(value, list):
        return [lookup(item, rest) for item in value]
    if head.isdigit() and isinstance(value, list) and int(head) < len(value):
        return lookup(value[int(head)], rest)
    return None


def resolve(clause: Clause, variables: Mapping[str, Any]) -> Clause:
    """Returns a copy in which `$name.path` and `${name.path}` are replaced by their values."""

    def variable(path: str) -> Any:
        if path.partition(".")[0] not in variables:
            raise ScenarioError(f"${path} is not defined")
        found = lookup(variables, path)
        if found is None:
            raise Failure(f"${path} is missing from {show(variables[path.partition('.')[0]])}")
        return found

    def substitute(value: Any) -> Any:
        if isinstance(value, list):
            return [substitute(item) for item in value]
        if isinstance(value, dict):
            return {name: substitute(item) for name, item in value.items()}
        if not isinstance(value, str):
            return value
        if re.fullmatch(r"\$[\w.-]+", value):
            return variable(value[1:])
        return re.sub(r"\$\{([\w.-]+)\}", lambda found: str(variable(found[1])), value)

    fields = [Field(each.path, each.operator, substitute(each.value)) for each in clause.fields]
    return Clause(substitute(clause.words), fields)


def mismatch(subject: Any, conditions: Iterable[Field]) -> str | None:
    """Describes the first condition that `subject` does not meet."""
    for condition in conditions:
        actual = lookup(subject, condition.path)
        if not _holds(actual, condition.operator, condition.value):
            wanted = f"{condition.path} {condition.operator} {show(condition.value)}"
            return f"expected {wanted}, but it is {show(actual)}"
    return None


def require(subject: Any, conditions: Iterable[Field], what: str) -> None:
    if problem := mismatch(subject, conditions):
        raise Failure(f"{what}: {problem}")


def show(value: Any, limit: int = 300) -> str:
    text = json.dumps(value, ensure_ascii=False, default=str)
    return text if len(text) <= limit else f"{text[:limit]}... ({len(text)} characters)"


def _holds(actual: Any, comparison: str, expected: Any) -> bool:
    if comparison in ("=", "!="):
        # Query parameters and headers are text, so the number 7 equals "7" but not "7.0" or "7e0".
        if isinstance(actual, str) and isinstance(expected, int):
            expected = json.dumps(expected)
        return bool(actual == expected) == (comparison == "=")
    if comparison in ("~=", "!~"):
        return (actual is not None and re.search(str(expected), str(actual)) is not None) == (
            comparison == "~="
        )
    left, right = _quantity(actual), _quantity(expected)
    return left is not None and right is not None and _ORDERINGS[comparison](left, right)


def _quantity(value: Any) -> float | None:
    """Reads a number, or a duration such as `1m30s` in seconds."""
    text = str(value)
    if re.fullmatch(f"({_DURATION_PART})+", text):
        return round(
            sum(float(count) * _SECONDS[unit] for count, unit in re.findall(_DURATION_PART, text)),
            6,
        )
    try:
        return float(text)
    except ValueError:
        return None
