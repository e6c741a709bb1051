"""The calls that inspect a cluster: summary, changes, history, searches and counts."""

import asyncio
import json
import threading

import pytest
from conftest import DEADLINE

import coracle_client as cc


def test_summary_changes_and_history(coracle):
    start = coracle.kv.put("app/Alpha", "12345").revision
    coracle.kv.put("app/beta", "1")
    assert coracle.kv.keys("app/", contains="ALP") == ["app/Alpha"]
    assert [it.key for it in coracle.kv.list(contains="bet")] == ["app/beta"]
    assert (coracle.kv.count("app/"), coracle.kv.count(contains="alp")) == (2, 1)
    assert [(it.key, it.size) for it in coracle.history(families="kv", ops=["put"])] == [
        ("app/beta", 1),
        ("app/Alpha", 5),
    ]
    with coracle.changes(families=["kv", "locks"], after=start, interval=0.05) as changes:
        assert [(it.family, it.names) for it in next(changes).changes] == [("kv", ["app/beta"])]
    with coracle.watch_summary() as summaries:
        assert next(summaries).cluster_id == coracle.summary().cluster_id

    async def main():
        async with asyncio.timeout(DEADLINE), cc.AsyncCoracle() as client:
            assert (await client.summary()).voters == 1
            assert [it.size async for it in client.history(name="app/Alpha")] == [5]
            async with client.changes(prefix="app/") as changes:
                await client.kv.delete("app/beta")
                assert (await anext(changes)).changes[0].names == ["app/beta"]

    asyncio.run(main())


def test_changes_resume_after_a_gap_and_history_follows_empty_pages(scripted):
    page = {"items": [], "revision": 9, "compact_revision": 0, "scanned": 1}
    event = {"family": "locks", "name": "deploy", "op": "broken", "revision": 3}
    event["time"] = "2026-01-01T00:00:00Z"
    bodies = [
        {"type": "gap", "from": 1, "to": 7},
        {"type": "changed", "revision": 9, "changes": [{"family": "kv", "many": True}]},
        {**page, "next_cursor": "older"},
        {**page, "items": [event]},
    ]
    head = "HTTP/1.1 200 OK\r\nContent-Type: application/x-ndjson\r\nConnection: close\r\n\r\n"
    server = scripted(lambda _, peer: peer.sendall(f"{head}{json.dumps(bodies.pop(0))}\n".encode()))
    with cc.Coracle(server.url) as client:
        with client.changes(after=1) as changes:
            assert next(changes) == cc.Gap(1, 7)
            assert next(changes).changes[0].many
        assert [(it.name, it.key) for it in client.history()] == [("deploy", None)]
    assert b"after=7" in server.requests[1]
    assert b"cursor=older" in server.requests[3]


def test_search_and_redrive_by_id(coracle):
    queue = coracle.queue("mail")
    queue.configure(visibility="5m")  # Without settings, an empty queue loses its totals.
    queue.send_many(["to Ann", "to Bob"])
    jobs = queue.receive(2, owner="mailer")
    assert [it.owner for it in queue.messages("in_flight")] == ["mailer", "mailer"]
    for job in jobs:
        job.nack(reason="bounced", fatal=True)
    [bob] = queue.messages("dead", contains="BOB", preview=2)
    assert (bob.value.data, bob.truncated) == (b"to", True)
    for ids in ([], bob.id, iter([])):
        with pytest.raises(cc.InvalidError):
            queue.redrive_ids(ids)
    with pytest.raises(cc.ProblemError):
        queue.redrive_ids([""])
    assert queue.redrive_ids([bob.id]).count == 1
    assert [it.id for it in queue.redrive_ids([bob.id]).skipped] == [bob.id]

    owners, stop = [], threading.Event()

    def handle(_):
        owners.extend(it.owner for it in queue.messages("in_flight"))
        stop.set()

    queue.work(handle, owner="retrier", stop=stop, grace=DEADLINE)
    assert owners == ["retrier"]
    assert queue.show().totals.dead == 2


def test_max_token_protects_a_later_holder(coracle):
    lock = coracle.lock("deploy")
    held = lock.acquire()
    with pytest.raises(cc.ProblemError) as rejected:
        lock.force_release(max_token=held.token - 1)
    assert rejected.value.status == 412
    lock.force_release(max_token=held.token)
