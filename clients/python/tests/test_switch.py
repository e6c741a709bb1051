"""What a client leaves behind when another cluster replaces its own, which keeps running."""

import contextlib
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import DEADLINE, until

import coracle_client as cc
from coracle_client.testing import Server
from coracle_client.transport.endpoints import Route


@pytest.fixture
def new():
    with Server() as server, cc.Coracle(server.url) as client:
        yield client


def switch(client, new):
    """Leads new connections to the other cluster, as a load balancer would."""
    routes = client._core.engine.caller.routes
    routes.endpoints = new._core.config.endpoints
    routes._current = Route(1, routes.endpoints[0], routes.tls)
    client.kv.get("any")


def test_claims_and_jobs_end_at_once(coracle, new):
    held = coracle.lock("a", ttl="1h").acquire()
    coracle.queue("q").send("1")
    (job,) = coracle.queue("q").receive(visibility="1h")
    switch(coracle, new)
    for it in held, job:
        with pytest.raises(cc.ClaimLostError, match="another cluster"):
            it.check()


def test_streams_and_copies_start_again(coracle, new):
    for client, name in (coracle, "old"), (new, "new"):
        client.kv.put(f"k/{name}", "1")
        client.service("web").register(address=name, ttl="1h")
        client.topic("t").publish(name)
    for _ in range(10):
        new.kv.put("other", "1")
    with contextlib.ExitStack() as stack:
        mirror = stack.enter_context(coracle.kv.mirror("k/", heartbeat="1m"))
        resolver = stack.enter_context(coracle.service("web").resolver())
        topic = stack.enter_context(coracle.topic("t").subscribe(start="first"))
        changes = stack.enter_context(coracle.changes())
        assert next(topic).value.text() == "old"
        switch(coracle, new)
        until(lambda: list(mirror) == ["k/new"] and resolver.pick().address == "new")
        assert next(topic) == cc.Gap(1, 0)
        assert next(topic).value.text() == "new"
        assert isinstance(next(changes), cc.Gap)


def test_long_polls_move_to_the_new_cluster(coracle, new):
    for client in coracle, new:
        client.queue("q").configure()
        client.barrier("gate").close()
    new.queue("q").send("new")
    new.barrier("gate").open()
    with ThreadPoolExecutor(2) as pool:
        gate = pool.submit(coracle.barrier("gate").wait_open, 9)
        jobs = pool.submit(coracle.queue("q").receive, wait=19)
        with pytest.raises(TimeoutError):
            jobs.result(0.5)
        switch(coracle, new)
        gate.result(DEADLINE)
        assert [it.text() for it in jobs.result(DEADLINE)] == ["new"]
