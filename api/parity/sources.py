"""Finds methods and parameter names in the clients' source text, without compiling it."""

import re
from collections.abc import Callable
from dataclasses import dataclass
from functools import cached_property

Reader = Callable[[str], str]
"""Returns the text of a file by its path in the repository, or raises `FileNotFoundError`."""


@dataclass(frozen=True)
class Language:
    path: str
    generated: str | None
    definition: str
    """Matches the start of a function. The group `private` matches if users cannot call it."""


LANGUAGES = {
    "Python": Language(
        "clients/python/src/coracle_client/{}.py",
        "generated/calls",
        r"^ *(?:async )?def (?P<name>(?P<private>_)?\w+)\(",
    ),
    "TypeScript": Language(
        "clients/typescript/src/{}.ts",
        "generated/api",
        r"^(?:(?:export )?(?:async )?function\*? |  (?:static |readonly |async |\*)*)"
        r"(?!if|for\b|while)(?P<private>#|private )?(?P<name>\w+)(?:<.*>)?(?: = async )?\((?!.*;$)",
    ),
    "Go": Language(
        "clients/go/{}.go",
        "api/calls_generated",
        r"^func (?:\([^)]*\) )?(?P<name>(?P<private>[a-z])?\w+)",
    ),
    "Java": Language(
        "clients/java/src/main/java/coracle/client/{}.java",
        "generated/Api",
        r"^ +(?:public|(?P<private>private)) [^=(;{\n]*?(?P<name>\w+)\(",
    ),
    "Rust": Language(
        "clients/rust/src/{}.rs",
        None,
        r"^ *(?:pub |(?P<private>pub\(\w+\) |))(?:async )?fn (?P<name>\w+)",
    ),
}

_COMMENTS = re.compile(r'""".*?"""|^ */\*.*?\*/|^\s*(?://|# )[^\n]*', re.MULTILINE | re.DOTALL)

# Go defines its options in these files, and each method lists the options that it accepts.
_GO_OPTION_FILES = ("options", "versions")
_GO_SETTINGS = {"InSession": "session", "TTL": "ttl", "After": "after", "Heartbeat": "heartbeat"}

# The transport or the stream reader sends these, so a recipe only mentions them in identifiers.
INDIRECT = ("wait", "watch")


def fold(name: str) -> str:
    """Returns the same text for `count_down`, `countDown` and `CountDown`."""
    return name.replace("_", "").lower()


class Source:
    """One file without its comments and Rust unit tests."""

    def __init__(self, language: Language, text: str) -> None:
        self._definition = re.compile(language.definition, re.MULTILINE)
        self.text = _COMMENTS.sub("", text.partition("#[cfg(test)]\nmod tests {")[0])

    @cached_property
    def _definitions(self) -> list[re.Match[str]]:
        return list(self._definition.finditer(self.text))

    @cached_property
    def methods(self) -> set[str]:
        """The names of the public functions and methods."""
        return {found["name"] for found in self._definitions if found["private"] is None}

    @cached_property
    def bodies(self) -> dict[str, str]:
        """The text of the functions with each name, up to the next function."""
        ends = [found.start() for found in self._definitions[1:]] + [len(self.text)]
        bodies: dict[str, str] = {}
        for found, end in zip(self._definitions, ends, strict=False):
            bodies[found["name"]] = bodies.get(found["name"], "") + self.text[found.start() : end]
        return bodies

    def reached_from(self, method: str) -> str:
        """Returns the text of a method, and of everything in this file that it calls."""
        bodies, text, pending = dict(self.bodies), "", [method]
        while pending:
            body = bodies.pop(pending.pop(), "")
            text += body
            pending += re.findall(r"(\w+)\(", body)
        return text


class Client:
    """The source files of one client library."""

    def __init__(self, name: str, read: Reader) -> None:
        self.name, self.language, self._read = name, LANGUAGES[name], read
        self._sources: dict[str, Source] = {}

    def source(self, file: str) -> Source:
        if file not in self._sources:
            self._sources[file] = Source(self.language, self._read(self.language.path.format(file)))
        return self._sources[file]

    @cached_property
    def plain_calls(self) -> set[str]:
        """The folded names of the generated calls."""
        file = self.language.generated
        if file is None:
            return set()
        return set(map(fold, self.source(file).methods))

    @cached_property
    def _go_options(self) -> dict[str, str]:
        text = "".join(self.source(file).text for file in _GO_OPTION_FILES)
        return dict(re.findall(r'[pP]aram\("([A-Z]\w+)", "(\w+)', text)) | _GO_SETTINGS

    def sends(self, text: str, parameter: str) -> bool:
        """Returns whether the text has the wire name of a parameter, or of its header."""
        name = parameter.partition(".")[0]  # `meta.owner` is an example of `meta.KEY`.
        if name in INDIRECT:
            return name in text.lower()
        header = name.replace("_", "-")
        if f'"{name}"' in text or re.search(f"[\"'](coracle-)?{header}[\"']", text.lower()):
            return True
        if self.name == "TypeScript":  # A query is an object literal, or part of a template.
            return re.search(rf"[{{,]\s+{name}(?:[:,]| }})|[?`]{name}[=.]", text) is not None
        if self.name == "Go":
            accepted = set(" ".join(re.findall(r'"([A-Za-z ]+)"', text)).split())
            return any(self._go_options.get(option) == name for option in accepted)
        return False
