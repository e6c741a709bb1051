"""etcd3 of PyPI: gRPC, to one node."""

import io
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from itertools import islice

import etcd3
import grpc
import pytest
from etcd3.events import DeleteEvent, PutEvent
from etcd3.exceptions import Etcd3Exception, RevisionCompactedError

from cluster import PATIENCE, Cluster, soon


@pytest.fixture
def etcd(cluster: Cluster) -> Iterator[etcd3.Etcd3Client]:
    with etcd3.client("127.0.0.1", cluster.nodes[1].port, timeout=PATIENCE) as client:
        yield client


def test_keys(etcd: etcd3.Etcd3Client) -> None:
    first = etcd.put("/kv/b", b"\x00\xff").header.revision
    etcd.put("/kv/a", "3")
    etcd.put("/kv/c", "2")
    assert etcd.put("/kv/b", "1", prev_kv=True).prev_kv.value == b"\x00\xff"
    value, meta = etcd.get("/kv/b")
    assert (value, meta.create_revision, meta.mod_revision, meta.version) == (b"1", first, first + 3, 2)
    assert etcd.get("/kv/none") == (None, None)
    assert [value for value, _ in etcd.get_prefix("/kv/")] == [b"3", b"1", b"2"]
    by_value = etcd.get_prefix("/kv/", sort_order="descend", sort_target="value", keys_only=True)
    assert [(meta.key, value) for value, meta in by_value] == [(b"/kv/a", b""), (b"/kv/c", b""), (b"/kv/b", b"")]
    assert [meta.key for _, meta in etcd.get_range("/kv/a", "/kv/c")] == [b"/kv/a", b"/kv/b"]
    assert etcd.delete("/kv/a")
    assert not etcd.delete("/kv/a")
    assert etcd.delete_prefix("/kv/").deleted == 2


def test_transactions(etcd: etcd3.Etcd3Client) -> None:
    assert etcd.put_if_not_exists("/txn/a", "1")
    assert not etcd.put_if_not_exists("/txn/a", "2")
    assert etcd.replace("/txn/a", "1", "3")
    assert not etcd.replace("/txn/a", "1", "4")
    t = etcd.transactions
    inner = t.txn([t.version("/txn/a") > 2], [t.put("/txn/b", "often")], [t.put("/txn/b", "twice")])
    done, answers = etcd.transaction([t.value("/txn/a") == "3"], [inner, t.get("/txn/", "/txn0")], [])
    assert done
    assert [value for value, _ in answers[1]] == [b"3", b"twice"]
    assert not etcd.transaction([t.value("/txn/", "/txn0") == "3"], [t.delete("/txn/a")], [])[0]
    with pytest.raises(grpc.RpcError, match="etcdserver: duplicate key given in txn request"):
        etcd.transaction([], [t.put("/txn/a", "5"), t.put("/txn/a", "6")], [])
    assert etcd.get("/txn/a")[0] == b"3"


def test_leases(etcd: etcd3.Etcd3Client) -> None:
    lease = etcd.lease(600, lease_id=4711)
    with pytest.raises(etcd3.exceptions.PreconditionFailedError):
        etcd.lease(600, lease_id=4711)
    etcd.put("/lease/a", "1", lease=lease)
    assert etcd.get("/lease/a")[1].lease_id == 4711
    assert (lease.granted_ttl, lease.keys) == (600, [b"/lease/a"])
    assert 0 < lease.remaining_ttl <= 600
    assert [answer.TTL for answer in lease.refresh()] == [600]
    lease.revoke()
    assert etcd.get("/lease/a") == (None, None)
    assert lease.remaining_ttl == -1
    assert [answer.TTL for answer in lease.refresh()] == [0]


def test_watch_from_the_past_and_compaction(etcd: etcd3.Etcd3Client) -> None:
    first = etcd.put("/past/a", "1").header.revision
    etcd.put("/past/a", "2")
    etcd.delete("/past/a")
    events, cancel = etcd.watch_prefix("/past/", start_revision=first, prev_kv=True)
    seen = [(type(event), event.value, event.prev_value) for event in islice(events, 3)]
    assert seen == [(PutEvent, b"1", b""), (PutEvent, b"2", b"1"), (DeleteEvent, b"", b"2")]
    cancel()
    etcd.compact(first + 1, physical=True)
    assert etcd.watch_once("/past/a", PATIENCE, start_revision=first + 1).value == b"2"
    with pytest.raises(RevisionCompactedError) as refusal:
        next(etcd.watch("/past/a", start_revision=first)[0])
    assert refusal.value.compacted_revision == first + 1


def test_a_lock_guards_a_counter(etcd: etcd3.Etcd3Client) -> None:
    def count(_: int) -> None:
        lock = etcd.lock("counter", ttl=600)
        # Poll, because the client misses a release that happens between its attempt and its watch.
        soon("the lock is taken", lambda: lock.acquire(timeout=1))
        etcd.put("/counter", str(int(etcd.get("/counter")[0] or 0) + 1))
        assert lock.release()

    with ThreadPoolExecutor(3) as pool:
        list(pool.map(count, range(12)))
    assert etcd.get("/counter")[0] == b"12"


def test_maintenance(cluster: Cluster, etcd: etcd3.Etcd3Client) -> None:
    assert {m.name: list(m.client_urls) for m in etcd.members} == {node.name: [node.url] for node in cluster.nodes}
    status = etcd.status()
    assert status.leader.name == cluster.leader().name
    assert status.version.startswith("3.")
    assert list(etcd.list_alarms()) == []
    etcd.defragment()
    before = etcd.hash()
    etcd.put("/maintenance", "to be saved")
    assert etcd.hash() != before
    etcd.snapshot(file := io.BytesIO())
    assert b"to be saved" in file.getvalue()


def test_failover(cluster: Cluster, etcd: etcd3.Etcd3Client) -> None:
    events, cancel = etcd.watch_prefix("/failover/")
    lease = etcd.lease(600)
    first = etcd.put("/failover/leased", "1", lease=lease).header.revision
    lock = etcd.lock("failover", ttl=600)
    assert lock.acquire()
    etcd.put("/failover/brief", "2", lease=etcd.lease(5))

    cluster.kill_leader()

    soon("the brief lease ends", lambda: etcd.get("/failover/brief") == (None, None), Etcd3Exception)
    assert lock.is_acquired()
    assert not etcd.lock("failover").acquire(timeout=0)
    assert [answer.TTL for answer in lease.refresh()] == [600]
    assert etcd.get("/failover/leased")[1].mod_revision == first
    lease.revoke()
    assert [(type(event), event.key) for event in islice(events, 4)] == [
        (PutEvent, b"/failover/leased"),
        (PutEvent, b"/failover/brief"),
        (DeleteEvent, b"/failover/brief"),
        (DeleteEvent, b"/failover/leased"),
    ]
    cancel()
