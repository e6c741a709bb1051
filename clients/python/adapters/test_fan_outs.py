"""Large values and large chords."""

import pytest
from celery import Celery, exceptions
from celery.app.task import Context
from cluster import DEADLINE, Cluster, wait_for
from conftest import Deployment
from kombu.exceptions import EncodeError

from coracle_client import Coracle
from coracle_client.celery import Backend
from coracle_client.kv import Kv

LARGE = "x" * 1_100_000


def store_parent(app: Celery) -> None:
    children = [app.AsyncResult(f"{it:036}") for it in range(20_000)]
    app.backend.mark_as_done("parent", 7, Context(id="parent", _children=children))


def finish_part(backend: Backend, index: int, result: object = None) -> None:
    callback = backend.app.signature("workload.echo", task_id="callback")
    request = Context(id=f"t{index}", group="g", group_index=index, chord=callback)
    backend.on_chord_part_return(request, "SUCCESS", result)


def test_a_task_keeps_all_its_children(app: Celery) -> None:
    store_parent(app)
    result = app.AsyncResult("parent")
    assert (result.get(DEADLINE), len(result.children)) == (7, 20_000)


def test_replaced_and_refused_values_leave_no_chunks(app: Celery, coracle: Coracle) -> None:
    backend = app.backend
    backend.store_result("t", LARGE, "PROGRESS")
    stale = coracle.kv.get(backend.get_key_for_task("t"))
    backend.mark_as_done("t", 1)
    backend.mark_as_done("t", LARGE)
    assert backend.decode(backend._store.read(stale))["result"] == 1
    assert coracle.kv.keys("celery.") == ["celery.results/task/t"]


def test_chunks_follow_a_lower_value_limit(cluster: Cluster, deployment: Deployment) -> None:
    cluster.start(1, "--max-value", "8KiB")
    deployment.configure(f"coracle://{wait_for(cluster.leader)}", result_backend="coracle://")
    deployment.app.backend.mark_as_done("t", "x" * 30_000)
    assert deployment.app.AsyncResult("t").get(DEADLINE) == "x" * 30_000


def test_a_value_beyond_the_adapters_limit_fails(
    app: Celery, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("coracle_client.celery.chunks._MAX_DATA", len(LARGE))
    with pytest.raises(EncodeError, match="too large for Coracle"):
        app.backend.mark_as_done("t", LARGE)
    app.backend.mark_as_failure("t", ValueError(LARGE))
    assert isinstance(app.AsyncResult("t").result, EncodeError)
    app.backend.set_chord_size("g", 1)
    finish_part(app.backend, 0, LARGE)
    with pytest.raises(exceptions.ChordError, match="too large for Coracle"):
        app.AsyncResult("callback").get(DEADLINE)


def test_a_large_callback_survives_a_requeue_but_not_its_chunks(
    app: Celery, coracle: Coracle
) -> None:
    app.backend.set_chord_size("g", 2)
    for index in range(2):
        finish_part(app.backend, index, "x" * 500_000)
    with app.connection() as connection:
        for _ in range(2):
            message = connection.default_channel.basic_get("celery")
            assert message.decode()[0] == [["x" * 500_000] * 2]
            message.requeue()
        coracle.kv.delete(coracle.kv.keys("celery.chunks/")[0])
        assert connection.default_channel.basic_get("celery") is None
    assert coracle.queue("celery.celery").show().dead == 1


def test_a_chord_does_not_count_its_parts_for_each_part(
    app: Celery, coracle: Coracle, monkeypatch: pytest.MonkeyPatch
) -> None:
    counts, count = [], Kv.count
    monkeypatch.setattr(Kv, "count", lambda *it: counts.append(count(*it)) or counts[-1])
    app.backend.set_chord_size("g", 200)
    for index in range(200):
        coracle.kv.put("unrelated", "")
        finish_part(app.backend, index)
    assert len(counts) <= 15
    assert coracle.queue("celery.celery").show().length == 1
    assert not coracle.kv.keys("celery.", contains="chord/")
