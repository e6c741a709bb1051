"""Celery's features, with real workers."""

import subprocess
import sys
import threading
import time

import pytest
from celery import exceptions
from cluster import DEADLINE, wait_for
from conftest import VISIBILITY


def test_the_example(site):
    site.module, site.cwd = "tasks", site.cwd / "tutorial"
    worker = site.worker()
    output = subprocess.check_output([sys.executable, "main.py"], cwd=site.cwd, timeout=DEADLINE)
    assert output.split() == [b"8", b"10"]
    assert "w1@test: OK" in site.celery("inspect", "ping", "-d", "w1@test", "-t", "60")
    worker.stop()
    assert "Traceback" not in worker.log()


@pytest.mark.parametrize("pool", ["prefork", "threads", "solo", "gevent"])
def test_chains_retries_and_control_in_each_pool(site, coracle, pool):
    worker = site.worker("--pool", pool)
    echo = site.app.tasks["workload.echo"]
    assert (echo.s("a") | echo.s() | echo.s()).delay().get(DEADLINE) == "a"
    assert site.send("flaky").get(DEADLINE) == 2
    assert wait_for(lambda: site.app.control.ping(["w1@test"], timeout=10))
    site.send("hold", "late")
    site.wait_for_lines("start late")
    worker.process.terminate()
    wait_for(lambda: "Warm shutdown" in worker.log())
    time.sleep(4)  # The task must outlast the worker's consumer.
    site.finish("late")
    assert worker.process.wait(DEADLINE) == 0
    assert coracle.queue("celery.celery").show().length == 0
    assert site.journal() == ["start late", "end late"]


def test_serializers_names_and_routes(site):
    site.worker()
    data = bytes(range(256))
    for options in ({"serializer": "pickle"}, {"serializer": "msgpack", "compression": "zlib"}):
        assert site.send("echo", data, **options).get(DEADLINE) == data
    assert site.send("echo", "ü\u2028", queue="größe 大").get(DEADLINE) == "ü\u2028"
    # Only the worker has declared these bindings.
    for exchange, key in (("größe", "größe"), ("media", "feed.a.b")):
        result = site.send("echo", key, exchange=exchange, routing_key=key, declare=[])
        assert result.get(DEADLINE) == key
    rows = [it.split() for it in site.celery("list", "bindings").splitlines()]
    assert ["feeds", "media", "feed.#"] in rows


def test_long_tasks_and_countdowns_run_once(site, coracle):
    workers = [site.start(), site.start()]
    for worker in workers:
        worker.wait_until_ready()
    site.send("hold", "long")
    site.wait_for_lines("start long")
    site.send("note", "later", countdown=2.5 * VISIBILITY)
    site.wait_for_lines("later")
    site.finish("long")
    queue = coracle.queue("celery.celery")
    wait_for(lambda: queue.show().length == 0)
    assert site.journal() == ["start long", "later", "end long"]
    assert queue.show().totals.failed == 0


def test_control_events_and_broadcasts_reach_all_and_leave_nothing(site, coracle):
    first, second = site.start("-E"), site.start("-E")
    first.wait_until_ready()
    second.wait_until_ready()
    replies = site.app.control.ping(timeout=DEADLINE, limit=2)
    assert sorted(name for it in replies for name in it) == ["w1@test", "w2@test"]
    keys = coracle.kv.keys("celery.")
    site.app.control.add_consumer("extra", destination=["w1@test"], reply=True, timeout=DEADLINE)
    site.send("note", "extra", queue="extra")
    site.wait_for_lines("extra")

    hosts = []
    with site.app.connection() as connection:
        handlers = {"task-succeeded": lambda event: hosts.append(event["hostname"])}
        receiver = site.app.events.Receiver(connection, handlers, routing_key="task.#")
        # The receiver opens its own connection, which gets only the events from then on.
        with receiver.consumer_context() as (consuming, _, _):
            site.send("note", "all", queue="everyone")
            while not {"w1@test", "w2@test"} <= set(hosts):
                consuming.drain_events(timeout=DEADLINE)
    assert site.journal() == ["extra", "all", "all"]

    first.kill()
    second.kill()
    site.app.control.ping(timeout=0.1)
    queues = {it.name.removeprefix("celery.") for it in coracle.api.queues_list().items}
    assert queues == {"celery", "größe 大", "feeds", "extra"}
    assert {it.subscriptions for it in coracle.api.topics_list().items} == {0}
    added = set(coracle.kv.keys("celery.")) - set(keys)
    assert sorted(it.split("/")[1] for it in added) == ["celeryev", "extra"]


def test_purge_and_priorities(site):
    for _ in range(3):
        site.send("note", "purged")
    assert "Purged 3 messages" in site.celery("purge", "-f")
    for priority in (None, 5, 200, 1):
        site.send("note", f"p{priority}", priority=priority)
    site.worker("-c", "1", "--prefetch-multiplier", "1")
    site.wait_for_lines("pNone")
    assert site.journal() == ["p200", "p5", "p1", "pNone"]


def test_rejections_and_a_crashing_child(site, coracle):
    site.worker()
    queue = coracle.queue("celery.celery")
    queue.send("not from Celery")
    site.send("picky")
    assert site.send("crash_once").get(DEADLINE) == "survived"
    wait_for(lambda: queue.show().dead == 2)
    assert site.journal() == ["redelivered=False", "redelivered=True"]


def test_children_that_are_forked_while_the_worker_holds_tasks(site, coracle):
    site.worker("--max-tasks-per-child", "1")
    site.send("hold", "long")
    site.wait_for_lines("start long")
    names = [f"n{number}" for number in range(2)]
    for name in names:
        site.send("relay", name)
    site.wait_for_lines(*names)
    site.finish("long")
    wait_for(lambda: coracle.queue("celery.celery").show().length == 0)
    assert sorted(site.journal()) == ["end long", *names, "start long"]


def test_a_finished_thread_leaves_later_results_alone(site):
    site.worker()
    results, backends = [], []

    def request(number):
        # The operating system usually reuses the thread's ID, and Celery then the queue's name.
        site.app._local.oid = "reused"
        backends.append(site.app.backend)  # Garbage collection must not be needed.
        results.append(site.send("echo", number).get(DEADLINE / 3))

    for number in range(4):
        thread = threading.Thread(target=request, args=(number,))
        thread.start()
        thread.join()
        assert results == list(range(number + 1))


def test_an_expired_task_is_reported_as_revoked(site):
    result = site.send("echo", "late", expires=0.01)
    site.worker()
    with pytest.raises(exceptions.TaskRevokedError):
        result.get(DEADLINE)


def test_a_result_can_be_polled_after_a_timeout(site):
    result = site.send("echo", "late")
    with pytest.raises(exceptions.TimeoutError):
        result.get(timeout=0.5)
    site.worker()
    wait_for(result.ready)
    assert result.result == "late"
