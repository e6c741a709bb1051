"""Generates the Python client's response types, request types, error codes and plain calls."""

import keyword
import re
import textwrap

from .model import NOTICE, Api, Field, Operation, Param, Struct, Type

FOLDER = "clients/python/src/coracle_client/generated"

SCALARS = {"string": "str", "secret": "str", "int": "int", "float": "float", "bool": "bool"}
RECEIVED = SCALARS | {
    "duration": "timedelta",
    "instant": "datetime",
    "bytes": "bytes",
    "json": "Any",
    "value": "Value",
}
SENT = SCALARS | {
    "duration": "Duration",
    "instant": "datetime | str",
    "bytes": "str",
    "json": "Any",
    "value": "ValueLike",
}

MODELS_HEAD = '''"""The objects in the API's responses."""

from datetime import datetime, timedelta
{typing}
from ..model import Model
from ..value import Value
'''

BODIES_HEAD = '''"""The JSON bodies of the API's requests, including the settings of each recipe."""

from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import {typing}

from ..duration import Duration
from ..value import ValueLike
'''

CALLS_HEAD = '''"""One plain call for each operation of the HTTP API that is not a stream."""

from collections.abc import Mapping, Sequence
{typing}
from ..duration import Duration, milliseconds
from ..plain_call import PlainCalls
from ..runtime.blocking import blocking
from ..transport.request import segment
from ..value import ValueLike
from . import bodies, models


class AsyncApi(PlainCalls):
    """Plain calls with retries and failover. Nothing that they create is renewed or released."""
'''


def identifier(name: str) -> str:
    return f"{name}_" if keyword.iskeyword(name) else name


def docstring(text: str, indent: str) -> list[str]:
    """Returns the first sentence of `text` as a docstring."""
    sentence = " ".join(text.split()).partition(". ")[0].rstrip(".")
    sentence = sentence.replace("\\", "\\\\").replace('"""', "'''")
    return [f'{indent}"""{sentence}."""'] if sentence else []


def received(type_: Type) -> str:
    if type_.kind == "list":
        return f"list[{received(type_.element)}]"
    if type_.kind == "map":
        return f"dict[str, {received(type_.element)}]"
    return type_.name if type_.kind == "struct" else RECEIVED[type_.kind]


def sent(type_: Type, module: str = "") -> str:
    if type_.kind == "list":
        return f"Sequence[{sent(type_.element, module)}]"
    if type_.kind == "map":
        return f"Mapping[str, {sent(type_.element, module)}]"
    return module + type_.name if type_.kind == "struct" else SENT[type_.kind]


def is_present(struct: Struct, field: Field) -> bool:
    """Whether the decoded object always has the field, even if the JSON names vary."""
    if struct.name in ("Event", "HistoryEvent"):
        return field.required
    has_twin = any(it.name == f"{field.name}_base64" for it in struct.fields)
    is_stored_value = field.type.kind == "value" and struct.name != "QueueFinalizer"
    return field.required or has_twin or is_stored_value


def model(api: Api, struct: Struct) -> list[str]:
    lines = ["", "", f"class {struct.name}(Model):", *docstring(struct.doc, "    ")]
    if secrets := tuple(field.name for field in struct.fields if field.type.kind == "secret"):
        lines.append(f"    _secrets = {secrets!r}")
    if beside := tuple(api.beside_config(struct)):
        lines.append(f"    _beside_config = {beside!r}")
    for field in struct.fields:
        # `Model` merges these into `key` and `prefix`.
        if field.name not in ("key_base64", "prefix_base64"):
            is_optional = not is_present(struct, field) and field.type.kind != "json"
            hint = received(field.type) + (" | None" if is_optional else "")
            lines.append(f"    {identifier(field.name)}: {hint}")
    return lines


def body(struct: Struct) -> list[str]:
    def hint(field: Field, text: str) -> str:
        return f"Required[{text}]" if field.required else text

    if any(keyword.iskeyword(field.name) for field in struct.fields):
        fields = [f'    "{it.name}": {hint(it, repr(sent(it.type)))},' for it in struct.fields]
        return [
            "",
            "",
            f'{struct.name} = TypedDict("{struct.name}", {{',
            *fields,
            "}, total=False)",
        ]
    head = ["", "", f"class {struct.name}(TypedDict, total=False):", *docstring(struct.doc, "    ")]
    return head + [f"    {it.name}: {hint(it, sent(it.type))}" for it in struct.fields]


