"""Key versions: policies, comments, diff, rollback and purge."""

import asyncio
from datetime import timedelta

import pytest
from conftest import DEADLINE

import coracle_client as cc


def test_a_bad_push_is_rolled_back(coracle):
    kv, versions = coracle.kv, coracle.kv.versions(prefix="c/")
    policy = kv.set_version_policy("c/", keep=9, keep_deleted=3600)
    assert (policy.keep, policy.keep_deleted) == (9, timedelta(hours=1))
    assert kv.version_policies() == [policy]
    good = kv.put("c/db", "primary", comment="put").revision
    coracle.txn().put("c/db", "replica").commit(comment="txn")
    kv.append("c/new/", "on", comment="append")

    diff = versions.diff(good)
    assert [(it.before and it.before.value.text(), it.after.value.text()) for it in diff.items] == [
        ("primary", "replica"),
        (None, "on"),
    ]
    assert len(versions.diff(good, good + 1).items) == 1
    with pytest.raises(cc.ProblemError) as rejected:
        versions.rollback(good, if_unchanged_since=good)
    assert rejected.value.code == cc.codes.REVISION_MISMATCH
    done = versions.rollback(good, if_unchanged_since=diff.to, comment="undo")
    assert (done.written, done.deleted, kv.get("c/db").value.text()) == (1, 1, "primary")

    kv.delete("c/db", comment="delete")
    kv.put("c/db", "again")
    kv.delete_range(prefix="c/", comment="range")
    comments = ["range", None, "delete", "undo", "undo", "append", "txn", "put"]
    assert [it.comment for it in versions.list()] == comments
    assert [it.comment for it in versions.list(revision=good)] == ["put"]
    assert kv.versions("c/db").purge() == 5
    assert [kv.delete_version_policy("c/") for _ in range(2)] == [True, False]
    with pytest.raises(cc.InvalidError):
        kv.versions()


def test_all_pages_are_read(coracle):
    start = coracle.kv.set_version_policy(b"\xff/").complete_since
    for batch in range(11):
        txn = coracle.txn()
        for number in range(100):
            txn.put(bytes([0xFF, 0x2F, batch, number]), "v")
        txn.commit()

    async def main():
        async with asyncio.timeout(DEADLINE), cc.AsyncCoracle() as client:
            versions = client.kv.versions(prefix=b"\xff/")
            assert len(await versions.list()) == 1100
            assert len(await versions.list(limit=1001)) == 1001
            assert len({it.key for it in (await versions.diff(start)).items}) == 1100

    asyncio.run(main())
