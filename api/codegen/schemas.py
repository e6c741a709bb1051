"""Reduces the JSON Schemas of the OpenAPI document to the types of the model."""

import re
from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Any

from .model import Field, Kind, Type

Json = dict[str, Any]

NAMED: dict[str, Kind] = {"Duration": "duration", "DurationRequest": "duration", "Secret": "secret"}
# The clients' manuals show these schemas under names that the document has only as aliases.
ALIASES = {"BarrierSpec": "NewBarrier"}
SCALARS: dict[str, Kind] = {"integer": "int", "number": "float", "boolean": "bool"}
VALUE_FIELDS = ("value", "value_base64", "exact_base64", "content_type")
VALUE = Field("value", Type("value"), False, "The stored value and its content type.")
# A condition compares a key's bytes, without a content type, or a counter's inline number.
COMPARED = (
    Field("value", Type("int"), False, "The number to compare a counter with."),
    Field("value_base64", Type("bytes"), False, "The bytes to compare a key's value with."),
)


class UnsupportedError(Exception):
    """The document uses a construct that the model cannot express."""


def summary(node: Json) -> str:
    """Returns the first paragraph of a description, on one line."""
    return " ".join(node.get("description", "").split("\n\n")[0].split())


class Schemas:
    """Converts schemas on demand, and collects the structs and enums that they refer to."""

    def __init__(self, document: Json) -> None:
        self.document = document
        self.fields: dict[str, tuple[Field, ...]] = {}
        self.docs: dict[str, str] = {}
        self.enums: dict[str, tuple[str, ...]] = {}

    def resolve(self, node: Json) -> Json:
        """Follows a reference to any kind of component."""
        while "$ref" in node:
            *_, section, name = node["$ref"].split("/")
            node = self.document["components"][section][name]
        return node

    def named(self, name: str) -> Type:
        name = ALIASES.get(name, name)
        if name in NAMED:
            return Type(NAMED[name])
        if name in self.fields:
            return Type("struct", name)
        schema = self.document["components"]["schemas"].get(name)
        if schema is None:
            raise UnsupportedError(f"the document has no schema named {name}")
        if name in ALIASES.values():
            schema = self.resolve(schema)
        if "properties" in schema or len(schema.get("allOf", ())) > 1:
            self.fields[name] = ()  # Ends the recursion of a struct that contains itself.
            self.fields[name] = self._fields(name, schema)
            self.docs[name] = summary(schema)
            return Type("struct", name)
        found = self.type(schema)
        if found.values:
            self.enums[name] = found.values
            return replace(found, name=name)
        return found

    def type(self, schema: Json) -> Type:
        if "$ref" in schema:
            return self.named(schema["$ref"].rpartition("/")[2])
        if len(schema.get("allOf", ())) == 1:
            return self.type(schema["allOf"][0])
        if options := schema.get("anyOf") or schema.get("oneOf"):
            return self.union([self.type(one) for one in options if one.get("type") != "null"])
        if "properties" in schema or "allOf" in schema:
            raise UnsupportedError(f"an object schema needs a name: {schema}")
        declared = schema.get("type", [])
        kinds = {declared} if isinstance(declared, str) else set(declared) - {"null"}
        if len(kinds) > 1:
            return self.union([self.type({**schema, "type": kind}) for kind in sorted(kinds)])
        kind = kinds.pop() if kinds else None
        if kind == "array":
            return Type("list", item=self.type(schema["items"]))
        if kind == "object":
            item = schema.get("additionalProperties")
            return Type("map", item=self.type(item if isinstance(item, dict) else {}))
        if kind == "string":
            return _string(schema)
        return Type(SCALARS[kind]) if kind else Type("json")

    def union(self, options: Sequence[Type]) -> Type:
        """Returns one type that can stand for all of the options."""
        options = list(dict.fromkeys(options))
        kinds = {option.kind for option in options}
        if len(options) == 1:
            return options[0]
        if kinds == {"string"}:
            values = dict.fromkeys(value for option in options for value in option.values)
            return Type("string", values=tuple(values))
        if kinds == {"struct"}:
            return self._merge([option.name for option in options])
        # The server accepts shorthands for people, such as "1GiB" for a number of bytes and one
        # name for a list of names. Clients always send the general form.
        general = [option for option in options if option.kind != "string"]
        if len(general) == 1 and general[0].kind in ("int", "list", "duration"):
            return general[0]
        raise UnsupportedError(f"cannot represent a union of {options}")

    def reachable(self, roots: Iterable[Type]) -> set[str]:
        """Returns the names of the structs and enums that the roots contain, at any depth."""
        names: set[str] = set()
        pending = list(roots)
        while pending:
            found = pending.pop()
            if found.item:
                pending.append(found.item)
            elif found.name and found.name not in names:
                names.add(found.name)
                pending.extend(field.type for field in self.fields.get(found.name, ()))
        return names

    def _merge(self, names: Sequence[str]) -> Type:
        """Combines alternative structs. A field is required if all of them require it."""
        merged = []
        for name in dict.fromkeys(field.name for one in names for field in self.fields[one]):
            same = [field for one in names for field in self.fields[one] if field.name == name]
            required = len(same) == len(names) and all(field.required for field in same)
            kind = self.union([field.type for field in same])
            merged.append(replace(same[0], type=kind, required=required))
        title = "Or".join(names)
        self.fields[title] = _required_first(merged)
        self.docs[title] = f"The fields of either {' or '.join(names)}."
        return Type("struct", title)

    def _flatten(self, schema: Json) -> tuple[Json, set[str]]:
        properties: Json = {}
        required = set(schema.get("required", ()))
        bases = [{"$ref": schema["$ref"]}] if "$ref" in schema else []
        for base in bases + schema.get("allOf", []):
            inherited, needed = self._flatten(self.resolve(base))
            properties |= inherited
            required |= needed
        return properties | schema.get("properties", {}), required

    def _fields(self, struct: str, schema: Json) -> tuple[Field, ...]:
        properties, required = self._flatten(schema)
        fields: list[Field] = []
        if "value_base64" in properties:
            properties = {key: one for key, one in properties.items() if key not in VALUE_FIELDS}
            fields += COMPARED if struct == "Compare" else (VALUE,)
        for name, one in properties.items():
            try:
                kind = Type("bytes") if name.endswith("_base64") else self.type(one)
            except UnsupportedError as error:
                raise UnsupportedError(f"{struct}.{name}: {error}") from None
            field = Field(name, kind, name in required and not _nullable(one), summary(one))
            fields.append(replace(field, write_only=one.get("writeOnly", False)))
        return _required_first(fields)


def _string(schema: Json) -> Type:
    if schema.get("format") == "date-time":
        return Type("instant")
    if re.search(r"\(ms\|s\|m\|h\|d\)", schema.get("pattern", "")):
        return Type("duration")
    if "const" in schema:
        return Type("string", values=(schema["const"],))
    values = schema.get("enum") or schema.get("x-extensible-enum") or ()
    return Type("string", values=tuple(value for value in values if value is not None))


def _nullable(schema: Json) -> bool:
    options = [schema, *schema.get("anyOf", ()), *schema.get("oneOf", ())]
    return any("null" in option.get("type", ()) for option in options)


def _required_first(fields: Iterable[Field]) -> tuple[Field, ...]:
    return tuple(sorted(fields, key=lambda field: (not field.required, field.name)))