def argument(param: Param) -> str:
    return f"{identifier(param.name)}: {sent(param.type)}" + (
        "" if param.required else " | None = None"
    )


def query_entry(param: Param) -> str:
    name = identifier(param.name)
    if param.type.kind == "duration" and param.name != "wait":
        name = f'milliseconds({name}, "{param.name}")'
    return f'"{param.name}": {name}'


def wrap(items: list[str], indent: str) -> list[str]:
    """Joins `items` with commas, and breaks lines only between them."""
    text = " ".join(item.replace(" ", "\0") + "," for item in items)
    lines = textwrap.wrap(text, 120 - len(indent), break_long_words=False, break_on_hyphens=False)
    return [indent + line.replace("\0", " ") for line in lines]


def call(operation: Operation) -> list[str]:
    path = operation.path
    for param in operation.path_params:
        text = identifier(param.name)
        text = f"str({text})" if param.type.kind == "int" else text
        path = path.replace(f"{{{param.name}}}", f"{{segment({text}, '{param.name}')}}")
    arguments = ["self", *map(argument, operation.path_params)]
    passed = [f'"{operation.method}"', f'{"f" if operation.path_params else ""}"{path}"']
    result = f"models.{operation.result.name}"
    passed.append(result)
    entries = [*map(query_entry, operation.query)]
    entries += [f'"{name}": "{text}"' for name, text in operation.fixed_query]
    if entries:
        entries[0] = "{" + entries[0]
        entries[-1] += "}"
    passed += entries or ["{}"]
    if operation.body:
        default = "" if operation.body.required else " | None = None"
        arguments.append(f"body: {sent(operation.body.type, 'bodies.')}{default}")
        passed.append("value=body" if operation.body.type.kind == "value" else "json=body")
    if operation.query:
        arguments += ["*", *map(argument, operation.query)]
    passed += ["needs_key=True"] * operation.idempotency_key
    passed += ["authenticated=False"] * (not operation.authenticated)
    method = "_call_optional" if operation.may_be_empty else "_call"
    return [
        "",
        f"    async def {operation.name}(",
        *wrap(arguments, " " * 8),
        f"    ) -> {result}{' | None' if operation.may_be_empty else ''}:",
        *docstring(operation.doc, " " * 8),
        f"        return await self.{method}(",
        *wrap(passed, " " * 12),
        "        )",
    ]


def import_any(code: str) -> str:
    return "from typing import Any\n" if re.search(r"(: |, |\[)Any\b", code) else ""


def emit(api: Api) -> dict[str, str]:
    structs = api.structs.values()
    models = "\n".join(line for it in structs if it.received for line in model(api, it))
    bodies = "\n".join(line for it in structs if it.sent for line in body(it))
    body_imports = [it for it in ("Any", "Required") if f" {it}" in bodies] + ["TypedDict"]
    calls = "\n".join(line for operation in api.operations for line in call(operation))
    files = {
        "__init__": ['"""The types, error codes and plain calls of the HTTP API."""'],
        "codes": [
            '"""The values of `ProblemError.code`. A newer server may return others."""\n',
            *(f'{code.upper()} = "{code}"' for code in api.codes),
        ],
        "models": [MODELS_HEAD[:-1].format(typing=import_any(models)), models],
        "bodies": [BODIES_HEAD[:-1].format(typing=", ".join(body_imports)), bodies],
        "calls": [
            CALLS_HEAD[:-1].format(typing=import_any(calls)),
            calls,
            '\n\nclass Api(PlainCalls):\n    """The blocking form of `AsyncApi`."""\n',
            *(f"    {it.name} = blocking(AsyncApi.{it.name})" for it in api.operations),
        ],
    }
    return {
        f"{FOLDER}/{name}.py": "\n".join([f"# {NOTICE}", *lines, ""])
        for name, lines in files.items()
    }
