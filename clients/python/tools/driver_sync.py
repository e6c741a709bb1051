"""The conformance driver of `Coracle`. Each command runs in its own thread."""

import contextlib
import itertools
import json
import os
import sys
import threading
import time
import traceback
from collections import Counter, defaultdict
from typing import Any

import driver
from driver import Command, Fields, duration, write

import coracle_client as cc

POLL = 0.01


def is_notified(command: Command, subject: cc.Held | cc.Job, pause: float = POLL) -> bool:
    """Waits briefly for the loss of a claim or job, unless the command ignores it."""
    if command.get("ignore_cancel"):
        time.sleep(pause)
        return False
    return subject.lost.wait(pause)


class SyncDriver:
    def __init__(self) -> None:
        self.client: cc.Coracle
        self.handles: dict[Any, Any] = {}
        self.finished: dict[tuple[int, int | None], Command] = {}
        self.cancelled: defaultdict[int, threading.Event] = defaultdict(threading.Event)
        self.running: set[int] = set()

    def execute(self, command: Command) -> None:
        try:
            reply = {"ok": getattr(self, f"do_{command['op']}")(command) or {}}
        except Exception as error:
            reply = {"error": driver.describe_error(error)}
        self.running.discard(command["id"])
        write(id=command["id"], **reply)

    def do_connect(self, command: Command) -> None:
        combines = command.get("combine_sends")
        self.client = cc.Coracle(traceparent=driver.trace.get, combine_sends=combines)

    def do_describe(self, command: Command) -> Fields:
        return {"text": f"{self.client!r} {vars(self.client)!r}"}

    def do_close(self, command: Command) -> None:
        self.client.close()

    def do_cancel(self, command: Command) -> None:
        self.cancelled[command["target"]].set()
        if isinstance(stream := self.handles.get(command["target"]), cc.Stream):
            stream.close()

    def do_put(self, command: Command) -> Fields:
        driver.trace.set(command.get("traceparent"))
        fence = self.handles[command["fence"]] if "fence" in command else None
        key, value = command["key"], driver.value_of(command)
        put = self.client.kv.put(key, value, if_match=command.get("if_match"), fence=fence)
        return {"revision": put.revision}

    def do_get(self, command: Command) -> Fields:
        deadline = duration(command, "deadline_ms")
        with cc.call_timeout(deadline) if deadline else contextlib.nullcontext():
            return driver.show_entry(self.client.kv.get(command["key"]))

    def do_list(self, command: Command) -> Fields:
        return {"items": [driver.show_entry(it) for it in self.client.kv.list(command["prefix"])]}

    def do_add(self, command: Command) -> Fields:
        return {"value": self.client.counter(command["name"]).add().value}

    def do_session(self, command: Command) -> Fields:
        session = self.handles[command["id"]] = self.client.session(command["ttl_ms"] / 1000)
        return {"session": session.id}

    def do_state(self, command: Command) -> Fields:
        return {"state": self.handles[command["target"]].state}

    def do_close_session(self, command: Command) -> None:
        self.handles[command["target"]].close()

    def do_hold(self, command: Command) -> None:
        name, options = command["name"], driver.claim_options(command, self.handles)
        claim: Any
        if command["kind"] == "lock":
            claim = self.client.lock(name, **options)
        elif command["kind"] == "semaphore":
            claim = self.client.semaphore(name, limit=1, **options)
        else:
            claim = self.client.election(name).campaign("python", **options)
        with claim as held:
            self.handles[command["id"]] = held
            write(id=command["id"], event="acquired", token=held.token, session=held.session_id)
            cancelled = self.cancelled[command["id"]]
            while (command["id"], None) not in self.finished and not cancelled.is_set():
                # Hundreds of threads that each poll often would starve the keep-alive thread.
                if is_notified(command, held, POLL * len(self.running) / 2):
                    break

    def do_check(self, command: Command) -> None:
        self.handles[command["target"]].check()

    def do_finish(self, command: Command) -> None:
        self.finished[command["target"], command.get("job")] = command

    def do_send(self, command: Command) -> None:
        queue = self.client.queue(command["queue"])
        driver.trace.set(command.get("traceparent"))
        value = driver.value_of(command)
        queue.send(value, **driver.send_options(command))

    def do_broadcast(self, command: Command) -> Fields:
        return driver.show_broadcast(self.client.queue(command["queue"]).receive_broadcast())

    def do_work(self, command: Command) -> None:
        id, numbers = command["id"], itertools.count(1)

        def handle(job: cc.Job) -> None:
            if "key" in command:
                try:
                    self.do_put(command)
                except cc.CoracleError as cause:
                    raise RuntimeError("no result") from cause
            number = next(numbers)
            shown = driver.show_value(job.value) | driver.show_items(job.items)
            write(id=id, event="job", job=number, headers=job.headers, **shown)
            while (id, number) not in self.finished:
                if is_notified(command, job):
                    write(id=id, event="job_cancelled", job=number)
                    job.check()
            if error := self.finished[id, number].get("error"):
                raise RuntimeError(error)

        consumer = (
            self.client.queue(command["queue"])
            if "queue" in command
            else self.client.topic(command["topic"]).subscription(command["subscription"])
        )
        visibility, stop = duration(command, "visibility_ms"), self.cancelled[id]
        options: Fields = {"grace": 0} if command.get("ignore_cancel") else {}
        options["time_limit"] = duration(command, "time_limit_ms")
        consumer.work(
            handle, concurrency=command["concurrency"], visibility=visibility, stop=stop, **options
        )

    def do_register(self, command: Command) -> None:
        service = self.client.service(command["service"])
        self.handles[command["id"]] = service.register(
            **driver.registration_options(command, driver.probe)
        )

    def do_update(self, command: Command) -> None:
        self.handles[command["target"]].update(
            status=command["status"], note=command.get("note"), weight=command["weight"]
        )

    def do_health(self, command: Command) -> None:
        driver.health[command["target"]] = command

    def do_deregister(self, command: Command) -> None:
        self.handles[command["target"]].close()

    def do_pick(self, command: Command) -> Fields:
        return driver.pick(self.resolver(command))

    def do_picks(self, command: Command) -> Fields:
        return driver.picks(self.resolver(command), command["count"])

    def do_first_picks(self, command: Command) -> Fields:
        counts = Counter[str]()
        for _ in range(command["count"]):
            with self.client.service(command["service"]).resolver() as resolver:
                counts[resolver.pick().id] += 1
        return {"counts": counts}

    def resolver(self, command: Command) -> Any:
        key = ("resolver", command["service"])
        if key not in self.handles:
            self.handles[key] = self.client.service(command["service"]).resolver()
        return self.handles[key]

    def do_mirror(self, command: Command) -> Fields:
        key = ("mirror", command["prefix"])
        if key not in self.handles:
            self.handles[key] = self.client.kv.mirror(command["prefix"])
        return {"keys": list(self.handles[key]), "connected": self.handles[key].is_connected}

    def do_watch(self, command: Command) -> None:
        prefix, heartbeat = command["prefix"], duration(command, "heartbeat_ms")
        watch = self.client.kv.watch(prefix=prefix, after=command.get("after"), heartbeat=heartbeat)
        self.forward(command["id"], watch)

    def do_subscribe(self, command: Command) -> None:
        topic, heartbeat = self.client.topic(command["topic"]), duration(command, "heartbeat_ms")
        self.forward(command["id"], topic.subscribe(start="first", heartbeat=heartbeat))

    def forward(self, id: int, stream: cc.Stream[Any]) -> None:
        self.handles[id] = stream
        if not self.cancelled[id].is_set():
            for update in stream:
                write(id=id, **driver.show_update(update))

    def do_fork(self, command: Command) -> Fields:
        if pid := os.fork():
            return {"exit_code": os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])}
        try:
            with self.client, self.client.lock(command["name"], ttl=duration(command, "ttl_ms")):
                time.sleep(command["ms"] / 1000)
        except BaseException:
            traceback.print_exc()
            os._exit(1)
        os._exit(0)


def main() -> None:
    sync = SyncDriver()
    write(
        hello="python-sync",
        capabilities=["mirror", "fork", "health_check", "fan_in", "ignore_cancel"],
    )
    for line in sys.stdin.buffer:
        command = json.loads(line)
        sync.running.add(command["id"])
        threading.Thread(target=sync.execute, args=(command,)).start()
    if sync.running:
        os._exit(0)


if __name__ == "__main__":
    main()
