"""Waiting for a mirror's next change, with the sync and the asyncio client."""

import asyncio
import json
import queue
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import DEADLINE, run_python, until

import coracle_client as cc

HEAD = b"HTTP/1.1 200 OK\r\nContent-Type: application/x-ndjson\r\n\r\n"
DENIED = {"type": "error", "problem": {"status": 403, "code": "permission_denied"}}
# A waiter that is not woken must fail the test, instead of noticing the change at its timeout.
LONGER = 2 * DEADLINE


def snapshot(revision):
    return {"type": "snapshot", "revision": revision, "items": []}


@pytest.fixture
def stream(scripted):
    """A server whose watch sends a snapshot at revision 5, and then what `send` is given."""
    frames = queue.SimpleQueue()

    def respond(_, connection):
        connection.sendall(HEAD)
        while frame := frames.get():
            connection.sendall(json.dumps(frame).encode() + b"\n")
        frames.put(None)

    server = scripted(respond)
    server.send = frames.put
    server.send(snapshot(5))
    yield server
    server.send(None)


def waiters(mirror):
    (following,) = mirror._copy._following.values()
    return len(following.updated._callbacks)


def start_threads(pool, mirror):
    change = mirror.next_change()
    waits = [pool.submit(change.wait, LONGER) for _ in range(3)]
    until(lambda: waiters(mirror) == 3)
    return waits


async def start_tasks(mirror):
    change = mirror.next_change()
    waits = [asyncio.create_task(change.wait()) for _ in range(3)]
    await asyncio.sleep(0)
    assert waiters(mirror) == 3
    return waits


def test_a_change_before_the_wait_is_not_missed(coracle):
    with coracle.kv.mirror("k/") as mirror:
        change = mirror.next_change()
        coracle.kv.put("k/a", "1")
        until(lambda: "k/a" in mirror)

        assert change.wait(DEADLINE)
        assert change.wait(0)
        assert not mirror.next_change().wait(0)


def test_a_wait_times_out_and_can_be_repeated(coracle):
    coracle.kv.put("k/a", "1")
    with coracle.kv.mirror("k/") as mirror:
        change = mirror.next_change()
        coracle.kv.put("other", "1")
        assert not change.wait("50ms")
        assert waiters(mirror) == 0
        with pytest.raises(cc.InvalidError, match="timeout"):
            change.wait(-1)

        coracle.kv.delete("k/a")
        assert change.wait(DEADLINE)
        assert not mirror


def test_a_change_wakes_every_thread(coracle):
    with ThreadPoolExecutor(3) as pool, coracle.kv.mirror("k/") as mirror:
        waits = start_threads(pool, mirror)
        coracle.kv.put("k/a", "1")
        assert all(wait.result(DEADLINE) for wait in waits)
        assert mirror["k/a"].text() == "1"


@pytest.mark.parametrize("revision", [9, 5, 2], ids=["compacted", "same revision", "restored"])
def test_a_reload_is_a_change(stream, revision):
    with cc.Coracle(stream.url) as client, client.kv.mirror("") as mirror:
        change = mirror.next_change()
        stream.send({"type": "gap", "from": 5, "to": revision})
        stream.send(snapshot(revision))
        assert change.wait(DEADLINE)
        assert mirror.revision == revision


@pytest.mark.parametrize("cause", ["mirror", "client", "watch"])
def test_the_end_of_a_mirror_wakes_every_thread(stream, cause):
    error = cc.ProblemError if cause == "watch" else cc.ClosedError
    with ThreadPoolExecutor(3) as pool, cc.Coracle(stream.url) as client:
        mirror = client.kv.mirror("")
        change = mirror.next_change()
        waits = start_threads(pool, mirror)

        if cause == "watch":
            stream.send(DENIED)
        else:
            (mirror if cause == "mirror" else client).close()

        for wait in waits:
            assert isinstance(wait.exception(DEADLINE), error)
        with pytest.raises(error):
            change.wait(0)
        with pytest.raises(error):
            mirror.next_change()


@pytest.mark.parametrize("cause", ["mirror", "client", "watch"])
def test_the_end_of_a_mirror_wakes_every_task(stream, cause):
    async def main():
        async with asyncio.timeout(DEADLINE), cc.AsyncCoracle(stream.url) as client:
            mirror = await client.kv.mirror("")
            waits = await start_tasks(mirror)

            if cause == "watch":
                stream.send(DENIED)
            else:
                await (mirror if cause == "mirror" else client).close()

            for wait in waits:
                with pytest.raises(cc.ProblemError if cause == "watch" else cc.ClosedError):
                    await wait

    asyncio.run(main())


def test_a_cancelled_task_leaves_the_other_waiters(stream):
    async def main():
        async with asyncio.timeout(DEADLINE), cc.AsyncCoracle(stream.url) as client:
            mirror = await client.kv.mirror("")
            assert not await mirror.next_change().wait("10ms")
            cancelled, *others = await start_tasks(mirror)

            cancelled.cancel()
            with pytest.raises(asyncio.CancelledError):
                await cancelled
            assert waiters(mirror) == 2

            stream.send({"type": "change", "revision": 6, "events": []})
            assert await asyncio.gather(*others) == [True, True]
            assert mirror.revision == 6

    asyncio.run(main())


FORKS = """
import os
import coracle_client as cc

with cc.Coracle() as c, c.kv.mirror("k/") as mirror:
    inherited = mirror.next_change()
    if os.fork() == 0:
        assert inherited.wait(60)
        change = mirror.next_change()
        assert not change.wait(0)
        c.kv.put("k/a", "1")
        assert change.wait(60)
        os._exit("k/a" not in mirror)
    assert os.wait()[1] == 0
"""


def test_a_forked_child_waits_on_an_inherited_mirror(coracle):
    run_python("-c", FORKS)
