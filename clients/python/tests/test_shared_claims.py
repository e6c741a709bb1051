"""Blocks that share one lock or semaphore object each release their own claim."""

import asyncio
import contextlib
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
