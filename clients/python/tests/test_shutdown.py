"""Interrupts, closing and interpreter exit, at inconvenient moments."""

import asyncio
import contextlib
import gc
import os
import signal
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import DEADLINE, SOURCE, python, until

import coracle_client as cc
from coracle_client import keepalive
from coracle_client.queue import worker
from coracle_client.runtime import engine

SUSPENDED_GENERATOR = """
import coracle_client as cc

def rows():
    with cc.Coracle() as c, c.session("10m"), c.lock("a"), c.group("g").join("m"):
        with c.service("web").register(address="10.0.0.7"), c.kv.mirror("k/"):
            c.queue("q").send("a")
            with c.queue("q").receive()[0]:
                yield

suspended = rows()
next(suspended)
"""

FINALIZER = """
import coracle_client as cc

class Owner:
    def __init__(self):
        self.client = cc.Coracle()
        self.session = self.client.session("10m")
        self.held = self.client.lock("a").acquire()

    def __del__(self):
        self.held.release()
        self.session.close()
        self.client.close()

owner = Owner()
"""


@pytest.mark.parametrize("program", [SUSPENDED_GENERATOR, FINALIZER], ids=["generator", "del"])
def test_cleanup_during_interpreter_exit_does_not_hang(coracle_server, program, capfd):
    with python("-c", program) as process:
        try:
            assert process.wait(DEADLINE) == 0
        finally:
            process.kill()
    assert capfd.readouterr().err == ""


def interrupt_once(seen):
    """Returns a profiler that raises at the first new point where CPython checks for signals."""

    def profile(frame, event, _):
        code = frame.f_code
        # No Python code can guard its own first instruction, and an interrupt there skips it.
        is_exit = event == "call" and code.co_qualname == "Claimable.__exit__"
        is_ours = code.co_filename.startswith(str(SOURCE))
        if event in ("call", "c_return") and is_ours and not is_exit:
            caller = frame.f_back
            point = (code, frame.f_lasti, caller.f_code, caller.f_lasti)
            if point not in seen:
                seen.add(point)
                raise KeyboardInterrupt

    return profile


# An interrupt can also drop a coroutine that has not started, or a socket that is not stored yet.
@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")
@pytest.mark.filterwarnings("ignore::RuntimeWarning", "ignore::ResourceWarning")
@pytest.mark.parametrize("shares_session", [True, False])
def test_an_interrupt_at_any_point_of_a_block_leaves_the_lock_free(coracle, shares_session):
    seen = set()
    lifetime = {"session": coracle.session("10m")} if shares_session else {"ttl": "10m"}
    lock = coracle.lock("a", wait=DEADLINE, **lifetime)
    while True:
        before = len(seen)
        try:
            sys.setprofile(interrupt_once(seen))
            with lock:
                pass
        except KeyboardInterrupt:
            pass
        finally:
            sys.setprofile(None)
        until(lambda: not coracle.api.locks_list().items)
        if len(seen) == before:
            break
    gc.collect()
    assert len(seen) > 100
    assert not lock._entered


def test_an_interrupt_while_the_keepalive_thread_starts_leaves_no_thread(coracle, monkeypatch):
    start = threading.Thread.start

    def interrupted(thread):
        start(thread)
        raise KeyboardInterrupt

    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):  # noqa: PT012
        patch.setattr(threading.Thread, "start", interrupted)
        coracle.session()
    until(lambda: all(it.name != "coracle-keepalive" for it in threading.enumerate()))


def test_close_keeps_a_lock_until_its_cancelled_block_has_ended(coracle, monkeypatch):
    monkeypatch.setattr(keepalive, "BLOCK_GRACE", DEADLINE, raising=False)
    monkeypatch.setattr(engine, "CLOSE_TIMEOUT", DEADLINE)
    holders = []

    async def hold(client, entered):
        async with client.lock("a", ttl="10m"):
            try:
                entered.set()
                await asyncio.Event().wait()
            finally:
                await asyncio.sleep(0.3)
                holders.extend(coracle.api.locks_list().items)

    async def main():
        entered = asyncio.Event()
        async with cc.AsyncCoracle() as client:
            task = asyncio.create_task(hold(client, entered))
            await entered.wait()
        with pytest.raises(cc.ClaimLostError):
            await task

    asyncio.run(main())
    assert len(holders) == 1
    assert not coracle.api.locks_list().items


def holders(coracle):
    return coracle.api.locks_list().items


def test_close_leaves_the_lock_of_a_running_thread_to_expire(coracle, monkeypatch, caplog):
    monkeypatch.setattr(keepalive, "BLOCK_GRACE", 0.1)
    client, entered, finish = cc.Coracle(), threading.Event(), threading.Event()
    client.lock("idle", ttl="10m").acquire()

    def hold():
        with client.lock("a", ttl="10m") as held:
            entered.set()
            finish.wait(DEADLINE)
            assert held.lost

    with ThreadPoolExecutor(1) as pool:
        block = pool.submit(hold)
        try:
            assert entered.wait(DEADLINE)
            with pytest.raises(cc.ClosedError, match="still running"):
                client.close()
            assert [it.name for it in holders(coracle)] == ["a"]
            assert "left to expire" in caplog.text
            client.close()
        finally:
            finish.set()
        with pytest.raises(cc.ClaimLostError):
            block.result()


