"""Countdowns, groups, revocations, schedules and the deadline of `delay()`."""

from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta

import pytest
from celery import chord, exceptions, group
from cluster import DEADLINE, Cluster, wait_for
from conftest import Deployment
from kombu.exceptions import OperationalError

from coracle_client import Coracle, Value
from coracle_client.celery import outages
from coracle_client.celery.advice import warn_once


def delivery_order(coracle: Coracle) -> str:
    items = coracle.api.queues_receive("celery.celery", max=100).items
    return "".join(it.value.json()["headers"]["id"] for it in items)


def test_countdowns_and_retries_wait_on_the_server(site: Deployment, coracle: Coracle) -> None:
    queue = coracle.queue("celery.celery")
    queue.set_flow(max_in_flight=1)
    worker, tomorrow = site.worker(), datetime.now(UTC) + timedelta(days=1)
    site.send("note", "naive", eta=tomorrow.replace(tzinfo=None), priority=5)
    site.send("flaky", 3600, headers={"coracle_group": 7})
    wait_for(lambda: queue.show().delayed == 2)
    assert site.send("echo", "free", countdown=0.2).get(DEADLINE) == "free"
    with pytest.raises(exceptions.TaskRevokedError):
        site.send("echo", "expired", countdown=3600, expires=0.1).get(DEADLINE)
    naive, retry = queue.messages("delayed")
    assert abs(naive.until - tomorrow) < timedelta(minutes=10)
    assert (naive.priority, retry.group, queue.show().config.max_in_flight) == (5, "7", 1)
    assert "set task_acks_late" in worker.log()


def test_a_countdown_beyond_the_retention_is_sent(
    site: Deployment, coracle: Coracle, caplog: pytest.LogCaptureFixture
) -> None:
    queue = coracle.queue("celery.celery")
    site.send("note", "far", countdown=400 * 86400)
    assert queue.show().config.retention is None

    queue.configure(retention="14d")
    site.send("note", "far", countdown=30 * 86400)
    state = queue.show()
    assert (state.delayed, state.ready) == (1, 1)
    assert "raise the retention" in caplog.text


@pytest.mark.parametrize(("concurrency", "expected"), [(None, "abaa"), (1, "ab")])
def test_groups_take_turns(
    site: Deployment, coracle: Coracle, concurrency: int | None, expected: str
) -> None:
    if concurrency:
        coracle.queue("celery.celery").set_flow(order="fair", group_concurrency=concurrency)
    for name in "aaab":
        site.send("note", name, task_id=name, headers={"coracle_group": name})
    assert delivery_order(coracle) == expected


def test_settings_from_redis(
    site: Deployment, broker_url: str, coracle: Coracle, caplog: pytest.LogCaptureFixture
) -> None:
    warn_once.cache_clear()
    for order, expected in (("lowest_first", "039"), ("highest_first", "930"), (None, "930")):
        assert not caplog.text
        site.configure(broker_url, {"priority_order": order})
        for priority in "309":
            site.send("note", "", task_id=priority, priority=int(priority))
        assert delivery_order(coracle) == expected
    options = {"visibility_timeout": 43200}
    site.configure(broker_url, options, result_backend="coracle://", redis_max_connections=5)
    site.send("echo", 1)
    for name in ("priority_order", "visibility_timeout", "redis_max_connections"):
        assert caplog.text.count(name) == 1


@pytest.mark.parametrize("serializer", ["json", "pickle"])
def test_revocations_need_no_running_worker(
    site: Deployment, broker_url: str, coracle: Coracle, serializer: str
) -> None:
    site.configure(broker_url, task_serializer=serializer)
    site.send("note", "by ID", countdown=0.1).revoke()
    stamped = site.app.tasks["workload.note"].s("by stamp")
    stamped.stamp(tenant="ann")
    stamped.delay()
    for _ in range(2):
        site.app.control.revoke_by_stamped_headers({"tenant": ["ann", "bob"]})
    site.send("note", "kept")
    worker = site.worker()
    wait_for(lambda: coracle.queue("celery.celery").show().length == 0)
    worker.stop()
    assert site.journal() == ["kept"]


def test_a_revocation_that_was_only_broadcast_reaches_the_next_worker(
    site: Deployment, coracle: Coracle
) -> None:
    first = site.worker()
    site.app.control.revoke("old", reply=True, limit=1, timeout=DEADLINE)
    assert coracle.kv.delete_range(prefix="celery.revoked/") == 1
    site.worker()
    first.kill()
    with pytest.raises(exceptions.TaskRevokedError):
        site.send("echo", 1, task_id="old").get(DEADLINE)


