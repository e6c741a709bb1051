"""Which enclosing locks an acquire reports, so that the cluster can detect deadlocks."""

import asyncio
import contextlib
from concurrent.futures import ThreadPoolExecutor

import pytest

import coracle_client as cc
from coracle_client.transport.retry import Transport


@pytest.fixture
def within(monkeypatch):
    """The sessions in `Coracle-Within` of the latest lock acquire."""
    sessions, send = [], Transport.send

    def record(self, request, **options):
        if request.target.startswith("/v1/locks?") or "/acquire?" in request.target:
            sessions[:] = request.headers.get("Coracle-Within", "").replace(",", " ").split()
        return send(self, request, **options)

    monkeypatch.setattr(Transport, "send", record)
    return sessions


def use(lock):
    with lock:
        pass


def test_blocks_on_the_call_stack_enclose_an_acquire(coracle, within):
    with coracle.lock("a") as a, coracle.lock("b").acquire() as b:
        use(coracle.locks(["c", "d"]))
        assert within == [a.session_id, b.session_id]
    use(coracle.lock("c"))
    assert within == []
    assert not coracle._core.engine.lock_blocks._by_frame


def test_a_decorator_is_a_block(coracle, within):
    @coracle.lock("a")
    def nested(name):
        use(coracle.lock(name))
        return coracle.lock("a").show().holders[0].session

    assert [nested("b")] == within
    with pytest.raises(cc.InvalidError, match="plain function"):
        coracle.lock("a")(lambda: (yield))


def test_claims_that_may_end_independently_enclose_nothing(coracle, within):
    def dependency():
        with coracle.lock("generator"):
            yield

    coracle.lock("acquired").acquire()
    with contextlib.closing(dependency()) as suspended, coracle.session() as session:
        next(suspended)
        with coracle.lock("shared", session=session), coracle.semaphore("permit", limit=1):
            use(coracle.lock("b"))
    assert within == []


def test_a_claim_on_another_thread_does_not_pass_on_where_it_was_acquired(coracle, within):
    def take_over(held):
        with held:
            use(coracle.lock("c"))

    with coracle.lock("a"), ThreadPoolExecutor(1) as pool:
        b = coracle.lock("b").acquire()
        pool.submit(take_over, b).result()
    assert within == [b.session_id]


def test_within_includes_the_enclosing_locks_that_are_still_held(coracle, within):
    a = coracle.lock("a").acquire()
    b = coracle.lock("b", within=a).acquire()
    use(coracle.lock("c", within=b))
    assert within == [a.session_id, b.session_id]
    a.release()
    use(coracle.lock("c", within=b))
    assert within == [b.session_id]
    with pytest.raises(cc.InvalidError, match="held lock"):
        coracle.lock("c", within=coracle.lock("b"))


def test_only_the_32_innermost_locks_are_sent(coracle, within):
    held = [None]
    for index in range(35):
        held.append(coracle.lock(f"a{index}", within=held[-1]).acquire())
    assert within == [it.session_id for it in held[-33:-1]]


def test_a_task_that_a_block_starts_is_independent(coracle_server, within):
    async def main():
        loop = asyncio.get_running_loop()
        # An eager task starts on the call stack of its creator.
        loop.set_task_factory(getattr(asyncio, "eager_task_factory", None))
        async with cc.AsyncCoracle() as client, client.lock("a") as a:

            @client.lock("b")
            async def inner():
                return within.copy()

            assert await inner() == [a.session_id]
            assert await asyncio.create_task(inner()) == []

    asyncio.run(main())
