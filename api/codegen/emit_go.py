"""Generates the Go client's types, plain calls and error codes, formatted as gofmt would."""

import re
import textwrap
from collections.abc import Sequence

from .model import NOTICE, Api, Field, Operation, Struct, Type

INITIALISMS = {"api", "dns", "id", "json", "kv", "ok", "ttl", "url"}
SCALARS = {
    "string": "string",
    "secret": "Secret",
    "int": "int64",
    "float": "float64",
    "bool": "bool",
    "duration": "Duration",
    "instant": "time.Time",
    "bytes": "[]byte",
    "json": "any",
    "value": "Value",
}
# Sending zero or false differs from sending nothing, so these are pointers if they are optional.
ZERO_IS_MEANINGFUL = {"int", "float", "bool", "duration"}
# So are these response fields, whose absence means something other than zero.
ABSENT_IS_NOT_ZERO = {("Queue", "group_concurrency"), ("Deleted", "remaining")}
# So are these strings in requests, which clear a setting if they are empty.
EMPTY_IS_MEANINGFUL = {("SubscriptionConfig", "forward_to")}


def exported(name: str) -> str:
    """Converts `member_id` to `MemberID`, and `KvList` to `KVList`."""
    words = re.findall(r"[A-Z]?[a-z0-9]+|[A-Z]+(?![a-z])", name)
    return "".join(w.upper() if w.lower() in INITIALISMS else w.capitalize() for w in words)


def comment(text: str, indent: str = "") -> list[str]:
    lines = textwrap.wrap(" ".join(text.replace("`", "").split()), 110, break_on_hyphens=False)
    return [f"{indent}// {line}" for line in lines]


def aligned(rows: Sequence[Sequence[str]]) -> list[str]:
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    return ["\t" + " ".join(map(str.ljust, row, widths, strict=True)).rstrip() for row in rows]


def go_type(of: Type, optional: bool = False, sent: bool = False) -> str:
    if of.kind == "list":
        return "[]" + go_type(of.element)
    if of.kind == "map":
        return "map[string]" + go_type(of.element)
    pointer = optional and (of.kind == "struct" or (sent and of.kind in ZERO_IS_MEANINGFUL))
    return "*" * pointer + (exported(of.name) if of.name else SCALARS[of.kind])


def binary_strings(struct: Struct) -> list[str]:
    """Returns the fields with a `_base64` twin. One Go string holds either."""
    names = {field.name for field in struct.fields}
    return [
        f.name for f in struct.fields if f.type.kind == "string" and f"{f.name}_base64" in names
    ]


def field_lines(struct: Struct, field: Field) -> list[str]:
    name = exported(field.name)
    tag = field.name + ("" if field.required else ",omitzero")
    doc = field.doc or f"{name} is the field {field.name}."
    if field.type.kind == "value":
        tag, doc = "-", "The stored bytes and their content type."
    elif field.name in binary_strings(struct):
        tag, doc = "-", f"The {field.name}, which may contain any bytes."
    sent = struct.sent or (struct.name, field.name) in ABSENT_IS_NOT_ZERO
    of = go_type(field.type, not field.required, sent)
    if (struct.name, field.name) in EMPTY_IS_MEANINGFUL:
        of = f"*{of}"
    return [*comment(doc, "\t"), f'\t{name} {of} `json:"{tag}"`']


def codec(struct: Struct) -> list[str]:
    """Returns the JSON methods of a struct whose fields differ from those on the wire."""
    name = exported(struct.name)
    parts = [(f"{field}Fields", exported(field)) for field in binary_strings(struct)]
    parts += [("valueFields", exported(f.name)) for f in struct.fields if f.type.kind == "value"]
    if not parts:
        return []
    start = [f"\ttype plain {name}", "\tvar w struct {", "\t\t*plain"]
    start += [*(f"\t\t{part}" for part, _ in parts), "\t}"]
    lines: list[str] = []
    if struct.received:
        lines += ["// UnmarshalJSON implements [json.Unmarshaler]."]
        lines += [f"func (x *{name}) UnmarshalJSON(data []byte) error {{", *start]
        lines += ["\tw.plain = (*plain)(x)", "\terr := json.Unmarshal(data, &w)"]
        lines += [f"\tx.{field} = w.{part}.decode()" for part, field in parts]
        lines += ["\treturn err", "}", ""]
    lines += ["// MarshalJSON implements [json.Marshaler]."]
    lines += [f"func (x {name}) MarshalJSON() ([]byte, error) {{", *start]
    lines += ["\tw.plain = (*plain)(&x)"]
    lines += [f"\tw.{part}.encode(x.{field})" for part, field in parts]
    return [*lines, "\treturn json.Marshal(w)", "}", ""]


