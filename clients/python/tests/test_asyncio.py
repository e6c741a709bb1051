"""Cancellation, and the blocks of the asyncio client."""

import asyncio
import itertools

import pytest
from conftest import DEADLINE, until

import coracle_client as cc


def run(test):
    """Runs a test with a client, and checks that closing the client leaves no task."""

    async def main():
        async with asyncio.timeout(5 * DEADLINE), cc.AsyncCoracle() as client:
            await test(client)
        assert asyncio.all_tasks() == {asyncio.current_task()}

    asyncio.run(main())


async def cancel_at_each_step(start, check):
    """Cancels the task after 0, 1, 2… pauses, until it has finished by itself three times."""
    finished = 0
    for steps in itertools.count():
        task = asyncio.create_task(start())
        for step in range(steps):
            await asyncio.sleep(0.001 * (step // 8) * (step % 4 == 3))
        task.cancel()
        await asyncio.wait([task])
        if not task.cancelled():
            task.result()
            finished += 1
        await asyncio.to_thread(until, check)
        if finished == 3:
            return


@pytest.mark.parametrize("is_shared", [False, True])
def test_cancelling_a_lock_at_any_point_leaves_it_free(coracle, is_shared):
    async def test(client):
        options = {"session": await client.session("10m")} if is_shared else {"ttl": "10m"}

        async def hold():
            async with client.lock("a", **options):
                await asyncio.sleep(0)

        await cancel_at_each_step(hold, lambda: not coracle.api.locks_list().items)

    run(test)


def test_cancelling_a_registration_at_any_point_leaves_no_instance(coracle):
    async def test(client):
        async def register():
            async with client.service("web").register(address="10.0.0.7", ttl="10m", linger=0):
                await asyncio.sleep(0)

        await cancel_at_each_step(register, lambda: not coracle.service("web").instances())

    run(test)


def test_cancelling_a_receive_at_any_point_loses_no_message(coracle):
    queue = coracle.queue("q")
    queue.configure(visibility="10m", max_deliveries=1)
    queue.send("a")

    async def test(client):
        async def receive():
            for job in await client.queue("q").receive(wait="1m"):
                await job.nack(count=False)

        await cancel_at_each_step(receive, lambda: queue.show().ready == 1)

    run(test)


def test_a_loss_cancels_only_its_block(coracle):
    async def test(client):
        with pytest.raises(cc.ClaimLostError, match="locks/inner"):  # noqa: PT012
            async with client.lock("outer") as outer:
                try:
                    async with client.lock("inner"):
                        coracle.lock("inner").force_release()
                        await asyncio.Event().wait()
                finally:
                    assert asyncio.current_task().cancelling() == 0
                    await client.kv.put("a", "1", fence=outer)
        assert coracle.kv.get("a")

    run(test)


def test_an_outside_cancellation_is_not_swallowed_by_a_loss(coracle):
    async def test(client):
        async def hold():
            async with client.lock("a"):
                coracle.lock("a").force_release()
                try:
                    await asyncio.Event().wait()
                finally:
                    task.cancel()
                    await asyncio.sleep(0)

        task = asyncio.create_task(hold())
        await asyncio.wait([task])
        assert task.cancelled()

    run(test)


def test_tasks_can_share_a_lock_object(coracle_server):
    async def test(client):
        lock, inside = client.lock("a"), []

        async def hold():
            async with lock as held:
                inside.append(held.token)
                await asyncio.sleep(0.01)
                assert inside[-1] == held.token

        await asyncio.gather(*(hold() for _ in range(5)))
        assert inside == sorted(set(inside))

    run(test)


def test_a_watch_continues_after_a_cancelled_read(coracle):
    async def test(client):
        async with client.kv.watch("a") as watch:
            assert (await anext(watch)).items == []
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(anext(watch), 0.05)
            revision = coracle.kv.put("a", "1").revision
            assert (await anext(watch)).revision == revision

    run(test)


def test_a_handler_that_cancels_itself_has_failed(coracle):
    queue = coracle.queue("q")
    queue.configure(max_deliveries=1)
    queue.send("a")

    async def test(client):
        async def handle(job):
            stop.set()
            raise asyncio.CancelledError

        stop = asyncio.Event()
        await client.queue("q").work(handle, stop=stop, grace=DEADLINE)

    run(test)
    assert "CancelledError" in queue.messages("dead")[0].dead.reason


def test_a_second_event_loop_is_rejected(coracle_server):
    async def test(client):
        await client.kv.get("a")
        with pytest.raises(cc.InvalidError, match="one event loop"):
            await asyncio.to_thread(asyncio.run, client.kv.get("a"))

    run(test)
