"""A caller's own idempotency key makes a send safe to repeat, also from another process."""

import uuid
from collections.abc import Callable
from typing import Any

import pytest

import coracle_client as cc
from coracle_client.transport.routes import Routes

Send = Callable[[cc.Coracle, Any], object]

NEEDS_BATCH = {"name": "é"}
SENDS: dict[str, Send] = {
    "send": lambda c, key: c.queue("q").send("a", idempotency_key=key),
    "send with headers": lambda c, key: c.queue("q").send(
        "a", headers=NEEDS_BATCH, idempotency_key=key
    ),
    "send_many": lambda c, key: c.queue("q").send_many(["a"], idempotency_key=key),
    "publish": lambda c, key: c.topic("t").publish("a", idempotency_key=key),
    "publish with headers": lambda c, key: c.topic("t").publish(
        "a", headers=NEEDS_BATCH, idempotency_key=key
    ),
    "publish_many": lambda c, key: c.topic("t").publish_many(["a"], idempotency_key=key),
}


@pytest.mark.parametrize("send", SENDS.values(), ids=SENDS)
def test_another_client_does_not_repeat_a_send(coracle: cc.Coracle, send: Send) -> None:
    first = send(coracle, "outbox row 7")

    with cc.Coracle() as restarted:
        assert send(restarted, "outbox row 7") == first
        assert send(restarted, "outbox row 8") != first


@pytest.mark.parametrize("key", ["", " a", "a ", "a\r\nb: c", "é", "a" * 256, 7])
def test_a_key_that_a_header_would_change_is_rejected(key: Any) -> None:
    with cc.Coracle() as client, pytest.raises(cc.InvalidError, match="idempotency_key"):
        client.queue("q").send("a", idempotency_key=key)


def test_an_expired_key_is_not_replaced(monkeypatch: pytest.MonkeyPatch) -> None:
    keys: list[str] = []
    key = str(uuid.uuid7())

    async def reject(routes: Routes, wire: object, attempt: Any, **options: object) -> object:
        keys.append(attempt.headers["Idempotency-Key"])
        problem = {"code": "idempotency_key_expired", "status": 410, "effect": "none"}
        raise cc.ProblemError({**problem, "forgotten_until": "2100-01-01T00:00:00Z"})

    monkeypatch.setattr(Routes, "exchange", reject)
    with cc.Coracle() as client, pytest.raises(cc.ProblemError, match="idempotency_key_expired"):
        client.topic("t").publish("a", idempotency_key=key)

    assert keys == [key]
