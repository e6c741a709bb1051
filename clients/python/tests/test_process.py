"""Interrupts, forks, clock jumps, closing, and the end of the process."""

import os
import signal
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import DEADLINE, python, run_python, until

import coracle_client as cc
from coracle_client import keepalive
from coracle_client.runtime import background
from coracle_client.testing import Server

FORK = """
import os, sys, time
import coracle_client as cc

with cc.Coracle() as c, c.lock("parent", ttl="10m") as held, c.kv.mirror("k/") as mirror:
    if os.fork() == 0:
        assert held.lost.is_set()
        c.kv.put("k/child", "1")
        while "k/child" not in mirror:
            time.sleep(0.01)
        sys.exit()  # This leaves the parent's blocks, and runs all finalizers.
    assert os.wait()[1] == 0
    c.kv.put("k/parent", "1", fence=held)
    while "k/parent" not in mirror:
        time.sleep(0.01)
"""

INTERRUPTED = """
import signal
import coracle_client as cc

signal.signal(signal.SIGINT, signal.default_int_handler)
c = cc.Coracle()
try:
    c.lock("a", session=c.session("10m")).acquire()
except KeyboardInterrupt:
    input()
"""

FIXTURE_PARENT = """
from coracle_client.testing import Server

server = Server()
print(server.url, flush=True)
input()
"""


def test_a_child_that_exits_normally_leaves_its_parent_alone(coracle_server):
    run_python("-c", FORK)


def test_an_interrupted_wait_leaves_the_wait_queue(coracle):
    lock = coracle.lock("a")
    with lock, python("-c", INTERRUPTED, stdin=subprocess.PIPE) as waiter:
        until(lambda: lock.show().waiters)
        waiter.send_signal(signal.SIGINT)
        until(lambda: not lock.show().waiters)
        waiter.communicate("\n")
    assert waiter.returncode == 0


def test_a_process_that_holds_a_lock_can_exit(coracle_server):
    _, errors = run_python("-c", "import coracle_client as c; c.Coracle().lock('a').acquire()")
    assert errors == ""


def test_a_suspend_ends_a_claim_without_a_request(coracle, monkeypatch):
    held = coracle.lock("a", ttl="10m").acquire()
    held.check()
    awake = keepalive.now
    monkeypatch.setattr(keepalive, "now", lambda: awake() + 600)
    assert held.lost
    monkeypatch.undo()
    with pytest.raises(cc.ClaimLostError, match="no renewal succeeded in time"):
        held.release()


def test_a_suspend_wakes_the_keepalive_thread(coracle, monkeypatch):
    session = coracle.session("1h")
    until(lambda: coracle._core.engine.background._running)
    awake = keepalive.now
    for module in (keepalive, background):
        monkeypatch.setattr(module, "now", lambda: awake() + 3600)
    until(lambda: session._keepalive.ended.is_set)


def test_the_keepalive_thread_ends_when_idle_and_starts_again(coracle, monkeypatch):
    monkeypatch.setattr(background, "IDLE_TIMEOUT", 0)
    for _ in range(3):
        with coracle.lock("a", wait=0):
            pass
        until(lambda: all(it.name != "coracle-keepalive" for it in threading.enumerate()))


def test_close_aborts_blocked_threads_and_rejects_later_calls(coracle):
    coracle.latch("never").create(count=1)
    calls = [
        lambda: coracle.latch("never").wait_open(),
        lambda: coracle.queue("q").receive(wait=None),
        lambda: coracle.queue("q").work(print),
        lambda: list(coracle.kv.watch("a")),
    ]
    with ThreadPoolExecutor(len(calls)) as pool:
        blocked = [pool.submit(call) for call in calls]
        until(lambda: sum(it.waiting for it in coracle.api.queues_list().items) == 2)
        coracle.close()
        assert all(isinstance(it.exception(DEADLINE), cc.ClosedError) for it in blocked)
    for call in [*calls, coracle.session, coracle.lock("a").acquire, lambda: coracle.kv.mirror("")]:
        with pytest.raises(cc.ClosedError):
            call()


def test_the_fixture_node_dies_with_its_parent():
    with python("-c", FIXTURE_PARENT, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as parent:
        url = parent.stdout.readline().strip()
        with cc.Coracle(url) as client:
            client.kv.put("a", "1")
        parent.kill()

    def is_gone():
        with cc.Coracle(url, timeout=0.1) as client:
            try:
                client.kv.get("a")
            except cc.CoracleError as error:
                return "refused" in str(error)

    until(is_gone)


def test_a_fixture_that_cannot_start_shows_the_output(tmp_path):
    binary = tmp_path / "coracle"
    binary.write_text("#!/bin/sh\necho unknown flag >&2\n")
    os.chmod(binary, 0o700)
    with pytest.raises(cc.UnreachableError, match="unknown flag"):
        Server(binary)


STALE_COPIES = """
import os
import coracle_client as cc
from coracle_client.testing import Server

with Server() as server, cc.Coracle(server.url) as c:
    c.kv.put("k/a", "old")
    mirror, resolver = c.kv.mirror("k/"), c.service("web").resolver()

    def check_in_child(change, expected):
        reader, writer = os.pipe()
        if os.fork() == 0:
            os.read(reader, 1)
            os._exit((mirror["k/a"].text(), len(resolver.instances)) != expected)
        change()
        os.write(writer, b"1")
        assert os.wait()[1] == 0

    def change():
        c.kv.put("k/a", "new")
        c.api.services_instances_put("web", "a", {"address": "a", "port": 1}, permanent=True)

    check_in_child(change, ("new", 1))
    while mirror["k/a"].text() != "new" or not resolver.instances:
        pass
    check_in_child(server.close, ("new", 1))
"""


def test_inherited_copies_catch_up_unless_the_cluster_is_unreachable():
    _, errors = run_python("-c", STALE_COPIES)
    assert errors.count("inherited from the parent process") == 2


HOLDS_THE_GIL = """
import ctypes
import coracle_client as cc

with cc.Coracle() as c:
    held = c.lock("a", ttl=3).acquire()
    ctypes.PyDLL(None).sleep(4)
    try:
        held.check()
    except cc.ClaimLostError as error:
        print(error)
"""


def test_a_loss_names_a_keepalive_thread_that_could_not_run(coracle_server):
    output, errors = run_python("-c", HOLDS_THE_GIL)
    assert "other threads held the GIL" in output
    assert "locks/a is not held" in errors


def test_a_call_timeout_applies_only_inside_its_block(scripted):
    server = scripted(lambda request, connection: connection.recv(1))
    with cc.Coracle(server.url, timeout="1h") as client:
        for call in (lambda: client.kv.get("a"), client.queue("q").receive, client.session):
            with cc.call_timeout(0.1), pytest.raises(cc.UnreachableError):
                call()
        assert client._core.engine.caller.timeout == 3600


def test_a_default_pick_follows_unequal_weights(coracle, caplog):
    for weight in (1, 99):
        instance = {"address": "127.0.0.1", "port": weight, "weight": weight}
        coracle.api.services_instances_put("web", str(weight), instance, permanent=True)
    with coracle.service("web").resolver() as resolver:
        assert [resolver.pick().id for _ in range(1000)].count("1") < 50
        assert [resolver.pick("round_robin").id for _ in range(1000)].count("1") == 500
    assert not caplog.text
