"""When a client switches to another cluster."""

from coracle_client.transport.affinity import Affinity, Cluster


def cluster(incarnation, epoch=0):
    return Cluster.parse(f"ab; epoch={epoch}; incarnation={incarnation}")


def test_behind_a_load_balancer_the_client_does_not_alternate():
    affinity = Affinity(["balancer"])
    responses = [(1, 0), (2, 1), (1, 2), (2, 6), (1, 8), (1, 13)]
    accepted = [affinity.accepts(0, cluster(it), time) for it, time in responses]
    assert accepted == [True, True, False, True, False, True]


def test_an_older_epoch_is_followed_late_and_a_replaced_one_much_later():
    affinity, wiped = Affinity(["node"]), cluster(1)
    assert affinity.accepts(0, cluster(2, epoch=7), 0)
    assert [affinity.accepts(0, wiped, time) for time in (1, 6)] == [False, True]
    assert affinity.accepts(0, cluster(3, epoch=8), 7)
    assert [affinity.accepts(0, wiped, time) for time in (8, 67, 68)] == [False, False, True]


def test_a_cluster_is_kept_until_another_has_taken_its_endpoint():
    affinity = Affinity(["a", "b"])
    assert affinity.accepts(0, cluster(1), 0)
    assert not any(affinity.accepts(route, cluster(2), 1000 * route) for route in (1, 3, 5))
    assert [affinity.accepts(route, cluster(2), 6000) for route in (6, 7)] == [False, True]
