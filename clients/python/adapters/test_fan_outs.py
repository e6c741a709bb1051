"""Large values and large chords, also beside the backend of release 0.1.4."""

import importlib
import subprocess
from collections.abc import Iterator
from pathlib import Path

import celery
import pytest
from celery import Celery, exceptions
from celery.app.task import Context
from cluster import DEADLINE, Cluster, wait_for
from conftest import Deployment
from kombu.exceptions import EncodeError
from kombu.pools import ProducerPool

from coracle_client import Coracle
from coracle_client.celery import Backend
from coracle_client.kv import Kv

LARGE = "x" * 1_100_000


@pytest.fixture(scope="module")
def released_class(tmp_path_factory: pytest.TempPathFactory) -> Iterator[type[Backend]]:
    """Imports the backend of 0.1.4 under another package name, without its transport."""
    if celery.VERSION < (5, 7):
        pytest.skip("release 0.1.4 needs Celery 5.7")
    directory, root = tmp_path_factory.mktemp("release"), Path(__file__).parents[3]
    tree = "f1fd6463:clients/python/src/coracle_client"
    archive = subprocess.check_output(["git", "archive", "--prefix=released/", tree], cwd=root)
    subprocess.run(["tar", "-x"], input=archive, cwd=directory, check=True)
    (directory / "released/celery/__init__.py").write_text("")
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(directory)
        patch.setattr(ProducerPool, "acquire", ProducerPool.acquire)  # The import wraps it again.
        yield importlib.import_module("released.celery.backend").Backend


@pytest.fixture
def released(released_class: type[Backend], app: Celery) -> Backend:
    return released_class(app)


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


@pytest.mark.parametrize("workers", ["noooooon", "nnnnnnno", "onononon", "ooooooon"])
def test_old_and_new_workers_complete_a_chord_once(
    app: Celery, released: Backend, coracle: Coracle, monkeypatch: pytest.MonkeyPatch, workers: str
) -> None:
    monkeypatch.setattr("coracle_client.celery.tally._MIN_SIZE", 1)
    queue = coracle.queue("celery.celery")
    queue.configure()
    released.set_chord_size("g", len(workers) - 1)
    released.add_to_chord("g", None)
    for index, worker in enumerate(workers):
        assert queue.show().length == 0
        finish_part(released if worker == "o" else app.backend, index)
    assert queue.show().length == 1
    assert not coracle.kv.keys("celery.", contains="chord/")


def test_old_and_new_clients_read_each_others_results(app: Celery, released: Backend) -> None:
    released.mark_as_done("old", 1)
    app.backend.mark_as_done("new", 2)
    app.backend.mark_as_done("large", LARGE)
    store_parent(app)
    assert app.backend.get_result("old") == 1
    assert [released.get_result(it) for it in ("new", "parent")] == [2, 7]
    assert "upgrade" in str(released.get_result("large"))


def test_old_and_new_clients_expire_each_others_results(
    app: Celery, released: Backend, coracle: Coracle
) -> None:
    released._store.keep_sweeping = lambda *_: None
    released.expires = app.backend.expires = -1
    released.mark_as_done("old", 1)
    assert app.backend.get_state("old") == "PENDING"
    assert coracle.kv.keys("celery.")
    app.backend.cleanup()
    assert not coracle.kv.keys("celery.")

    released.mark_as_started("new")
    app.backend.mark_as_done("new", LARGE)
    assert released.get_state("new") == "PENDING"
    wait_for(lambda: not coracle.kv.keys("celery."))
