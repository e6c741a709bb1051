"""Rate limits, schedules and the flow control of queues."""

import asyncio
import threading
from datetime import UTC, datetime, timedelta, timezone

import pytest
from conftest import DEADLINE

import coracle_client as cc


def test_a_denied_take_is_a_result(coracle):
    limit = coracle.rate("mail", "1/1h", burst=3)
    assert limit.take(2).remaining == 1
    denied = limit.take(2, wait="1m")
    assert not denied.allowed
    assert denied.retry_after > timedelta(minutes=1)
    assert (limit.show().burst, limit.show().remaining) == (3, 1)
    limit.reset()
    assert limit.take(3).allowed
    with pytest.raises(cc.InvalidError):
        limit.take(wait=None)


def test_a_denied_take_is_false(coracle: cc.Coracle) -> None:
    limit = coracle.rate("mail", "1/1h", burst=1)
    assert limit.take()
    assert not limit.take()


def test_a_take_waits_longer_than_the_timeout(coracle):
    limit = coracle.rate("mail", "1/1s")
    limit.take()
    with cc.call_timeout("300ms"):
        assert limit.take(wait=DEADLINE).allowed


def test_a_take_reserves_with_its_whole_wait(coracle_server):
    async def main():
        async with asyncio.timeout(DEADLINE), cc.AsyncCoracle() as client:
            limit = client.rate("mail", "1/5m")
            await limit.take()
            full_at = (await limit.show()).full_at
            waiting = asyncio.create_task(limit.take(wait="6m"))
            while (await limit.show()).full_at < full_at + timedelta(minutes=4):
                assert not waiting.done()
            assert not (await limit.take()).allowed
            waiting.cancel()
            await asyncio.wait([waiting])

    asyncio.run(main())


def test_a_due_time_reaches_a_worker(coracle):
    schedule, stop, seen = coracle.schedule("report"), threading.Event(), []
    schedule.configure(every=timedelta(seconds=1), queue="reports", message={"value": b"\xff"})

    def handle(job):
        schedule.pause()
        seen.append((job.headers["schedule-run"], job.value.data))
        stop.set()

    schedule.queue().work(handle, stop=stop)
    shown = schedule.show()
    assert shown.paused
    assert shown.config.message.value.data == b"\xff"
    assert seen == [(run.id, b"\xff") for run in shown.runs if run.state == "succeeded"]
    assert not schedule.resume().paused
    schedule.delete()
    with pytest.raises(cc.ProblemError) as error:
        schedule.queue()
    assert error.value.code == cc.codes.SCHEDULE_NOT_FOUND


def test_a_triggered_run_reaches_the_default_queue(coracle_server):
    async def main():
        async with asyncio.timeout(DEADLINE), cc.AsyncCoracle() as client:
            schedule, at = client.schedule("launch"), datetime(2100, 1, 1, tzinfo=UTC)
            with pytest.raises(cc.InvalidError, match="has no time zone"):
                await schedule.configure(at=at.replace(tzinfo=None))
            for time in (at, at.astimezone(timezone(timedelta(hours=2))), at.isoformat()):
                assert (await schedule.configure(at=time)).next == [at]
            run = (await schedule.trigger()).run
            queue = await schedule.queue()
            [job] = await queue.receive()
            async with job:
                assert (queue.name, job.headers["schedule-run"]) == ("launch.runs", run.id)
                assert job.text() == ""
            await schedule.configure(at=at.isoformat(), topic="launches")
            with pytest.raises(cc.InvalidError, match="topic"):
                await schedule.queue()

    asyncio.run(main())


def test_flow_settings_survive_other_changes(coracle):
    queue = coracle.queue("jobs")
    flow = {"order": "fair", "group_concurrency": 0, "max_in_flight": 1}
    flow |= {"rate": "100/1h", "burst": 4, "dedup": "while_waiting"}
    queue.configure(**flow)
    queue.pause()
    queue.resume()
    configured = queue.configure(visibility="1m")
    assert {name: getattr(configured, name) for name in flow} == flow

    queue.send_many(["first", "second"])
    [job] = queue.receive()
    with job:
        assert [it.waiting_for for it in queue.messages()] == [None, "max_in_flight"]
        assert queue.show().waiting_for == "max_in_flight"
    lifted = queue.configure(max_in_flight=0, rate="unlimited")
    assert (lifted.order, lifted.max_in_flight, lifted.rate) == ("fair", None, None)


def test_a_copied_configuration_keeps_its_limits(coracle):
    queue = coracle.queue("original")
    queue.configure(max_deliveries=9, max_in_flight=2, group_concurrency=0)
    assert queue.show().config.max_in_flight == 2
    config = queue.set_flow(rate="100/1m").config
    assert (config.max_deliveries, config.rate, config.group_concurrency) == (9, "100/1m", 0)
    copy = coracle.queue("copy").configure(**config.raw)
    assert (copy.config, copy.rate) == (config, "100/1m")


def test_a_copied_barrier_queue_keeps_its_finalizer(coracle):
    barrier = {"size": 2, "finalizer": {"value": cc.Value(b"{}\n", "application/json")}}
    config = coracle.queue("original").configure(kind="barrier", barrier=barrier).config
    assert coracle.queue("copy").configure(**config.raw).config == config


def test_the_configuration_of_a_service_has_its_strategy(coracle):
    assert coracle.api.services_put("web", {"strategy": "random"}).config.strategy == "random"
