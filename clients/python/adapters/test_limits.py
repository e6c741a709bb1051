"""Workers at a full quota, and at the limits of their role."""

import secrets
import signal
from collections.abc import Callable, Iterator
from functools import partial

import pytest
from celery import chord, exceptions
from celery.app.task import Context
from celery.result import ResultSet
from cluster import DEADLINE, Cluster, wait_for
from conftest import Deployment
from kombu.exceptions import EncodeError

from coracle_client import Coracle
from coracle_client.errors import ProblemError

WAITS = "the worker waits for space"


def until_full(write: Callable[[], object]) -> list[object]:
    results = []
    while True:
        try:
            results.append(write())
        except ProblemError as error:
            if error.code not in ("quota_exceeded", "limit_reached"):
                raise
            return results


class Limited:
    """One node with a quota of 2 MiB, and a deployment that has a role."""

    def __init__(self, cluster: Cluster, deployment: Deployment) -> None:
        admin, token = cluster.directory / "admin.token", str(cluster.directory / "app.token")
        admin.touch(0o600)
        admin.write_text(f"cor_{secrets.token_hex(32)}")
        cluster.start(1, "--quota", "2MiB", "--admin-token-file", admin)
        (node,) = cluster.nodes
        with Coracle(node, token_file=admin, timeout=DEADLINE) as client:
            client.kv.get("ready")
        command = partial(cluster.command, "--url", f"http://{node}", "--token-file", admin)
        self.set_role = partial(command, "role", "set", "app")
        self.set_role("--allow", "admin */celery.*")
        command("token", "new", "app", "--role", "app", "--save", token)
        self.client = Coracle(node, token_file=token)
        url, options = f"coracle://{node}", {"token_file": token, "visibility_timeout": 30}
        self.configure = partial(deployment.configure, url, options, result_backend="coracle://")
        self.configure()

    def fill_with_keys(self) -> None:
        self.client.kv.delete("celery.headroom")
        for size in (300_000, 30_000, 3_000, 0):
            until_full(partial(self.client.kv.append, "celery.filler/", bytes(size)))

    def free(self) -> None:
        self.client.kv.delete_range(prefix="celery.filler/")


@pytest.fixture
def node(cluster: Cluster, deployment: Deployment) -> Iterator[Limited]:
    node = Limited(cluster, deployment)
    with node.client:
        yield node


@pytest.fixture(params=["quota", "role"])
def limited(node: Limited, request: pytest.FixtureRequest) -> Limited:
    if request.param == "role":
        node.set_role("--bytes", "1MiB")
    return node


def test_a_worker_starts_and_drains_a_backlog(
    limited: Limited, deployment: Deployment, request: pytest.FixtureRequest
) -> None:
    with deployment.app.connection() as connection:
        # Mingle's `hello` and events are published only if they have had a listener.
        for exchange in ("celery.pidbox", "celeryev"):
            connection.default_channel.broker.listen(exchange)
    for size in (200_000, 20_000, 0):
        until_full(partial(deployment.send, "echo", "x" * size, ignore_result=True))
    until_full(partial(limited.client.queue("celery.filler").send, ""))
    worker = deployment.worker("-E")
    # Short topics keep working while another backlog fills the quota.
    if request.node.callspec.params["limited"] == "role":
        assert "remote control messages are dropped" in worker.log()
    wait_for(lambda: limited.client.queue("celery.celery").show().length == 0)
    # The worker has made up for the declarations that were rejected.
    wait_for(lambda: limited.client.kv.keys("celery.bindings/media/"))
    wait_for(lambda: deployment.app.control.ping(["w1@test"], timeout=2))
    assert "Traceback" not in worker.log()


@pytest.mark.parametrize("acks_late", [False, True])
def test_a_full_backlog_gets_its_results(
    limited: Limited, deployment: Deployment, acks_late: bool
) -> None:
    limited.configure(task_acks_late=acks_late, task_track_started=acks_late)
    results = [deployment.send("echo", it) for it in range(20)]
    for size in (200_000, 20_000, 0):
        until_full(partial(deployment.send, "echo", "x" * size, ignore_result=True))
    if acks_late:  # Other keys can take the headroom.
        limited.fill_with_keys()
    deployment.worker()
    assert ResultSet(results).get(DEADLINE) == list(range(20))


def test_a_rejected_producer_leaves_the_headroom(node: Limited, deployment: Deployment) -> None:
    node.set_role("--bytes", "256KiB")
    send = partial(deployment.send, "echo", "x" * 10_000)
    until_full(send)
    assert node.client.kv.delete("celery.headroom")
    node.client.kv.put("celery.filler/result", bytes(17_000))
    assert not until_full(send)
    node.client.queue("celery.celery").purge()
    assert wait_for(lambda: until_full(send))
    assert node.client.kv.count("celery.headroom")


