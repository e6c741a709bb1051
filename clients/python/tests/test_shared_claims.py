"""Blocks that share one lock or semaphore object each release their own claim."""

import asyncio
import contextlib
import functools
from concurrent.futures import ThreadPoolExecutor

import pytest

import coracle_client as cc


def with_statement(claimable):
    with claimable as held:
        yield held


def with_exit_stack(claimable):
    with contextlib.ExitStack() as stack:
        yield stack.enter_context(claimable)


@pytest.mark.parametrize("dependency", [with_statement, with_exit_stack])
def test_a_generator_that_ends_on_another_thread_releases_its_own_permit(coracle, dependency):
    gpus = coracle.semaphore("gpus", limit=3)
    first, second, third = (dependency(gpus) for _ in range(3))
    with ThreadPoolExecutor(1) as one, ThreadPoolExecutor(1) as other:
        entries = [(one, first), (other, second), (other, third)]
        held = [thread.submit(next, block).result() for thread, block in entries]
        other.submit(next, first, None).result()
        assert [bool(it.lost) for it in held] == [True, False, False]
        next(second, None)
        assert [bool(it.lost) for it in held] == [True, True, False]
        one.submit(next, third, None).result()
    assert held[2].lost


def test_interleaved_async_generators_release_their_own_permits(coracle):
    async def permit(semaphore):
        async with semaphore as held:
            yield held

    async def main():
        async with cc.AsyncCoracle() as client:
            gpus = client.semaphore("gpus", limit=2)
            first, second = permit(gpus), permit(gpus)
            held = [await anext(first), await anext(second)]
            await anext(first, None)
            assert [bool(it.lost) for it in held] == [True, False]
            await anext(second, None)

    asyncio.run(main())


def test_an_ambiguous_exit_by_hand_is_rejected_and_releases_nothing(coracle):
    gpus = coracle.semaphore("gpus", limit=2)

    def enter():
        return gpus.__enter__()

    with ThreadPoolExecutor(1) as one, ThreadPoolExecutor(1) as other:
        held = [thread.submit(enter).result() for thread in (one, other)]
    with pytest.raises(cc.InvalidError, match="cannot tell which"):
        gpus.__exit__(None, None, None)
    assert not any(it.lost for it in held)
    for it in held:
        it.release()


class Wrapper:
    def __init__(self, claimable):
        self.claimable = claimable

    def __enter__(self):
        return self.claimable.__enter__()

    def __exit__(self, *exc_info):
        return self.claimable.__exit__(*exc_info)


def test_a_wrapper_releases_its_own_permit_and_only_once(coracle):
    gpus = coracle.semaphore("gpus", limit=2)
    a, b = Wrapper(gpus), Wrapper(gpus)
    with ThreadPoolExecutor(1) as one, ThreadPoolExecutor(1) as other:
        held = [one.submit(a.__enter__).result(), other.submit(b.__enter__).result()]
        other.submit(a.__exit__, None, None, None).result()
    with pytest.raises(cc.InvalidError, match="cannot tell which"):
        a.__exit__(None, None, None)
    assert [bool(it.lost) for it in held] == [True, False]
    b.__exit__(None, None, None)
    assert held[1].lost


@pytest.mark.parametrize("dependency", [with_statement, with_exit_stack])
def test_blocks_that_share_a_wrapper_release_their_own_permits(coracle, dependency):
    shared = Wrapper(coracle.semaphore("gpus", limit=2))
    first, second = dependency(shared), dependency(shared)
    held = [next(first), next(second)]
    next(first, None)
    assert [bool(it.lost) for it in held] == [True, False]
    next(second, None)


def test_a_stack_from_pop_all_releases_its_own_permit(coracle):
    gpus = coracle.semaphore("gpus", limit=2)

    def enter():
        with contextlib.ExitStack() as stack:
            return stack.enter_context(gpus), stack.pop_all()

    (a, first), (b, second) = enter(), enter()
    first.close()
    assert [bool(a.lost), bool(b.lost)] == [True, False]
    second.close()


def test_the_decorator_rejects_a_body_that_would_run_after_the_release(coracle):
    def generator():
        yield

    async def coroutine():
        pass

    lock = coracle.lock("a")
    for wrapped in contextlib.contextmanager(generator), functools.wraps(coroutine)(lambda: None):
        with pytest.raises(cc.InvalidError, match="plain function"):
            lock(wrapped)
    for lazy in generator, coroutine:
        with pytest.raises(cc.InvalidError, match="after the release"):
            lock(lambda function: function())(lazy)
    assert not coracle.api.locks_list().items
