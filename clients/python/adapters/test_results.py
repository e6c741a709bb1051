"""The result backend. Celery's own suite, in `upstream`, covers the shapes of canvases."""

import itertools
import os
import pickle
import signal

import pytest
from celery import Celery, chord, exceptions, group
from celery.app.task import Context
from celery.result import ResultSet
from cluster import DEADLINE, Cluster, wait_for
from conftest import Deployment

from coracle_client import Coracle
from coracle_client.errors import CoracleError
from coracle_client.transport.retry import Transport


@pytest.mark.parametrize("pool", ["prefork", "gevent"])
def test_chords_and_large_results(
    app: Celery, deployment: Deployment, coracle: Coracle, pool: str
) -> None:
    deployment.worker("--pool", pool)
    echo, large, note = (app.tasks[f"workload.{it}"] for it in ("echo", "large", "note"))
    assert group(echo.s(it) for it in range(20))().get(DEADLINE) == list(range(20))
    assert chord([echo.s(1), note.s("ignored")], echo.s())().get(DEADLINE) == [1, None]
    assert len(large.delay(1_000_000).get(DEADLINE)) == 1_000_000
    assert (large.s(1_100_000) | echo.s())().get(DEADLINE) == "x" * 1_100_000
    with pytest.raises(ValueError, match="xxx"):
        large.delay(600_000, True).get(DEADLINE)
    header = [echo.s(1), large.s(1_100_000).set(ignore_result=True)]
    assert chord(header, echo.s())().get(DEADLINE) == [1, "x" * 1_100_000]
    wait_for(lambda: not coracle.kv.keys("celery.", contains="chord/"))
    for key in coracle.kv.keys("celery.results/"):
        app.backend.delete(key)
    wait_for(lambda: not coracle.kv.keys("celery.", contains="chunks/"))


def test_mget_returns_a_list_as_with_redis(app: Celery) -> None:
    backend = app.backend
    backend.mark_as_done("a", 7)
    values = backend.mget([backend.get_key_for_task(it) for it in "aba"])
    assert [it and backend.decode_result(it)["result"] for it in values] == [7, None, 7]
    assert [name for name, _ in backend.get_many(["b", "a"], interval=0, max_iterations=1)] == ["a"]


def test_a_repeated_task_counts_once_in_its_chord(app: Celery, coracle: Coracle) -> None:
    callback, sent = app.signature("workload.echo"), []
    coracle.queue("celery.celery").configure()
    app.backend.set_chord_size("g", 2)
    for name in "aabba":
        app.backend.mark_as_done(name, 1, Context(id=name, group="g", chord=callback))
        sent.append(coracle.queue("celery.celery").show().length)
    assert sent == [0, 0, 1, 1, 1]


def test_each_write_sets_the_expiry_and_a_success_stays(app: Celery, coracle: Coracle) -> None:
    backend = app.backend
    for name, expires in {"month": 30 * 86400, "forever": None, "brief": 1}.items():
        backend.expires = 1
        backend.mark_as_started(name)
        backend.expires = expires
        backend.mark_as_done(name, name)
    wait_for(lambda: not coracle.kv.keys("celery.", contains="brief"))
    for name in ("month", "forever"):
        backend.mark_as_revoked(name)
        result = pickle.loads(pickle.dumps(app.AsyncResult(name)))
        assert result.get(DEADLINE) == name
        result.forget()
    assert coracle.kv.keys("celery.") == []


def test_every_key_has_a_deadline(app: Celery, coracle: Coracle) -> None:
    app.backend.mark_as_done("small", 1)
    app.backend.mark_as_done("large", "x" * 1_100_000)
    app.backend.set_chord_size("g", 2)
    entries = coracle.kv.list("celery.")
    assert len(entries) == 6
    assert all(it.expires_at for it in entries)


def test_a_stored_result_without_a_deadline_expires_by_its_header(
    app: Celery, coracle: Coracle
) -> None:
    data = b'{"status": "SUCCESS", "result": 7}'
    headers = {"live": b"099999999999.000", "kept": b"never", "expired": b"000000000001.000"}
    for name, header in headers.items():
        coracle.kv.put(app.backend.get_key_for_task(name), b"%s %s" % (header, data))
    assert [app.backend.get_result(it) for it in headers] == [7, 7, None]


