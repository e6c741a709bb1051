"""The three main recipes with the asyncio client."""

import asyncio

from coracle_client import AsyncCoracle, AsyncJob


async def main() -> None:
    async with AsyncCoracle() as c:
        # The block is cancelled if the lock is lost, and then raises ClaimLostError.
        async with c.lock("deploy", wait="1m") as held:
            await c.kv.put("deployed", "1.4.2", fence=held)

        stop, delivered = asyncio.Event(), []

        async def handle(job: AsyncJob) -> None:
            delivered.append(job.text())
            stop.set()

        await c.queue("mail").send("dear ann")
        await c.queue("mail").work(handle, concurrency=8, stop=stop)

        async with c.service("web").register(address="10.0.0.7", port=8080, linger=0):
            instance = await c.service("web").pick()

        assert (await c.kv.get("deployed")).value.text() == "1.4.2"
        assert delivered == ["dear ann"]
        assert instance.port == 8080


asyncio.run(main())
