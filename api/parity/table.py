"""Reads the table from its Markdown pages."""

import re
from dataclasses import dataclass, field

CLIENTS = ("Python", "TypeScript", "Go", "Java", "Rust")
SHARED = ("*", "GET")


class TableError(Exception):
    """The table is malformed."""


@dataclass(frozen=True)
class Row:
    place: str
    operations: tuple[str, ...]
    parameters: tuple[str, ...]
    traced: tuple[str, ...]
    """The parameters marked with `!`, which the named method itself must send."""
    cells: dict[str, str]

    @property
    def is_shared(self) -> bool:
        return self.operations[0] in SHARED

    def __str__(self) -> str:
        parameters = f" ({' '.join(self.parameters)})" if self.parameters else ""
        return " ".join(self.operations) + parameters


@dataclass
class Section:
    place: str
    files: dict[str, list[str]] = field(default_factory=dict)
    rows: list[Row] = field(default_factory=list)


def is_omission(cell: str) -> bool:
    return cell.startswith("(")


def parse(pages: dict[str, str]) -> list[Section]:
    """Returns the sections, or raises `TableError` with the line that is malformed."""
    reasons: set[str] = set()
    sections: list[Section] = []
    lines = (
        (f"{path}:{number}", line)
        for path, text in pages.items()
        for number, line in enumerate(text.splitlines(), 1)
    )
    for place, line in lines:
        if line.startswith("## "):
            sections.append(Section(place))
        elif reason := re.match(r"- (\(\w+\)): \S", line):
            reasons.add(reason[1])
        elif sections and (files := re.match(r"- (\w+): (\S.*)", line)):
            sections[-1].files[files[1]] = files[2].split()
        elif line.startswith("|") and not line.startswith(("| Operation |", "|---")):
            if not sections or tuple(sections[-1].files) != CLIENTS:
                raise TableError(f"{place}: the section must list files for {', '.join(CLIENTS)}")
            sections[-1].rows.append(_row(place, line, reasons))
    return sections


def _row(place: str, line: str, reasons: set[str]) -> Row:
    columns = [column.strip() for column in line.split("|")[1:-1]]
    if len(columns) != 2 + len(CLIENTS) or not all((columns[0], *columns[2:])):
        raise TableError(f"{place}: a row needs an operation and a cell for each client")
    operations, parameters, *cells = columns
    for cell in cells:
        if is_omission(cell) and cell not in reasons:
            raise TableError(f"{place}: the reason {cell} is not explained above the table")
    return Row(
        place,
        tuple(operations.split()),
        tuple(name.rstrip("!") for name in parameters.split()),
        tuple(name.rstrip("!") for name in parameters.split() if name.endswith("!")),
        dict(zip(CLIENTS, cells, strict=True)),
    )
