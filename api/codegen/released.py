"""Keeps the released shapes of generated types and calls, so that released programs compile.

`released/VERSION.json` records each type and call as it was in the first release that had it.
Members that came later are marked as `added`, and each emitter offers them in a way that leaves the
released shape alone. Any other change is rejected.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TypeVar

from .model import Api, Field, Operation, Param, Struct, Type

FOLDER = Path(__file__).resolve().parent / "released"

Member = TypeVar("Member", Field, Param)


class BreakingChangeError(Exception):
    """The document has changed in a way that would break released programs."""


@dataclass(frozen=True)
class Shape:
    """What programs depend on in a type or a call."""

    signature: str
    """Everything that cannot change."""
    members: Mapping[str, str]
    """The type of each field or query parameter, in order. More can be added."""
    release: str = ""


def read() -> dict[str, Shape]:
    """Returns the released shapes by name."""
    return {
        name: Shape(signature, members, path.stem)
        for path in sorted(FOLDER.glob("*.json"))
        for name, (signature, members) in json.loads(path.read_bytes()).items()
    }


def record(api: Api, released: Mapping[str, Shape]) -> str:
    """Returns the text of a release's file, with one line for each shape that is new in it."""
    rows = [
        f"{json.dumps(name)}: {json.dumps([shape.signature, shape.members])}"
        for name, shape in _shapes(api).items()
        if name not in released
    ]
    return "{\n" + ",\n".join(rows) + "\n}\n"


def keep(api: Api, released: Mapping[str, Shape]) -> Api:
    """Returns the model with released members first, or raises `BreakingChangeError`."""
    shapes = _shapes(api)
    for name, old in released.items():
        if name not in shapes:
            raise BreakingChangeError(f"{name} was removed")
        _require_same(name, old.signature, shapes[name].signature)
        for member, type_ in old.members.items():
            _require_same(f"{name}.{member}", type_, shapes[name].members.get(member))

    def struct(it: Struct) -> Struct:
        old = released.get(it.name)
        return replace(it, fields=_grown(it.name, it.fields, old, it.sent)) if old else it

    def call(it: Operation) -> Operation:
        old = released.get(it.name)
        if not old:
            return it
        return replace(it, query=_grown(it.name, it.query, old, True), release=old.release)

    return replace(
        api,
        structs={name: struct(it) for name, it in api.structs.items()},
        operations=tuple(map(call, api.operations)),
    )


def _require_same(name: str, old: str, new: str | None) -> None:
    if new is None:
        raise BreakingChangeError(f"{name} was removed")
    if new != old:
        raise BreakingChangeError(f"{name} was released as `{old}`, but is now `{new}`")


def _grown(owner: str, members: Sequence[Member], old: Shape, is_sent: bool) -> tuple[Member, ...]:
    added = [member for member in members if member.name not in old.members]
    for member in added:
        if member.required and is_sent:
            raise BreakingChangeError(f"{owner}.{member.name} is new, so it must be optional")
    kept = [member for name in old.members for member in members if member.name == name]
    # An older server does not send an added field, even if this one always does.
    return tuple(kept + [replace(member, required=False, added=True) for member in added])


def _shapes(api: Api) -> dict[str, Shape]:
    """Types are named in Pascal case and calls in snake case, so their names never collide."""
    shapes = {}
    for struct in api.structs.values():
        uses = ["request"] * struct.sent + ["response"] * struct.received
        shapes[struct.name] = Shape(" and ".join(uses), _members(struct.fields))
    for call in api.operations:
        arguments = [f"{name}: {type_}" for name, type_ in _members(call.path_params).items()]
        if call.body:
            arguments.append(f"body: {_type(call.body.type, call.body.required)}")
        result = _type(call.result, not call.may_be_empty)
        shapes[call.name] = Shape(f"({', '.join(arguments)}) -> {result}", _members(call.query))
    return shapes


def _members(members: Iterable[Field | Param]) -> dict[str, str]:
    return {member.name: _type(member.type, member.required) for member in members}


def _type(type_: Type, required: bool = True) -> str:
    name = f"{type_.kind}[{_type(type_.item)}]" if type_.item else type_.name or type_.kind
    return name if required else f"{name}?"