def test_a_schedule_starts_a_task(site: Deployment, coracle: Coracle) -> None:
    site.worker()
    schedule = coracle.schedule("celery.nightly")
    for fields in ({"args": ["é"]}, {"kwargs": {"name": "b"}}, {"args": "c"}, {"arg": ["d"]}):
        message = {"value": Value.from_json({"task": "workload.note", **fields})}
        schedule.configure(cron="0 0 29 2 *", queue="celery.celery", message=message)
        schedule.trigger()
        wait_for(lambda: coracle.queue("celery.celery").show().length == 0)
    site.wait_for_lines("é", "b")
    assert coracle.queue("celery.celery").show().dead == 2


@pytest.mark.parametrize("backend", ["rpc://", "coracle://"])
def test_one_deadline_covers_sending(
    cluster: Cluster, deployment: Deployment, backend: str
) -> None:
    cluster.start(1)
    node = wait_for(cluster.leader)
    # The test would time out if any request, or any of kombu's retries, had this timeout.
    options = {"timeout": "1h", "publish_timeout": 2}
    deployment.configure(f"coracle://{node}", options, result_backend=backend)
    task = deployment.app.tasks["workload.echo"].si(1)
    task.delay()
    cluster.nodes[node].kill()
    unconnected = task.clone().set(connection=deployment.app.connection_for_write())
    chords = [chord([task], task)] if backend == "coracle://" else []
    for canvas in (task, unconnected, group(task, task), *chords):
        with pytest.raises(OperationalError, match="publish_timeout"):
            canvas.delay()


def test_too_many_revocations_do_not_fail_mingle(
    site: Deployment, caplog: pytest.LogCaptureFixture
) -> None:
    with site.app.connection() as connection:
        site.app.control.mailbox.get_queue("other")(connection).declare()
    assert not site.app.control.inspect(timeout=0.1).hello("w", ["x" * 36] * 50_000)
    assert "too many revocations" in caplog.text


def trigger(coracle: Coracle, name: str, **settings: object) -> None:
    message = {"value": Value.from_json({"task": "workload.note", "args": [name]})}
    schedule = coracle.schedule(name)
    schedule.configure(cron="0 0 29 2 *", queue="celery.celery", message=message, **settings)
    schedule.trigger()


def test_a_starting_deadline_applies_to_a_prefetched_task(
    site: Deployment, coracle: Coracle
) -> None:
    worker = site.worker("-c", "1")
    site.send("hold", "a")
    site.wait_for_lines("start a")
    trigger(coracle, "late", starting_deadline="4s")
    deadline = datetime.now(UTC) + timedelta(seconds=5)
    trigger(coracle, "in-time", starting_deadline="1h")
    wait_for(lambda: worker.log().count("] received") == 3 and datetime.now(UTC) > deadline)
    site.finish("a")
    site.wait_for_lines("in-time")
    assert "late" not in site.journal()


def test_a_schedule_with_a_priority_is_not_overtaken(
    site: Deployment, broker_url: str, coracle: Coracle
) -> None:
    site.configure(broker_url, {"priority_order": "lowest_first"})
    for number in range(60):
        site.send("note", number)
        if number == 0:
            trigger(coracle, "report", priority=9)
    site.worker("-c", "1")
    site.wait_for_lines("report", "59")
    assert site.journal()[-1] == "59"


@pytest.mark.parametrize(("order", "expected"), [("highest_first", 7), ("lowest_first", 2)])
def test_a_scheduled_task_carries_its_priority_for_retries(
    site: Deployment, broker_url: str, coracle: Coracle, order: str, expected: int
) -> None:
    site.configure(broker_url, {"priority_order": order})
    coracle.queue("celery.celery").configure(kind="priority")
    trigger(coracle, "report", priority=7)
    with site.app.connection_for_read() as connection:
        assert connection.default_channel.basic_get("celery").properties["priority"] == expected


def test_the_wait_for_the_pool_counts_toward_the_deadline(
    cluster: Cluster, deployment: Deployment, monkeypatch: pytest.MonkeyPatch
) -> None:
    url = f"coracle://{cluster.reserve_address()}"
    # The test would time out if the hour started only after the wait.
    deployment.configure(url, {"publish_timeout": "1h"})
    pool, now = deployment.app.producer_pool, outages.now
    producers = [pool.acquire(block=True) for _ in range(pool.limit)]
    with ThreadPoolExecutor(3) as threads:
        task = deployment.app.tasks["workload.note"].si("a")
        calls = [threads.submit(it.delay) for it in (task, task.clone(), group(task, task))]
        waiting = [it._resource.not_empty._waiters for it in (pool, pool.connections)]
        wait_for(lambda: sum(map(len, waiting)) == len(calls))
        monkeypatch.setattr(outages, "now", lambda: now() + 3600)
        for producer in producers:
            producer.release()
        for call in calls:
            with pytest.raises(OperationalError, match="publish_timeout"):
                call.result(DEADLINE)