def test_close_leaves_the_lock_of_a_running_task_to_expire(coracle, monkeypatch):
    monkeypatch.setattr(keepalive, "BLOCK_GRACE", 0.1)

    async def main():
        client, entered, finish = cc.AsyncCoracle(), asyncio.Event(), asyncio.Event()

        async def hold():
            async with client.lock("a", ttl="10m"):
                try:
                    entered.set()
                    await asyncio.Event().wait()
                finally:
                    await finish.wait()

        task = asyncio.create_task(hold())
        await entered.wait()
        with pytest.raises(cc.ClosedError, match="still running"):
            await client.close()
        assert holders(coracle)
        finish.set()
        with pytest.raises(cc.ClaimLostError):
            await task

    asyncio.run(main())


def test_close_renews_a_lock_while_it_waits_for_the_block(coracle, monkeypatch):
    monkeypatch.setattr(keepalive, "BLOCK_GRACE", DEADLINE)
    monkeypatch.setattr(engine, "CLOSE_TIMEOUT", DEADLINE)
    client = cc.Coracle()

    def hold(pool):
        with client.lock("a", ttl="4s") as held:
            pool.submit(client.close)
            assert held.lost.wait(DEADLINE)
            with pytest.raises(cc.NotAcquiredError):
                coracle.lock("a", wait="5s").acquire()

    with ThreadPoolExecutor(1) as pool, pytest.raises(cc.ClaimLostError):
        hold(pool)
    assert not holders(coracle)


def test_close_inside_a_block_returns_and_keeps_the_lock(coracle, monkeypatch):
    monkeypatch.setattr(keepalive, "BLOCK_GRACE", 0.1)
    client = cc.Coracle()
    with pytest.raises(cc.ClosedError, match="still running"), client.lock("a", ttl="10m"):
        client.close()
    assert holders(coracle)


def test_close_inside_an_async_block_cancels_it_and_releases(coracle):
    async def main():
        async with cc.AsyncCoracle() as client, client.lock("a", ttl="10m"):
            await client.close()

    with pytest.raises(cc.ClaimLostError):
        asyncio.run(main())
    assert not holders(coracle)


def test_a_running_block_does_not_hide_the_error_that_closes_the_client(coracle, monkeypatch):
    monkeypatch.setattr(keepalive, "BLOCK_GRACE", 0.1)
    client = cc.Coracle()
    client.lock("a", ttl="10m").acquire().__enter__()
    with pytest.raises(KeyError), client:
        raise KeyError
    assert holders(coracle)


def test_a_block_does_not_start_after_close_has_released_its_lock(coracle):
    held = coracle.lock("a").acquire()
    coracle.close()
    with pytest.raises(cc.ClaimLostError):
        held.__enter__()


def test_a_failing_traceparent_function_fails_no_call_or_release(coracle):
    with cc.Coracle(traceparent=lambda: {}["no request"]) as client:
        client.lock("a", ttl="10m").acquire()
    assert not holders(coracle)


def test_a_worker_stops_during_an_outage(coracle_server, coracle, monkeypatch):
    monkeypatch.setattr(worker, "CLOSE_TIMEOUT", 0.1)
    queue, stop = coracle.queue("q"), threading.Event()
    queue.send("a")

    def handle(job):
        coracle_server.close()
        stop.set()

    with ThreadPoolExecutor(1) as pool:
        try:
            pool.submit(queue.work, handle, visibility="1h", stop=stop, grace=0).result(DEADLINE)
        finally:
            coracle.close()


def test_a_cancelled_block_does_not_wait_for_a_silent_cluster(coracle_server):
    async def main():
        async with cc.AsyncCoracle(timeout="10m") as client:

            async def hold():
                async with client.session("10m"), client.group("g").join("m", ttl="10m"):
                    os.kill(coracle_server.pid, signal.SIGSTOP)
                    task.cancel()
                    await asyncio.Event().wait()

            task = asyncio.create_task(hold())
            await asyncio.wait([task], timeout=DEADLINE)
            os.kill(coracle_server.pid, signal.SIGCONT)
            assert task.cancelled()

    asyncio.run(main())


def test_close_keeps_the_session_of_a_running_handler(coracle, monkeypatch):
    monkeypatch.setattr(keepalive, "BLOCK_GRACE", 0.1)
    coracle.queue("q").configure(single_active=True)
    coracle.queue("q").send("a")
    client, entered, finish = cc.Coracle(), threading.Event(), threading.Event()

    def handle(job):
        entered.set()
        finish.wait(DEADLINE)

    with ThreadPoolExecutor(1) as pool:
        pool.submit(client.queue("q").work, handle, session=client.session("10m"))
        try:
            assert entered.wait(DEADLINE)
            with pytest.raises(cc.ClosedError, match="still running"):
                client.close()
            assert coracle.api.queues_get("q").in_flight == 1
        finally:
            finish.set()


def test_a_handler_that_returns_because_the_client_is_closed_is_not_acknowledged(coracle):
    coracle.queue("q").send("a")
    client, entered = cc.Coracle(), threading.Event()

    def handle(job):
        entered.set()
        with contextlib.suppress(cc.ClosedError):
            while True:
                client.kv.get("k")

    with ThreadPoolExecutor(1) as pool:
        pool.submit(client.queue("q").work, handle)
        assert entered.wait(DEADLINE)
        client.close()
    assert coracle.api.queues_get("q").length == 1


def test_a_block_does_not_start_after_its_session_was_closed(coracle):
    session = coracle.session("10m")
    held = coracle.lock("a", session=session).acquire()
    session.close()
    with pytest.raises(cc.ClaimLostError), held:
        pytest.fail("the block has no lock")
