"""Parses scenario files. README.md describes the format."""

import json
import re
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

DUTIES = range(1, 28)
CAPABILITIES = {
    "cancel_acquire",
    "mirror",
    "fork",
    "keepalive_thread",
    "keepalive_on_loop",
    "health_check",
    "ignore_cancel",
    "fan_in",
}
CLUSTERS = {"single", "three", "separate", "auth", "jwt", "tls", "tls-wrong-name"}

_BINDING = re.compile(r"(\w+) = ")
_FIELD = re.compile(r"([\w.*-]+)(!=|!~|~=|>=|<=|>|<|=)")


class ScenarioError(Exception):
    """A scenario file is malformed. This is never the client's fault."""


@dataclass(frozen=True)
class Field:
    """An argument (`name=value`) or a condition (`items.0.key!=a`)."""

    path: str
    operator: str
    value: Any


@dataclass
class Clause:
    """One side of a step's `=>`."""

    words: list[Any] = field(default_factory=list)
    fields: list[Field] = field(default_factory=list)

    def take(self, name: str, default: Any = None) -> Any:
        """Removes the argument `name` and returns its value."""
        for candidate in self.fields:
            if candidate.path == name and candidate.operator == "=":
                self.fields.remove(candidate)
                return candidate.value
        return default

    def arguments(self) -> dict[str, Any]:
        if any(each.operator != "=" for each in self.fields):
            raise ScenarioError("an argument must be written as name=value")
        return {each.path: each.value for each in self.fields}


@dataclass(frozen=True)
class Step:
    line: int
    text: str
    binding: str | None
    verb: str
    given: Clause
    expected: Clause


@dataclass
class Scenario:
    path: Path
    summary: str
    duties: list[int] = field(default_factory=list)
    needs: list[str] = field(default_factory=list)
    cluster: str = "single"
    steps: list[Step] = field(default_factory=list)

    @property
    def name(self) -> str:
        return self.path.stem

    @property
    def sleep_seconds(self) -> float:
        return sum(float(step.given.words[0]) for step in self.steps if step.verb == "sleep")


def load(path: Path) -> Scenario:
    source = path.read_text(encoding="utf-8")
    summary = re.match(r"(#.*\n)+", source)
    if summary is None:
        raise ScenarioError(
            f"{path}: the file must start with a comment that states the rule under test"
        )
    scenario = Scenario(path, " ".join(line.lstrip("# ") for line in summary[0].splitlines()))
    for number, text in _statements(source):
        try:
            step = _parse_step(number, text)
        except ValueError as error:
            raise ScenarioError(f"{path}:{number}: {error}") from error
        if step.verb == "duties":
            scenario.duties = step.given.words
        elif step.verb == "needs":
            scenario.needs = step.given.words
        elif step.verb == "cluster":
            scenario.cluster = step.given.words[0]
        else:
            scenario.steps.append(step)
    if not scenario.steps or not scenario.duties or not set(scenario.duties) <= set(DUTIES):
        raise ScenarioError(
            f"{path}: a scenario needs steps, and a `duties` line with numbers from 1 to 27"
        )
    if not set(scenario.needs) <= CAPABILITIES or scenario.cluster not in CLUSTERS:
        raise ScenarioError(
            f"{path}: unknown capability in {scenario.needs} or cluster {scenario.cluster!r}"
        )
    return scenario


def _statements(source: str) -> list[tuple[int, str]]:
    """Returns each statement with its line number. An indented line continues the previous one."""
    statements: list[tuple[int, str]] = []
    for number, line in enumerate(source.split("\n"), 1):
        if not line.strip() or line.startswith("#"):
            continue
        if line.startswith(" ") and statements:
            statements[-1] = (statements[-1][0], f"{statements[-1][1]} {line.strip()}")
        else:
            statements.append((number, line.strip()))
    return statements


def _parse_step(number: int, text: str) -> Step:
    binding = _BINDING.match(text)
    rest = text[binding.end() :] if binding else text
    given, expected = Clause(), Clause()
    clause = given
    while rest := rest.lstrip():
        if rest.startswith("=>"):
            clause, rest = expected, rest[2:]
        elif name := _FIELD.match(rest):
            value, rest = _parse_value(rest[name.end() :])
            clause.fields.append(Field(name[1], name[2], value))
        else:
            value, rest = _parse_value(rest)
            clause.words.append(value)
    if not given.words:
        raise ValueError("a step must start with a verb")
    return Step(number, text, binding[1] if binding else None, given.words.pop(0), given, expected)


def _parse_value(text: str) -> tuple[Any, str]:
    """Reads JSON, a raw string in single quotes or a bare word. Returns it and the rest."""
    if text.startswith(('"', "[", "{")):
        value, end = json.JSONDecoder().raw_decode(text)
        return value, text[end:]
    if text.startswith("'"):
        end = text.index("'", 1)
        return text[1:end], text[end + 1 :]
    word, _, rest = text.partition(" ")
    is_literal = re.fullmatch(r"true|false|null|-?\d+(\.\d+)?", word)
    return json.loads(word) if is_literal else word, rest
