"""Workers and nodes that stop, crash or freeze."""

import os
import signal
import time

import pytest
from cluster import DEADLINE, wait_for

from coracle_client import Coracle


def test_a_warm_shutdown_requeues_prefetched_tasks(site, coracle):
    site.configure(site.app.conf.broker_url, {"visibility_timeout": "1h", "delay_on_server": False})
    queue, names = coracle.queue("celery.celery"), [f"n{number}" for number in range(6)]
    worker = site.worker("-c", "1", "--prefetch-multiplier", "3")
    site.send("note", "tomorrow", countdown=86400)
    site.send("hold", "running")
    site.wait_for_lines("start running")
    for name in names:
        site.send("note", name)
    wait_for(lambda: queue.show().in_flight == 4)
    worker.process.terminate()
    wait_for(lambda: "Warm shutdown" in worker.log())
    site.finish("running")
    assert worker.process.wait(DEADLINE) == 0
    state = queue.show()
    assert (state.in_flight, state.totals.failed) == (0, 0)

    site.worker()
    site.wait_for_lines(*names)
    wait_for(lambda: queue.show().length == 1)
    assert sorted(site.journal()) == ["end running", *names, "start running"]


def test_the_tasks_of_a_killed_worker_go_to_another(site, coracle):
    queue = coracle.queue("celery.celery")
    worker = site.worker("-c", "1")
    site.send("hold", "running")
    site.wait_for_lines("start running")
    site.send("note", "prefetched")
    wait_for(lambda: queue.show().in_flight == 2)
    worker.kill()
    site.finish("running")
    site.worker()
    wait_for(lambda: queue.show().length == 0)
    site.wait_for_lines("prefetched")
    assert sorted(site.journal()) == ["end running", "prefetched", "start running", "start running"]


def test_a_killed_leader_loses_and_repeats_nothing(cluster, deployment):
    cluster.start(3)
    leader = wait_for(cluster.leader)
    nodes = sorted(cluster.nodes, key=lambda it: it != leader)  # All clients use the leader.
    deployment.configure(";".join(f"coracle://{it}" for it in nodes), {"visibility_timeout": 15})
    workers = [deployment.start(), deployment.start()]
    for worker in workers:
        worker.wait_until_ready()
    deployment.send("hold", "long")
    deployment.wait_for_lines("start long")
    deployment.send("note", "later", countdown=20)
    names = [f"n{number}" for number in range(60)]
    for name in names:
        deployment.send("relay", name)
        if name == "n30":
            cluster.nodes[wait_for(cluster.leader)].kill()
    deployment.wait_for_lines("later", *names)
    assert len(deployment.app.control.ping(timeout=DEADLINE, limit=2)) == 2
    deployment.finish("long")
    with Coracle(nodes) as client:
        wait_for(lambda: client.queue("celery.celery").show().length == 0)
    for worker in workers:
        worker.stop()
    assert sorted(deployment.journal()) == sorted(["start long", "end long", "later", *names])


@pytest.mark.parametrize("pool", ["prefork", "solo"])
def test_a_worker_forgets_the_tasks_that_it_could_not_renew(site, coracle_server, coracle, pool):
    site.configure(site.app.conf.broker_url, {"timeout": 3, "delay_on_server": False})
    worker = site.worker("--pool", pool)
    due = time.monotonic() + 15
    site.send("note", "due in the outage", countdown=14)
    wait_for(lambda: "received" in worker.log())
    os.kill(coracle_server.pid, signal.SIGSTOP)
    try:
        wait_for(lambda: "no renewal succeeded" in worker.log() and time.monotonic() > due)
    finally:
        os.kill(coracle_server.pid, signal.SIGCONT)
    wait_for(lambda: coracle.queue("celery.celery").show().length == 0)
    assert site.app.control.ping(["w1@test"], timeout=DEADLINE)
    worker.stop()
    assert site.journal() == ["due in the outage"]


@pytest.mark.parametrize(
    ("pool", "repeated"), [("prefork", ""), ("solo", ""), ("threads", "abc"), ("gevent", "a")]
)
def test_which_pools_forget_reserved_tasks(site, coracle_server, coracle, pool, repeated):
    queue, worker = coracle.queue("celery.celery"), site.worker("--pool", pool, "-c", "1")
    site.send("hold", "long")
    site.wait_for_lines("start long")
    for name in "abc":
        site.send("note", name)
    reserved = {"solo": 1, "gevent": 2}.get(pool, 4)  # These two pools block the consumer.
    wait_for(lambda: queue.show().in_flight == 4 and worker.log().count("] received") == reserved)
    os.kill(coracle_server.pid, signal.SIGSTOP)
    try:
        wait_for(lambda: worker.log().count("no renewal succeeded") >= 4)
    finally:
        os.kill(coracle_server.pid, signal.SIGCONT)
    if reserved == 4:
        wait_for(lambda: "Connection to broker lost" in worker.log())
    site.finish("long")
    wait_for(lambda: queue.show().length == 0)
    worker.stop()
    assert sorted(it for it in site.journal() if "long" not in it) == sorted("abc" + repeated)
