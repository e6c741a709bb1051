"""Keeps the released shapes of generated types and calls, so that released programs compile.

`released/VERSION.json` records the types, calls and members that were new in that release. A member
that is newer than its type or call is marked as `added`, and each emitter offers it in a way that
leaves the first shape alone. Any other change is rejected.
"""

import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from .model import Api, Field, Operation, Param, Struct, Type

FOLDER = Path(__file__).resolve().parent / "released"


class BreakingChangeError(Exception):
    """The document has changed in a way that would break released programs."""


@dataclass(frozen=True)
class Shape:
    """What programs depend on in a type or a call."""

    signature: str
    """Everything that cannot change."""
    members: Mapping[str, str]
    """The type of each field or query parameter, in order. More can be added."""


@dataclass(frozen=True)
class Released:
    """A shape in its first release, and the members that later releases added."""

    release: str
    first: Shape
    later: Mapping[str, str]

    @property
    def members(self) -> Mapping[str, str]:
        return {**self.first.members, **self.later}


def read(folder: Path = FOLDER) -> dict[str, Released]:
    """Returns the released types and calls by name."""
    found: dict[str, Released] = {}
    for path in sorted(folder.glob("*.json"), key=lambda it: [*map(int, it.stem.split("."))]):
        for name, (signature, members) in json.loads(path.read_bytes()).items():
            if old := found.get(name):
                found[name] = replace(old, later={**old.later, **members})
            else:
                found[name] = Released(path.stem, Shape(signature, members), {})
    return found


def record(api: Api, released: Mapping[str, Released]) -> str:
    """Returns the text of a release's file, with one line for each new or grown shape."""
    rows = []
    for name, shape in _shapes(api).items():
        known = released[name].members if name in released else {}
        members = {member: it for member, it in shape.members.items() if member not in known}
        if members or name not in released:
            rows.append(f"{json.dumps(name)}: {json.dumps([shape.signature, members])}")
    return "{\n" + ",\n".join(rows) + "\n}\n"


def keep(api: Api, released: Mapping[str, Released]) -> Api:
    """Returns the model with its released shapes, or raises `BreakingChangeError`."""

    def struct(it: Struct) -> Struct:
        old = released.get(it.name)
        if not old:
            return it
        fields = _grown(it.name, it.fields, old.first, it.sent)
        return replace(it, fields=fields, release=old.release)

    def call(it: Operation) -> Operation:
        old = released.get(it.name)
        if not old:
            return it
        return replace(it, query=_grown(it.name, it.query, old.first, True), release=old.release)

    structs = {name: struct(it) for name, it in api.structs.items()}
    kept = replace(api, structs=structs, operations=tuple(map(call, api.operations)))
    shapes = _shapes(kept)
    for name, old in released.items():
        if name not in shapes:
            raise BreakingChangeError(f"{name} was removed")
        _require_same(name, old.first.signature, shapes[name].signature)
        for member, type_ in old.members.items():
            _require_same(f"{name}.{member}", type_, shapes[name].members.get(member))
    return kept


def _require_same(name: str, old: str, new: str | None) -> None:
    """Compares two signatures or members. The list of known values may grow."""
    if new is None:
        raise BreakingChangeError(f"{name} was removed")
    (old_type, *old_values), (new_type, *new_values) = old.split("|"), new.split("|")
    if new_type != old_type:
        raise BreakingChangeError(f"{name} was released as `{old_type}`, but is now `{new_type}`")
    if removed := sorted({*old_values} - {*new_values}):
        raise BreakingChangeError(f"{name} no longer has the values {', '.join(removed)}")


def _grown[Member: (Field, Param)](
    owner: str, members: Sequence[Member], old: Shape, is_sent: bool
) -> tuple[Member, ...]:
    added = [member for member in members if member.name not in old.members]
    for member in added:
        if member.required and is_sent:
            raise BreakingChangeError(f"{owner}.{member.name} is new, so it must be optional")
    kept = [member for name in old.members for member in members if member.name == name]
    if not is_sent:
        kept = [replace(it, required=False) if "?" in old.members[it.name] else it for it in kept]
    # An older server can omit a field, even if this one always sends it.
    return tuple(kept + [replace(member, required=False, added=True) for member in added])


def _shapes(api: Api) -> dict[str, Shape]:
    """Types are named in Pascal case and calls in snake case, so their names never collide."""
    shapes = {}
    for struct in api.structs.values():
        uses = ["request"] * struct.sent + ["response"] * struct.received
        shapes[struct.name] = Shape(" and ".join(uses), _members(struct.fields))
    for call in api.operations:
        arguments = [f"{param.name}: {_type(param.type)}" for param in call.path_params]
        if call.body:
            arguments.append(f"body: {_type(call.body.type, call.body.required)}")
        result = _type(call.result, not call.may_be_empty)
        shapes[call.name] = Shape(f"({', '.join(arguments)}) -> {result}", _members(call.query))
    return shapes


def _members(members: Iterable[Field | Param]) -> dict[str, str]:
    """Describes each member as its type, followed by its known values: `Mode?|read|write`."""
    return {
        it.name: "|".join([_type(it.type, it.required), *(it.type.item or it.type).values])
        for it in members
    }


def _type(type_: Type, required: bool = True) -> str:
    name = f"{type_.kind}[{_type(type_.item)}]" if type_.item else type_.name or type_.kind
    return name if required else f"{name}?"
