"""Generates the types, error codes and plain calls of the TypeScript client."""

import textwrap
from collections.abc import Iterable

from .model import NOTICE, Api, Field, Operation, Param, Struct, Type, camel

FOLDER = "clients/typescript/src/generated"
WIDTH = 120
SCALARS = {
    "string": "string",
    "secret": "string",
    "instant": "string",
    "bytes": "string",
    "int": "number",
    "float": "number",
    "bool": "boolean",
    "json": "unknown",
}
BODIES = {"struct": "json", "json": "json", "value": "value", "int": "integer"}


def emit(api: Api) -> dict[str, str]:
    files = {"types": types(api), "codes": codes(api), "api": calls(api)}
    return {
        f"{FOLDER}/{name}.ts": "\n".join([f"// {NOTICE}", "", *lines, ""])
        for name, lines in files.items()
    }


def comment(doc: str, indent: str = "") -> list[str]:
    lines = textwrap.wrap(doc.replace("*/", "*\\/"), WIDTH - len(indent) - 7)
    if len(lines) <= 1:
        return [f"{indent}/** {line} */" for line in lines]
    return [f"{indent}/**", *(f"{indent} * {line}" for line in lines), f"{indent} */"]


def union(values: Iterable[str]) -> str:
    return " | ".join(f"'{value}'" for value in values)


def type_name(kind: Type, *, sent: bool, scope: str = "") -> str:
    """Returns the TypeScript type. Only a received enum allows values that are not known yet."""
    if kind.kind == "struct":
        return scope + kind.name
    if kind.kind == "list":
        item = type_name(kind.element, sent=sent, scope=scope)
        item = f"({item})" if " " in item else item
        return f"readonly {item}[]" if sent else f"{item}[]"
    if kind.kind == "map":
        return f"Record<string, {type_name(kind.element, sent=sent, scope=scope)}>"
    if kind.kind == "duration":
        return "Duration" if sent else "string"
    if kind.kind == "value":
        return "ValueInput" if sent else "Value"
    if kind.kind == "string" and kind.name:
        return scope + kind.name if sent else f"Open<{kind.name}>"
    if kind.values:
        return union(kind.values) if sent else f"Open<{union(kind.values)}>"
    return SCALARS[kind.kind]


def field_lines(struct: Struct, field: Field) -> list[str]:
    sent = not struct.received
    name = type_name(field.type, sent=sent)
    if sent and not field.required:
        name += " | undefined"
    return [*comment(field.doc, "  "), f"  {field.name}{'' if field.required else '?'}: {name};"]


def types(api: Api) -> list[str]:
    lines = [
        "import type { Duration } from '../duration.js';",
        "import type { Value, ValueInput } from '../value.js';",
        "",
        "/** One of the known values, or one that a newer server has added. */",
        "export type Open<Known extends string> = Known | (string & {});",
        "",
    ]
    lines += [f"export type {name} = {union(values)};" for name, values in api.enums.items()]
    for struct in api.structs.values():
        lines += ["", *comment(struct.doc), f"export interface {struct.name} {{"]
        for field in struct.fields:
            lines += field_lines(struct, field)
        lines.append("}")
    return lines


def duration_fields(api: Api) -> list[str]:
    """Returns the durations in requests, which the client recognizes by name.

    A name that has other types elsewhere is qualified by the enclosing field, as in `retry.min`.
    """
    fields = [field for struct in api.structs.values() if struct.sent for field in struct.fields]
    params = [param for call in api.operations for param in call.query]
    named: list[Field | Param] = [*fields, *params]
    others = {item.name for item in named if item.type.kind != "duration"}
    bodies = [call.body.type for call in api.operations if call.body]
    places = [("", param) for param in params] + [
        (parent, field)
        for parent, kind in [*(("", body) for body in bodies), *((f.name, f.type) for f in fields)]
        if (struct := kind.item or kind).kind == "struct"
        for field in api.structs[struct.name].fields
    ]
    names = set()
    for parent, item in places:
        if item.type.kind != "duration":
            continue
        if item.name in others and not parent:
            raise ValueError(f"{item.name} is a duration in only some requests")
        names.add(f"{parent}.{item.name}" if item.name in others else item.name)
    return sorted(names)


def wrapped(values: Iterable[str]) -> list[str]:
    text = " ".join(f"'{value}'," for value in values)
    return textwrap.wrap(text, WIDTH, initial_indent="  ", subsequent_indent="  ")


def codes(api: Api) -> list[str]:
    return [
        "/** The error codes that this version of the client knows. */",
        "export const ERROR_CODES = [",
        *wrapped(api.codes),
        "] as const;",
        "",
        "/** An error code. A newer server can send others. */",
        "export type ErrorCode = (typeof ERROR_CODES)[number] | (string & {});",
        "",
        "/** The parameters and fields of requests that are durations. */",
        "export const DURATION_FIELDS: ReadonlySet<string> = new Set([",
        *wrapped(duration_fields(api)),
        "]);",
        "",
        "/** The settings that responses have beside `config`. */",
        "export const BESIDE_CONFIG: readonly string[] = [",
        *wrapped(sorted({name for it in api.structs.values() for name in api.beside_config(it)})),
        "];",
    ]


def call_kind(call: Operation) -> str | None:
    """Returns how a request without an idempotency key may be repeated."""
    if call.method == "GET" or call.idempotency_key:
        return None
    if call.name.endswith("_renew"):
        return "renewal"
    return "read" if call.name.endswith(("_await", "_login")) else "once"


def method(call: Operation) -> list[str]:
    # The `fence` option replaces `if_held`.
    given = [param for param in (*call.path_params, *call.query) if param.name != "if_held"]
    params = [(param.name, param.type, param.required) for param in given]
    if call.body:
        params.append(("body", call.body.type, call.body.required))
    fields = "; ".join(
        f"{name}{'' if required else '?'}: {type_name(kind, sent=True, scope='api.')}"
        for name, kind, required in params
    )
    default = "" if any(required for _, _, required in params) else " = {}"
    kind = call_kind(call)
    options = "WriteOptions" if call.idempotency_key else "CallOptions"
    signature = [f"params: {{ {fields} }}{default}"] if params else []
    signature.append(f"options?: {options}")
    result = f"api.{call.result.name}" + (" | undefined" if call.may_be_empty else "")

    query = "&".join(f"{name}={value}" for name, value in call.fixed_query)
    arguments = [f"'{call.method} {call.path}{'?' if query else ''}{query}'"]
    arguments += ["params" if params else "{}", "options"]
    details = [f"kind: '{kind}'"] if kind else []
    details += [f"body: '{BODIES[call.body.type.kind]}'"] if call.body else []
    if details:
        arguments.append(f"{{ {', '.join(details)} }}")
    return [
        "",
        *comment(call.doc, "  "),
        f"  {camel(call.name)}({', '.join(signature)}): Promise<{result}> {{",
        f"    return this.call({', '.join(arguments)});",
        "  }",
    ]


def calls(api: Api) -> list[str]:
    return [
        "import { ApiBase } from '../api-call.js';",
        "import type { CallOptions, WriteOptions } from '../core.js';",
        "import type { Duration } from '../duration.js';",
        "import type { ValueInput } from '../value.js';",
        "import type * as api from './types.js';",
        "",
        "/** The operations of the HTTP API. A result is `undefined` for status 204 and 304. */",
        "export class Api extends ApiBase {",
        *[line for call in api.operations for line in method(call)][1:],
        "}",
    ]
