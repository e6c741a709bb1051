"""Keys with a deadline, and messages that are named by their sender."""

import asyncio
from datetime import UTC, datetime, timedelta

import pytest

import coracle_client as cc

LATER = datetime(2100, 1, 1, tzinfo=UTC)


def test_each_write_can_set_or_keep_a_deadline(coracle):
    kv = coracle.kv
    assert kv.put("a", "1", expires_at=LATER).expires_at == LATER
    kv.put("a", "2", keep_expiry=True)
    coracle.txn().put("a", "3", keep_expiry=True).put("b", "1", expires_at=LATER).commit()
    assert [it.expires_at for it in kv.list()] == [LATER, LATER]
    coracle.txn().put("b", "2", expires_in=timedelta(days=7)).commit()
    assert kv.get("b").expires_at < LATER
    assert kv.get(kv.append("jobs/", "1", expires_in="7d").key).expires_at
    assert kv.put("a", "4").expires_at is None


def test_a_deadline_applies_if_there_is_none_to_keep(coracle):
    assert coracle.kv.put("a", "1", keep_expiry=True, expires_at=LATER).expires_at == LATER
    coracle.txn().put("a", "2", keep_expiry=True, expires_in="1h").commit()
    assert coracle.kv.get("a").expires_at == LATER


def test_a_deadline_changes_without_the_value(coracle_server):
    async def run():
        async with cc.AsyncCoracle() as client:
            kv = client.kv
            put = await kv.put("a", "kept")
            await kv.expire("a", expires_at=LATER, if_match=put.revision)
            assert (await kv.get("a")).expires_at == LATER
            put = await kv.persist("a")
            entry = await kv.get("a")
            assert (entry.value.text(), entry.expires_at) == ("kept", None)
            async with kv.watch("a", after=put.revision) as watch:
                put = await kv.expire("a", 1)
                assert (await anext(watch)).events[0].expires_at == put.expires_at
                event = (await anext(watch)).events[0]
            assert (event.op, event.cause) == ("delete", "expired")
            with pytest.raises(cc.ProblemError, match="key_not_found"):
                await kv.persist("a")

    asyncio.run(run())


@pytest.mark.parametrize(
    "call",
    [
        lambda c: c.kv.expire("a"),
        lambda c: c.kv.expire("a", 5, expires_at=LATER),
        lambda c: c.kv.put("a", "", expires_at=datetime(2100, 1, 1)),
        lambda c: c.txn().put("a", "", expires_at="2100"),
        lambda c: c.queue("q").cancel(None),
    ],
)
def test_invalid_arguments_send_nothing(call):
    with cc.Coracle() as client, pytest.raises(cc.InvalidError):
        call(client)


@pytest.mark.parametrize("headers", [None, {"Kind": "reminder"}])
def test_a_waiting_message_is_replaced_and_cancelled(coracle, headers):
    queue = coracle.queue("q")
    queue.send("old", dedup_id="ann", delay="1h")
    queue.send("new", dedup_id="ann", delay="1h", replace=True, headers=headers)
    assert [it.value.text() for it in queue.messages()] == ["new"]
    assert [queue.cancel("ann"), queue.cancel("ann")] == [True, False]


def test_a_resent_item_enters_no_other_generation(coracle):
    queue = coracle.queue("q")
    queue.configure(kind="barrier", barrier={"size": 1, "delivery": "self"})
    first = queue.show().filling.generation
    queue.send("1", id="a", generation=first)
    queue.send("1", id="a", generation=first)
    queue.send_many([{"value": "1", "id": "a"}], generation=first)
    with pytest.raises(cc.ProblemError, match="generation_mismatch"):
        queue.send_and_wait("1", id="a", generation=first + 7)
    assert queue.show().length == 1