def types(api: Api) -> list[str]:
    lines = ["import (", '\t"encoding/json"', '\t"time"', ")", ""]
    for enum, values in api.enums.items():
        name = exported(enum)
        lines += [f"// {name} is an enumeration. A newer server may add values."]
        lines += [f"type {name} string", "", f"// The known values of {name}.", "const ("]
        lines += [*aligned([(name + exported(v), name, f'= "{v}"') for v in values]), ")", ""]
    for struct in api.structs.values():
        name = exported(struct.name)
        twins = {f"{field}_base64" for field in binary_strings(struct)}
        lines += [*comment(f"{name}: {struct.doc or 'A JSON object.'}"), f"type {name} struct {{"]
        for field in struct.fields:
            if field.name not in twins:
                lines += field_lines(struct, field)
        lines += ["}", "", *codec(struct)]
    return lines


def params_type(operation: Operation) -> list[str]:
    name = exported(operation.name)
    rows = [
        (
            exported(param.name),
            go_type(param.type, not param.required, sent=True),
            f'`query:"{param.name}{",required" * param.required}"`',
        )
        for param in operation.query
    ]
    doc = f"// {name}Params are the query parameters of [Client.{name}]."
    return [doc, f"type {name}Params struct {{", *aligned(rows), "}", ""]


def method(operation: Operation) -> list[str]:
    name = exported(operation.name)
    arguments = ["ctx context.Context"]
    arguments += [f"{param.name} {go_type(param.type)}" for param in operation.path_params]
    names = "".join(
        f", {p.name}" if p.type.kind == "string" else f", wire.Format({p.name})"
        for p in operation.path_params
    )
    constructor = "Keyed" if operation.idempotency_key else "New"
    request = f'wire.{constructor}("{operation.method}", "{operation.path}"{names})'
    request += "".join(f'.Param("{key}", "{value}")' for key, value in operation.fixed_query)
    if operation.body:
        arguments.append(f"body {go_type(operation.body.type, not operation.body.required)}")
        is_value = operation.body.type.kind == "value"
        request += ".Raw(body.Bytes, body.ContentType)" if is_value else ".JSON(body)"
    if operation.query:
        arguments.append(f"params *{name}Params")
        request += ".Params(params)"
    if not operation.authenticated:
        request += ".Anonymous()"
    result = go_type(operation.result)
    doc = f"{name} sends {operation.method} {operation.path}. {operation.doc.rstrip('.')}."
    if operation.may_be_empty:
        doc += " The result is nil if the response has no body (204 or 304)."
    head = f"func (c *Client) {name}({', '.join(arguments)}) (*{result}, error) {{"
    return [*comment(doc), head, f"\treturn call[{result}](ctx, c, {request})", "}", ""]


def calls(api: Api) -> list[str]:
    lines = ["import (", '\t"context"', "", '\t"coracle.invalid/client/internal/wire"', ")", ""]
    for operation in api.operations:
        lines += params_type(operation) if operation.query else []
        lines += method(operation)
    return lines


def codes(api: Api) -> list[str]:
    rows = [("Err" + exported(code), "Code", f'= "{code}"') for code in api.codes]
    doc = "The server's error codes, for use with [errors.Is]. A newer server may add codes."
    known = textwrap.wrap(" ".join(f"{name}," for name, _, _ in rows), 110)
    lines = [*comment(doc), "const (", *aligned(rows), ")", ""]
    return [*lines, "var knownCodes = []Code{", *(f"\t{line}" for line in known), "}"]


def emit(api: Api) -> dict[str, str]:
    """Returns the text of each generated file by its path in the repository."""
    files = {
        "api/types_generated.go": ("api", types(api)),
        "api/calls_generated.go": ("api", calls(api)),
        "codes_generated.go": ("coracle", codes(api)),
    }
    return {
        f"clients/go/{path}": "\n".join(
            [f"// {NOTICE}", "", f"package {package}", "", *lines]
        ).rstrip()
        + "\n"
        for path, (package, lines) in files.items()
    }