def test_a_full_backlog_gets_its_next_steps(limited: Limited, deployment: Deployment) -> None:
    limited.configure(task_acks_late=True)
    echo = deployment.app.tasks["workload.echo"]
    results = [(echo.s(it) | echo.s())() for it in range(3)] + [deployment.send("flaky")]
    for size in (200_000, 20_000, 0):
        until_full(partial(deployment.send, "echo", "x" * size, ignore_result=True))
    deployment.worker()
    assert ResultSet(results).get(DEADLINE) == [0, 1, 2, 2]
    assert not limited.client.kv.keys("celery.", contains="reserved/")


def test_the_reserve_is_bounded(node: Limited, deployment: Deployment) -> None:
    for size in (200_000, 20_000):
        until_full(partial(deployment.send, "echo", "x" * size))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("coracle_client.celery.broker.is_worker", lambda: True)
        assert 10 <= len(until_full(partial(deployment.send, "echo", "x" * 30_000))) <= 13
    with node.client.lock("celery.other"):
        node.client.kv.put("celery.other", "fits")


def test_finished_work_waits_for_space(limited: Limited, deployment: Deployment) -> None:
    limited.configure(task_acks_late=True, result_backend_max_retries=1)
    gated, echo = (deployment.app.tasks[f"workload.{it}"] for it in ("gated", "echo"))
    worker = deployment.worker("-c", "5", "-E")
    results = {
        "chain": (gated.s("chain") | echo.s())(),
        "chord": chord([gated.s("chord")], echo.s())(),
        **{it: gated.delay(it, it) for it in ("retry", "send", "fail")},
    }
    deployment.wait_for_lines(*(f"start {it}" for it in results))
    limited.fill_with_keys()
    for name in results:
        deployment.finish(name)
    wait_for(lambda: worker.log().count(WAITS) >= len(results) or "Traceback" in worker.log())
    limited.free()
    with pytest.raises(KeyError):
        results.pop("fail").get(DEADLINE)
    assert [it.get(DEADLINE) for it in results.values()] == ["chain", ["chord"], "retry", "send"]
    deployment.wait_for_lines("sent by send")
    assert deployment.journal().count("start chain") == 1


@pytest.mark.parametrize("pool", ["threads", "gevent", "prefork"])
def test_an_rpc_result_waits_beyond_the_soft_time_limit(
    node: Limited, deployment: Deployment, pool: str
) -> None:
    node.configure(result_backend="rpc://")
    result = deployment.send("large", 100_000, soft_time_limit=8 if pool == "prefork" else None)
    node.fill_with_keys()
    worker = deployment.worker("--pool", pool)
    wait_for(lambda: WAITS in worker.log())
    wait_for(lambda: pool != "prefork" or "Soft time limit" in worker.log())
    node.free()
    assert len(result.get(DEADLINE)) == 100_000


def test_the_main_process_waits_until_a_cold_shutdown(
    node: Limited, deployment: Deployment
) -> None:
    result = deployment.send("echo", "late", expires=0.01)
    node.fill_with_keys()
    node.set_role("--bytes", "1MiB")
    first = deployment.worker()
    wait_for(lambda: WAITS in first.log())
    first.process.send_signal(signal.SIGQUIT)
    first.process.wait(DEADLINE)
    second = deployment.worker()
    wait_for(lambda: WAITS in second.log())
    node.free()
    with pytest.raises(exceptions.TaskRevokedError):
        result.get(DEADLINE)


def test_a_result_that_can_never_fit_fails(limited: Limited, deployment: Deployment) -> None:
    with pytest.raises(EncodeError, match="whole quota"):
        deployment.app.backend.mark_as_done("t", "x" * 2_200_000, Context(id="t"))
    assert not limited.client.kv.keys("celery.")


def test_an_eager_task_does_not_wait(node: Limited, deployment: Deployment) -> None:
    node.fill_with_keys()
    with pytest.raises(ProblemError, match="quota_exceeded"):
        deployment.app.tasks["workload.relay"].apply(["a"], throw=True)


def test_tasks_run_and_results_arrive_without_streams(
    node: Limited, deployment: Deployment
) -> None:
    node.set_role("--streams", "1")
    with node.client.kv.mirror("celery.other/"):
        revoked = deployment.send("echo", 1)
        revoked.revoke()
        deployment.worker()
        results = ResultSet([deployment.send("gated", "a")])
        assert results.get(DEADLINE, on_interval=partial(deployment.finish, "a")) == ["a"]
        assert revoked.state == "REVOKED"
