"""The conformance driver of `AsyncCoracle`. Each command runs in its own task."""

import asyncio
import itertools
import json
import os
import sys
import time
import traceback
from collections import Counter, defaultdict
from typing import Any

import driver
from driver import Command, Fields, duration, write

import coracle_client as cc


class AsyncDriver:
    def __init__(self) -> None:
        self.client: cc.AsyncCoracle
        self.handles: dict[Any, Any] = {}
        self.finished: defaultdict[tuple[int, int | None], asyncio.Queue[Command]]
        self.finished = defaultdict(asyncio.Queue)
        self.running: dict[int, asyncio.Task[Fields | None]] = {}

    def start(self, command: Command) -> None:
        def reply(task: asyncio.Task[Fields | None]) -> None:
            del self.running[command["id"]]
            try:
                write(id=command["id"], ok=task.result() or {})
            except BaseException as error:
                write(id=command["id"], error=driver.describe_error(error))

        task = asyncio.create_task(getattr(self, f"do_{command['op']}")(command))
        self.running[command["id"]] = task
        task.add_done_callback(reply)

    async def do_connect(self, command: Command) -> None:
        combines = command.get("combine_sends")
        self.client = cc.AsyncCoracle(traceparent=driver.trace.get, combine_sends=combines)

    async def do_describe(self, command: Command) -> Fields:
        return {"text": f"{self.client!r} {vars(self.client)!r}"}

    async def do_close(self, command: Command) -> None:
        await self.client.close()

    async def do_cancel(self, command: Command) -> None:
        if task := self.running.get(command["target"]):
            task.cancel()

    async def do_put(self, command: Command) -> Fields:
        driver.trace.set(command.get("traceparent"))
        fence = self.handles[command["fence"]] if "fence" in command else None
        key, value = command["key"], driver.value_of(command)
        put = await self.client.kv.put(key, value, if_match=command.get("if_match"), fence=fence)
        return {"revision": put.revision}

    async def do_get(self, command: Command) -> Fields:
        async with asyncio.timeout(duration(command, "deadline_ms")):
            return driver.show_entry(await self.client.kv.get(command["key"]))

    async def do_list(self, command: Command) -> Fields:
        entries = await self.client.kv.list(command["prefix"])
        return {"items": [driver.show_entry(it) for it in entries]}

    async def do_add(self, command: Command) -> Fields:
        return {"value": (await self.client.counter(command["name"]).add()).value}

    async def do_session(self, command: Command) -> Fields:
        session = self.handles[command["id"]] = await self.client.session(command["ttl_ms"] / 1000)
        return {"session": session.id}

    async def do_state(self, command: Command) -> Fields:
        return {"state": self.handles[command["target"]].state}

    async def do_hold(self, command: Command) -> None:
        name, options = command["name"], driver.claim_options(command, self.handles)
        claim: Any
        if command["kind"] == "lock":
            claim = self.client.lock(name, **options)
        elif command["kind"] == "semaphore":
            claim = self.client.semaphore(name, limit=1, **options)
        else:
            claim = self.client.election(name).campaign("python", **options)
        async with claim as held:
            self.handles[command["id"]] = held
            write(id=command["id"], event="acquired", token=held.token, session=held.session_id)
            await self.finished[command["id"], None].get()

    async def do_check(self, command: Command) -> None:
        self.handles[command["target"]].check()

    async def do_finish(self, command: Command) -> None:
        self.finished[command["target"], command.get("job")].put_nowait(command)

    async def do_send(self, command: Command) -> None:
        queue = self.client.queue(command["queue"])
        driver.trace.set(command.get("traceparent"))
        value = driver.value_of(command)
        await queue.send(value, **driver.send_options(command))

    async def do_broadcast(self, command: Command) -> Fields:
        return driver.show_broadcast(await self.client.queue(command["queue"]).receive_broadcast())

    async def do_work(self, command: Command) -> None:
        id, numbers = command["id"], itertools.count(1)

        async def handle(job: cc.AsyncJob) -> None:
            if "key" in command:
                try:
                    await self.do_put(command)
                except cc.CoracleError as cause:
                    raise RuntimeError("no result") from cause
            number = next(numbers)
            shown = driver.show_value(job.value) | driver.show_items(job.items)
            write(id=id, event="job", job=number, headers=job.headers, **shown)
            try:
                finish = await self.finished[id, number].get()
            except asyncio.CancelledError:
                write(id=id, event="job_cancelled", job=number)
                raise
            if error := finish.get("error"):
                raise RuntimeError(error)

        consumer = (
            self.client.queue(command["queue"])
            if "queue" in command
            else self.client.topic(command["topic"]).subscription(command["subscription"])
        )
        visibility = duration(command, "visibility_ms")
        await consumer.work(
            handle,
            concurrency=command["concurrency"],
            visibility=visibility,
            time_limit=duration(command, "time_limit_ms"),
        )

    async def do_register(self, command: Command) -> None:
        service = self.client.service(command["service"])
        self.handles[command["id"]] = await service.register(
            **driver.registration_options(command, driver.probe_async)
        )

    async def do_update(self, command: Command) -> None:
        self.handles[command["target"]].update(
            status=command["status"], note=command.get("note"), weight=command["weight"]
        )

    async def do_health(self, command: Command) -> None:
        driver.health[command["target"]] = command

    async def do_deregister(self, command: Command) -> None:
        await self.handles[command["target"]].close()

    async def do_pick(self, command: Command) -> Fields:
        return driver.pick(await self.resolver(command))

    async def do_picks(self, command: Command) -> Fields:
        return driver.picks(await self.resolver(command), command["count"])

    async def do_first_picks(self, command: Command) -> Fields:
        counts = Counter[str]()
        for _ in range(command["count"]):
            async with self.client.service(command["service"]).resolver() as resolver:
                counts[resolver.pick().id] += 1
        return {"counts": counts}

    async def resolver(self, command: Command) -> Any:
        key = ("resolver", command["service"])
        if key not in self.handles:
            self.handles[key] = await self.client.service(command["service"]).resolver()
        return self.handles[key]

    async def do_mirror(self, command: Command) -> Fields:
        key = ("mirror", command["prefix"])
        if key not in self.handles:
            self.handles[key] = await self.client.kv.mirror(command["prefix"])
        return {"keys": list(self.handles[key]), "connected": self.handles[key].is_connected}

    async def do_watch(self, command: Command) -> None:
        prefix, heartbeat = command["prefix"], duration(command, "heartbeat_ms")
        watch = self.client.kv.watch(prefix=prefix, after=command.get("after"), heartbeat=heartbeat)
        async for update in watch:
            write(id=command["id"], **driver.show_update(update))

    async def do_subscribe(self, command: Command) -> None:
        topic, heartbeat = self.client.topic(command["topic"]), duration(command, "heartbeat_ms")
        async for update in topic.subscribe(start="first", heartbeat=heartbeat):
            write(id=command["id"], **driver.show_update(update))

    async def do_block(self, command: Command) -> None:
        time.sleep(command["ms"] / 1000)  # noqa: ASYNC251

    async def do_fork(self, command: Command) -> Fields:
        async def child() -> None:
            lock = self.client.lock(command["name"], ttl=duration(command, "ttl_ms"))
            async with self.client, lock:
                await asyncio.sleep(command["ms"] / 1000)

        # A thread without a running loop forks, so that the child can start its own.
        def fork() -> int:
            if pid := os.fork():
                return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
            try:
                asyncio.run(child())
            except BaseException:
                traceback.print_exc()
                os._exit(1)
            os._exit(0)

        return {"exit_code": await asyncio.to_thread(fork)}


async def main() -> None:
    asynchronous = AsyncDriver()
    capabilities = [
        "cancel_acquire",
        "mirror",
        "fork",
        "health_check",
        "fan_in",
        "keepalive_thread",
    ]
    write(hello="python-asyncio", capabilities=capabilities)
    while line := await asyncio.to_thread(sys.stdin.buffer.readline):
        asynchronous.start(json.loads(line))
    if asynchronous.running:
        os._exit(0)


if __name__ == "__main__":
    asyncio.run(main())
