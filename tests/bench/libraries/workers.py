"""Measures the log entries of a worker that drains a backlog."""

import asyncio
import json

from runner.timeline import DEADLINE

from .testbed import next_event, testbed

JOBS = 6000
HANDLERS = 60
BATCH = 100


async def drain(library: str) -> str:
    async with testbed() as bed:
        # Without settings, the queue can disappear with its last job.
        await bed.request("PUT", "/v1/queues/jobs", "{}")
        batch = json.dumps({"items": [{"value": "job"}] * BATCH})
        for _ in range(JOBS // BATCH):
            await bed.request("POST", "/v1/queues/jobs/messages?batch=true", batch)
        client = await bed.connect(library)
        before = await bed.metric("raft_applied_index")
        worker = client.driver.send("work", {"queue": "jobs", "concurrency": HANDLERS})
        for _ in range(JOBS):
            job = (await next_event(client, worker))["job"]
            client.driver.send("finish", {"target": worker, "job": job})
        async with asyncio.timeout(DEADLINE):
            while (await bed.request("GET", "/v1/queues/jobs"))["length"]:
                await asyncio.sleep(0.05)
        entries = await bed.metric("raft_applied_index") - before
        return f"{entries / JOBS:.3f} log entries per job"
