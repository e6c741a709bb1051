"""etcd4j, a Java client of v2."""

from cluster import Cluster
from foreign import junit


def test_features(cluster: Cluster) -> None:
    junit(cluster, "Etcd4jFeatures")


def test_failover(cluster: Cluster) -> None:
    assert junit(cluster, "Etcd4jFailover") == 1
