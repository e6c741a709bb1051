"""etcd3 of npm, the client for Node.js."""

from cluster import Cluster
from foreign import INSTALLED, run


def test_features(cluster: Cluster) -> None:
    run(cluster, "node", INSTALLED / "node/features.mjs")


def test_failover(cluster: Cluster) -> None:
    assert run(cluster, "node", INSTALLED / "node/failover.mjs") == 1
