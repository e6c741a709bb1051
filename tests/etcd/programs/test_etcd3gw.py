"""Tests etcd3gw, OpenStack's client, which uses the v3 JSON API of one node."""

from base64 import b64encode
from itertools import islice

import pytest
from etcd3gw.client import Etcd3Client
from etcd3gw.exceptions import Etcd3Exception

from cluster import PATIENCE, Cluster, soon


@pytest.fixture
def etcd(cluster: Cluster) -> Etcd3Client:
    # Without `api_path`, the client derives the path from /version.
    return Etcd3Client("127.0.0.1", cluster.nodes[1].port, timeout=PATIENCE)


def encoded(text: str) -> str:
    return b64encode(text.encode()).decode()


def test_keys(etcd: Etcd3Client) -> None:
    for key, text in [("b", "0"), ("a", "3"), ("c", "2"), ("b", "1")]:
        assert etcd.put(f"/kv/{key}", text)
    [(value, meta)] = etcd.get("/kv/b", metadata=True)
    assert (value, meta["key"], meta["version"]) == (b"1", b"/kv/b", "2")
    assert int(meta["mod_revision"]) == int(meta["create_revision"]) + 3
    assert etcd.get("/kv/b", revision=int(meta["create_revision"])) == [b"0"]
    assert etcd.get("/kv/none") == []
    assert [value for value, _ in etcd.get_prefix("/kv/")] == [b"3", b"1", b"2"]
    assert [value for value, _ in etcd.get_prefix("/kv/", "descend", "value")] == [b"3", b"2", b"1"]
    assert etcd.delete("/kv/a")
    assert not etcd.delete("/kv/a")
    assert etcd.delete_prefix("/kv/")
    assert etcd.get_prefix("/kv/") == []


def test_transactions(etcd: Etcd3Client) -> None:
    assert etcd.create("/txn/a", "1")
    assert not etcd.create("/txn/a", "2")
    assert etcd.replace("/txn/a", "1", "3")
    assert not etcd.replace("/txn/a", "1", "4")
    key = encoded("/txn/a")
    answer = etcd.transaction(
        {
            "compare": [{"key": key, "target": "VERSION", "result": "GREATER", "version": 2}],
            "success": [{"request_delete_range": {"key": key}}],
            "failure": [{"request_range": {"key": key}}],
        }
    )
    assert "succeeded" not in answer
    assert answer["responses"][0]["response_range"]["kvs"][0]["value"] == encoded("3")


def test_leases(etcd: Etcd3Client) -> None:
    lease = etcd.lease(600)
    etcd.put("/lease/a", "1", lease=lease)
    assert lease.keys() == [b"/lease/a"]
    assert 0 < lease.ttl() <= 600
    assert lease.refresh() == 600
    assert lease.revoke()
    assert etcd.get("/lease/a") == []
    assert lease.refresh() == -1
    with pytest.raises(Etcd3Exception) as refusal:
        etcd.put("/lease/a", "1", lease=lease)
    assert "etcdserver: requested lease not found" in str(refusal.value.detail_text)


def test_locks(etcd: Etcd3Client) -> None:
    other = etcd.lock("job", ttl=600)
    with etcd.lock("job", ttl=600) as lock:
        assert lock.is_acquired()
        assert lock.refresh() == 600
        assert not other.acquire()
    assert other.acquire()
    assert not lock.is_acquired()


def test_members_and_status(cluster: Cluster, etcd: Etcd3Client) -> None:
    members = {member["ID"]: member["clientURLs"] for member in etcd.members()}
    assert sorted(members.values()) == sorted([node.url] for node in cluster.nodes)
    assert members[etcd.status()["leader"]] == [cluster.leader().url]


def test_the_path_of_older_versions(cluster: Cluster, etcd: Etcd3Client) -> None:
    Etcd3Client("127.0.0.1", cluster.nodes[0].port, api_path="/v3beta/").put("/older", "1")
    assert etcd.get("/older") == [b"1"]


def test_failover(cluster: Cluster, etcd: Etcd3Client) -> None:
    lease = etcd.lease(600)
    etcd.put("/failover/leased", "1", lease=lease)
    [(_, meta)] = etcd.get("/failover/leased", metadata=True)
    events, cancel = etcd.watch_prefix("/failover/", start_revision=int(meta["mod_revision"]))
    try:
        lock = etcd.lock("failover", ttl=600)
        assert lock.acquire()
        etcd.put("/failover/brief", "2", lease=etcd.lease(5))

        cluster.kill_leader()

        soon("the brief lease ends", lambda: etcd.get("/failover/brief") == [], Etcd3Exception)
        assert lock.is_acquired()
        assert not etcd.lock("failover").acquire()
        assert lease.refresh() == 600
        lease.revoke()
        assert [(event.get("type"), event["kv"]["key"]) for event in islice(events, 4)] == [
            (None, b"/failover/leased"),
            (None, b"/failover/brief"),
            ("DELETE", b"/failover/brief"),
            ("DELETE", b"/failover/leased"),
        ]
    finally:
        cancel()
