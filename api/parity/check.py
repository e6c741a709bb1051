"""Compares the table with the OpenAPI document and with each client's source."""

from collections.abc import Iterator
from dataclasses import dataclass

from api.codegen.operations import load
from api.codegen.schemas import Json, Schemas

from .sources import INDIRECT, Client, Reader, fold
from .table import CLIENTS, Row, Section, is_omission


@dataclass(frozen=True)
class Operation:
    method: str
    parameters: set[str]
    plain_calls: dict[str, set[str]]
    """The query parameters of each generated call for this operation, by the call's name."""


def read_operations(document: Json) -> dict[str, Operation]:
    schemas, calls = Schemas(document), load(document).operations
    operations = {}
    for path, methods in document["paths"].items():
        for method, node in methods.items():
            route = (method.upper(), "/v1/kv" if path == "/v1/kv/{key}" else path)
            declared = map(schemas.resolve, node.get("parameters", ()))
            operations[node["operationId"]] = Operation(
                method.upper(),
                {one["name"] for one in declared if one["in"] == "query"},
                {
                    call.name: {one.name for one in call.query} | dict(call.fixed_query).keys()
                    for call in calls
                    if (call.method, call.path) == route
                },
            )
    return operations


def check(operations: dict[str, Operation], sections: list[Section], read: Reader) -> list[str]:
    """Returns one message for each difference."""
    problems = list(_coverage(operations, [row for section in sections for row in section.rows]))
    for name in CLIENTS:
        client = Client(name, read)
        for section in sections:
            try:
                problems += _Recipe(operations, section, client).problems()
            except FileNotFoundError as error:
                problems.append(f"{section.place}: {error.filename} does not exist")
    return problems


def _selected(operations: dict[str, Operation], row: Row) -> dict[str, Operation]:
    return {
        name: operation
        for name, operation in operations.items()
        if {name, operation.method, "*"}.intersection(row.operations)
    }


def _coverage(operations: dict[str, Operation], rows: list[Row]) -> Iterator[str]:
    covered: dict[str, set[str]] = {name: set() for name in operations}
    for row in rows:
        selected = _selected(operations, row)
        for name in selected:
            covered[name].update(row.parameters)
        has_parameter = any if row.is_shared else all
        unknown = [] if row.is_shared else [name for name in row.operations if name not in selected]
        unknown += [
            parameter
            for parameter in row.parameters
            if not has_parameter(parameter in one.parameters for one in selected.values())
        ]
        if unknown:
            yield f"{row.place}: {row}: the OpenAPI document has no {', '.join(unknown)}"

    listed = {name for row in rows for name in row.operations}
    for name, operation in operations.items():
        if name not in listed:
            yield f"api/openapi.json: {name} has no row"
        elif missing := sorted(operation.parameters - covered[name]):
            yield f"api/openapi.json: {name} has no row for the parameter {', '.join(missing)}"


class _Recipe:
    """Checks one client's column in one section."""

    def __init__(self, operations: dict[str, Operation], section: Section, client: Client) -> None:
        self._operations, self._rows, self._client = operations, section.rows, client
        files = section.files[client.name]
        self._sources = {file.rpartition("/")[2]: client.source(file) for file in files}
        self._handle = client.source(files[0])
        self._text = "".join(client.source(file).text for file in files)

    def problems(self) -> Iterator[str]:
        for row in self._rows:
            for problem in self._check_cell(row, row.cells[self._client.name]):
                yield f"{row.place}: {row}: {self._client.name} {problem}"

    def _check_cell(self, row: Row, cell: str) -> Iterator[str]:
        if not is_omission(cell):
            yield from self._check_method(row, cell)
        if not is_omission(cell) or cell == "(auto)":
            for parameter in row.parameters:
                if not self._client.sends(self._text, parameter):
                    yield f"does not send {parameter} from the section's files"
        elif cell in ("(plain)", "(gap)"):
            has_call = self._has_plain_call(row)
            if cell == "(plain)" and not has_call:
                yield "has no plain call for this row"
            elif cell == "(gap)" and has_call:
                yield "has a plain call for this row, so it is not a gap"
            if not row.is_shared:
                yield from self._check_still_omitted(row)

    def _check_method(self, row: Row, cell: str) -> Iterator[str]:
        file, _, method = cell.rpartition(":")
        source = self._sources.get(file) if file else self._handle
        if source is None:
            yield f"has no file {file} in this section"
        elif method not in source.methods:
            yield f"does not define the public method {cell}"
        else:
            for parameter in row.traced:
                if not self._client.sends(source.reached_from(method), parameter):
                    yield f"does not send {parameter} from {cell}"

    def _has_plain_call(self, row: Row) -> bool:
        wanted = {parameter.partition(".")[0] for parameter in row.parameters}
        return (any if row.is_shared else all)(
            any(
                fold(name) in self._client.plain_calls and wanted <= parameters
                for name, parameters in operation.plain_calls.items()
            )
            for operation in _selected(self._operations, row).values()
        )

    def _check_still_omitted(self, row: Row) -> Iterator[str]:
        name, cell = self._client.name, row.cells[self._client.name]
        offered = [one for one in self._rows if not is_omission(one.cells[name])]
        siblings = [one for one in offered if one.operations == row.operations]

        # An omitted operation would probably get the name that it has in another client.
        if not siblings or row.parameters == ("watch",):
            elsewhere = {fold(other.rpartition(":")[2]) for other in row.cells.values()}
            for method in sorted(self._handle.methods - {one.cells[name] for one in offered}):
                if fold(method) in elsewhere:
                    yield f"defines {method}; name it instead of {cell}"

        # An omitted parameter would probably be added to a method that offers the operation.
        text = "".join(self._handle.bodies.get(one.cells[name], "") for one in siblings)
        explained = {parameter for one in siblings for parameter in one.parameters}.union(INDIRECT)
        for parameter in row.parameters:
            if parameter not in explained and self._client.sends(text, parameter):
                yield f"sends {parameter}; name the method instead of {cell}"
