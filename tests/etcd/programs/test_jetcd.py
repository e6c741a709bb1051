"""jetcd, the Java client of the etcd project."""

from cluster import Cluster
from foreign import junit


def test_features(cluster: Cluster) -> None:
    junit(cluster, "JetcdFeatures")


def test_failover(cluster: Cluster) -> None:
    assert junit(cluster, "JetcdFailover") == 1
