"""Tests python-etcd, which uses the v2 API with form-encoded options on any available node."""

from concurrent.futures import ThreadPoolExecutor

import etcd
import pytest

from cluster import PATIENCE, Cluster, soon


def connect(cluster: Cluster) -> etcd.Client:
    """Connects to the leader, and discovers the other nodes through /v2/machines."""
    return etcd.Client("127.0.0.1", cluster.nodes[0].port, allow_reconnect=True, read_timeout=PATIENCE)


@pytest.fixture
def client(cluster: Cluster) -> etcd.Client:
    return connect(cluster)


def test_keys(client: etcd.Client) -> None:
    first = client.write("/kv/a", "grün & blau=1")
    assert (first.action, first.newKey) == ("set", True)
    assert client.read("/kv/a").value == "grün & blau=1"
    with pytest.raises(etcd.EtcdAlreadyExist):
        client.write("/kv/a", "2", prevExist=False)
    with pytest.raises(etcd.EtcdKeyNotFound):
        client.write("/kv/none", "2", prevExist=True)
    second = client.write("/kv/a", "2", prevIndex=first.modifiedIndex)
    assert (second.action, second.createdIndex) == ("compareAndSwap", first.createdIndex)
    assert second.modifiedIndex > first.modifiedIndex
    with pytest.raises(etcd.EtcdCompareFailed):
        client.test_and_set("/kv/a", "3", "1")
    with pytest.raises(etcd.EtcdCompareFailed):
        client.delete("/kv/a", prevValue="1")
    assert client.delete("/kv/a", prevValue="2").action == "compareAndDelete"
    assert "/kv/a" not in client


def test_directories(client: etcd.Client) -> None:
    client.write("/dir/empty", None, dir=True)
    for key in ["/dir/sub/b", "/dir/a", "/dir/_hidden"]:
        client.write(key, key)
    leaves = client.read("/dir", recursive=True, sorted=True).leaves
    assert [(leaf.key, leaf.dir) for leaf in leaves] == [("/dir/a", False), ("/dir/empty", True), ("/dir/sub/b", False)]
    assert client.read("/dir/_hidden").value == "/dir/_hidden"
    with pytest.raises(etcd.EtcdNotFile):
        client.write("/dir/sub", "1")
    with pytest.raises(etcd.EtcdNotDir):
        client.write("/dir/a/below", "1")
    with pytest.raises(etcd.EtcdDirNotEmpty):
        client.delete("/dir", dir=True)
    with pytest.raises(etcd.EtcdRootReadOnly):
        client.delete("/", recursive=True)
    client.delete("/dir", recursive=True)
    assert "/dir/_hidden" not in client


def test_keys_in_order(client: etcd.Client) -> None:
    jobs = [f"job {number}" for number in range(12)]
    for job in jobs:
        client.write("/queue", job, append=True)
    assert [leaf.value for leaf in client.read("/queue", sorted=True).leaves] == jobs


def test_ttl(client: etcd.Client) -> None:
    assert 0 < client.write("/ttl/a", "kept", ttl=600).ttl <= 600
    refreshed = client.refresh("/ttl/a", ttl=1)
    assert refreshed.value == "kept"
    ended = client.watch("/ttl/a", index=refreshed.modifiedIndex + 1)
    assert (ended.action, ended._prev_node.value) == ("expire", "kept")
    assert "/ttl/a" not in client


def test_a_lock_guards_a_counter(cluster: Cluster, client: etcd.Client) -> None:
    def count(_: int) -> None:
        own = connect(cluster)
        lock = etcd.Lock(own, "counter")
        assert lock.acquire(lock_ttl=600)
        own.write("/counter", int(own.read("/counter", quorum=True).value) + 1)
        lock.release()

    client.write("/counter", 0)
    with ThreadPoolExecutor(3) as pool:
        list(pool.map(count, range(12)))
    assert client.read("/counter", quorum=True).value == "12"


def test_members_and_statistics(cluster: Cluster, client: etcd.Client) -> None:
    assert sorted(client.machines) == sorted(node.url for node in cluster.nodes)
    assert sorted(member["name"] for member in client.members.values()) == ["n1", "n2", "n3"]
    assert client.leader["clientURLs"] == [cluster.leader().url]
    assert client.stats["state"] == "StateLeader"
    assert len(client.leader_stats["followers"]) == 2
    before = client.store_stats["setsSuccess"]
    client.write("/counted", "1")
    assert client.store_stats["setsSuccess"] == before + 1


def test_failover(cluster: Cluster, client: etcd.Client) -> None:
    first = client.write("/failover/a", "1")
    with ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(connect(cluster).watch, "/failover/b", first.modifiedIndex, PATIENCE)
        client.write("/failover/brief", "2", ttl=5)

        cluster.kill_leader()

        soon("the brief key ends", lambda: "/failover/brief" not in client)
        client.write("/failover/a", "3", prevIndex=first.modifiedIndex)
        client.write("/failover/b", "4")
        assert waiting.result().value == "4"
    changes = client.eternal_watch("/failover", index=first.modifiedIndex, recursive=True)
    assert [(change.action, change.value) for _, change in zip(range(5), changes, strict=False)] == [
        ("set", "1"),
        ("set", "2"),
        ("expire", None),
        ("compareAndSwap", "3"),
        ("set", "4"),
    ]