@pytest.mark.parametrize("count", [1, 20])
def test_waiting_does_not_poll(app: Celery, monkeypatch: pytest.MonkeyPatch, count: int) -> None:
    results = [app.AsyncResult(f"t{it}", parent=app.AsyncResult("p")) for it in range(count)]
    requests, counts, states, send = [], [], [], Transport.send
    monkeypatch.setattr(Transport, "send", lambda *it: requests.append(it) or send(*it))

    def on_interval() -> None:
        counts.append(len(requests))
        if len(counts) == 10:
            app.backend.store_result("t0", None, "PROGRESS")
            for result in results:
                app.backend.mark_as_done(result.id, 1)

    options = {"timeout": DEADLINE, "interval": 0.01, "on_message": states.append}
    if count == 1:
        # A single result calls `on_interval` only once, but checks its parent at each interval.
        check = results[0].parent.maybe_throw
        results[0].parent.maybe_throw = lambda: check() or on_interval()
        results[0].get(**options)
    else:
        ResultSet(results, app=app).get(on_interval=on_interval, **options)
    # One read and up to two watches, which start in the background at any of the intervals.
    assert 0 < counts[9] <= 3
    assert [it["status"] for it in states] == ["PROGRESS", *["SUCCESS"] * count]


def test_a_wait_ends_with_its_timeout_or_a_failed_parent(app: Celery) -> None:
    result = app.AsyncResult("child", parent=app.AsyncResult("parent"))
    with pytest.raises(exceptions.TimeoutError):
        result.get(0.05)
    with pytest.raises(KeyError):
        result.get(
            DEADLINE, on_interval=lambda _: app.backend.mark_as_failure("parent", KeyError())
        )


def test_a_wait_outlasts_the_leader(cluster: Cluster, deployment: Deployment) -> None:
    cluster.start(3)
    leader = wait_for(cluster.leader)
    nodes = sorted(cluster.nodes, key=lambda it: it != leader)
    deployment.configure(";".join(f"coracle://{it}" for it in nodes), result_backend="coracle://")
    app, intervals = deployment.app, itertools.count()

    def on_interval() -> None:
        if next(intervals) == 1:
            cluster.nodes[leader].kill()
            app.backend.mark_as_done("t", 7)

    assert ResultSet([app.AsyncResult("t")]).get(DEADLINE, on_interval=on_interval) == [7]


@pytest.mark.parametrize(
    ("url", "expected", "token"),
    [
        ("coracle://", "coracles://a:1/shop", "t"),
        ("coracles://a:1/shop", "coracles://a:1/shop", "t"),
        ("coracle://b:2;coracle://c:3/x", "coracle://b:2/x;coracle://c:3/x", None),
    ],
)
def test_only_the_brokers_cluster_gets_its_credentials(
    deployment: Deployment, url: str, expected: str, token: str | None
) -> None:
    deployment.configure("coracles://a:1/shop", {"token": "t"}, result_backend=url)
    assert deployment.app.backend.as_uri() == expected
    assert deployment.app.backend._settings.client_options.get("token") == token


def test_a_timeout_of_zero_reads_once_as_with_redis(app: Celery) -> None:
    with pytest.raises(exceptions.TimeoutError):
        app.AsyncResult("t").get(timeout=0)
    app.backend.mark_as_done("t", 7)
    assert app.AsyncResult("t").get(timeout=0) == 7


def test_only_a_worker_retries_beyond_the_timeout(
    cluster: Cluster, deployment: Deployment, broker_url: str
) -> None:
    cluster.start(1)
    node = wait_for(cluster.leader)
    deployment.configure(
        broker_url,
        result_backend=f"coracle://{node}",
        result_backend_transport_options={"timeout": 2},
    )
    worker, app, pid = deployment.worker(), deployment.app, cluster.nodes[node].process.pid
    header = app.signature("workload.hold", ["a"], ignore_result=False)
    result = chord([header], app.signature("workload.echo"))()
    deployment.wait_for_lines("start a")
    os.kill(pid, signal.SIGSTOP)
    try:
        deployment.finish("a")
        with pytest.raises(CoracleError):
            result.ready()
        wait_for(lambda: "the result backend is unavailable" in worker.log())
    finally:
        os.kill(pid, signal.SIGCONT)
    assert result.get(DEADLINE) == [None]
