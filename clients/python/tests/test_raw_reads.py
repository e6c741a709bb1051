"""A read of one key downloads its bytes, and returns the same entry as the JSON form."""

import pickle
from typing import Any

import pytest

import coracle_client as cc
from coracle_client.transport.response import Response
from coracle_client.transport.routes import Routes

VALUES = [
    cc.Value(b""),
    cc.Value(bytes(range(256)) * 4096),
    cc.Value(b'{ "n": 9007199254740993 }', "application/json"),
    cc.Value(b"<p>hello", "text/html; charset=utf-8"),
    cc.Value(b'{"code":"key_not_found","retry":"never"}', "application/problem+json"),
]


@pytest.mark.parametrize("key", ["a/b", "é/../ b", b"\xff"])
def test_an_entry_equals_that_of_a_list(coracle: cc.Coracle, key: str | bytes) -> None:
    lifetimes: list[dict[str, Any]] = [{}, {"expires_in": "1h"}, {"session": coracle.session()}]
    for lifetime in lifetimes:
        for value in VALUES:
            coracle.kv.put(key, value, **lifetime)
            (listed,) = coracle.kv.list()

            entry = coracle.kv.get(key)

            assert repr(entry) == repr(listed)
            assert pickle.loads(pickle.dumps(entry)) == listed
            assert listed == entry


def test_a_read_transfers_only_the_value(
    coracle: cc.Coracle, monkeypatch: pytest.MonkeyPatch
) -> None:
    bodies: list[bytes] = []
    exchange = Routes.exchange

    async def record(routes: Routes, *arguments: Any, **options: Any) -> Response:
        response = await exchange(routes, *arguments, **options)
        bodies.append(response.body)
        return response

    coracle.kv.put("page", cc.Value(b"<p>hello", "text/html"))
    route = coracle._core.engine.caller.routes.current
    monkeypatch.setattr(Routes, "exchange", record)

    coracle.kv.get("page")

    assert bodies == [b"<p>hello"]
    assert not route.has_failed
