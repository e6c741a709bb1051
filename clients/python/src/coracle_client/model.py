"""The base class of the generated response types, which decodes JSON by their annotations."""

import base64
from collections.abc import Callable, Mapping
from datetime import datetime, timedelta
from functools import cache, cached_property, lru_cache
from types import NoneType, UnionType
from typing import Any, ClassVar, Self, cast, get_args, get_origin, get_type_hints

from .duration import seconds
from .errors import ProtocolError
from .value import Value, read_value, value_fields

_Decoder = Callable[[Any], Any]
_Plan = list[tuple[str, str, _Decoder, bool]]
"""The attribute, JSON name and decoder of each field, and whether it is optional."""


class Model:
    """An object from a response. Fields that this version does not know are in `raw`."""

    _secrets: ClassVar[tuple[str, ...]] = ()
    _beside_config: ClassVar[tuple[str, ...]] = ()

    @cached_property
    def raw(self) -> Mapping[str, Any]:
        """The JSON object as the server sends it. A `config` also has the settings beside it."""
        # Only `with_value` leaves this unset, because encoding costs more than the download.
        return {**self.__dict__["_without_value"], **value_fields(self.__dict__["value"])}

    @classmethod
    def with_value(cls, document: Mapping[str, Any], value: Value) -> Self:
        """Like `decode`, for an object whose value has arrived apart from its other fields."""
        self = cls.decode(document)
        self.__dict__.update(_without_value=self.__dict__.pop("raw"), value=value)
        return self

    @classmethod
    def decode(cls, document: Any) -> Self:
        """Converts a parsed JSON object, or raises `ProtocolError`."""
        if not isinstance(document, dict):
            raise ProtocolError(f"expected a JSON object for {cls.__name__}")
        self = cls()
        fields = self.__dict__
        fields["raw"] = document
        if cls._beside_config and isinstance(config := document.get("config"), dict):
            beside = {name: document[name] for name in cls._beside_config if name in document}
            document = document | {"config": beside | config}
        absent, plan = _plan_for(cast(type, cls), tuple(document))
        fields.update(absent)

        for name, wire_name, decoder, optional in plan:
            try:
                found = document if decoder is read_value else document.get(wire_name)
                if found is None and name in ("key", "prefix") and f"{name}_base64" in document:
                    exact = base64.b64decode(document[f"{name}_base64"], validate=True)
                    found = exact.decode(errors="surrogateescape")
                if found is not None:
                    found = decoder(found)
            except TypeError, ValueError, AttributeError:
                raise ProtocolError(f"the response has an invalid {cls.__name__}.{name}") from None
            if found is not None or optional:
                fields[name] = found
            elif decoder is not read_value:
                raise ProtocolError(f"the response lacks {cls.__name__}.{name}")
            else:
                # An omitted value, as with `keys_only`, is unset so that it cannot pass as empty.
                del fields[name]
        return self

    def __eq__(self, other: object) -> bool:
        return isinstance(other, type(self)) and self.raw == other.raw

    def __repr__(self) -> str:
        shown = (
            f"{name}={'<redacted>' if name in self._secrets else repr(value)}"
            for name, value in self.__dict__.items()
            if name not in ("raw", "_without_value") and value is not None
        )
        return f"{type(self).__name__}({', '.join(shown)})"


@lru_cache(maxsize=512)
def _plan_for(model: type, present: tuple[str, ...]) -> tuple[dict[str, None], _Plan]:
    """Returns all attributes as `None`, and the steps for an object with the `present` fields."""
    plan = _plan(model)
    needed = [
        (name, wire_name, decoder, optional)
        for name, wire_name, decoder, optional in plan
        if not optional or decoder is read_value or {wire_name, f"{name}_base64"} & set(present)
    ]
    return dict.fromkeys(step[0] for step in plan), needed


@cache
def _plan(model: type) -> _Plan:
    plan = []
    for name, hint in get_type_hints(model).items():
        if name not in ("_secrets", "_beside_config"):
            optional = isinstance(hint, UnionType) and NoneType in get_args(hint)
            decoder = _decoder(get_args(hint)[0] if optional else hint)
            plan.append((name, name.removesuffix("_"), decoder, optional or hint is Any))
    return plan


def _exactly(*types: type) -> _Decoder:
    def check(found: Any) -> Any:
        if type(found) not in types:
            raise TypeError
        return found

    return check


_SCALARS: Mapping[object, _Decoder] = {
    str: _exactly(str),
    int: _exactly(int),
    float: _exactly(float, int),
    bool: _exactly(bool),
    bytes: base64.b64decode,
    timedelta: lambda text: timedelta(seconds=seconds(text, "the duration")),
    datetime: datetime.fromisoformat,
    Value: read_value,
    Any: lambda found: found,
}


def _decoder(hint: Any) -> _Decoder:
    if get_origin(hint) is list:
        item, array = _decoder(get_args(hint)[0]), _exactly(list)
        return lambda found: [item(one) for one in array(found)]
    if get_origin(hint) is dict:
        item = _decoder(get_args(hint)[1])
        return lambda found: {key: item(one) for key, one in found.items()}
    return _SCALARS.get(hint) or hint.decode
