"""Latches: one-time countdowns that release all waiters when they reach zero."""

from typing import Unpack

from .duration import Duration, wait_seconds
from .errors import NotAcquiredError, ProblemError
from .generated import bodies, codes, models
from .resource import AsyncResource, Resource
from .runtime.blocking import blocking
from .transport.request import Request, with_query, write
from .transport.retry import wait_steps


class AsyncLatch(AsyncResource[models.Latch]):
    _family, _model = "latches", models.Latch

    async def create(self, **settings: Unpack[bodies.LatchConfig]) -> models.Latch:
        """Creates the latch with a `count`, or with the `members` that must count it down."""
        request = write("PUT", self._path).with_json(settings)
        return (await self._core.send(request)).decode(models.Latch)

    async def count_down(self, id: str) -> models.CountedDown:
        """Counts down by one for the job `id`. Each `id` counts only once."""
        request = write("POST", f"{self._path}/count_down", {"id": id})
        return (await self._core.send(request)).decode(models.CountedDown)

    async def wait_open(self, wait: Duration | None = None) -> models.Latch:
        """Waits until the latch exists and is open, or raises `NotAcquiredError` after `wait`."""
        for step, is_last in wait_steps(wait_seconds(wait)):
            target = with_query(f"{self._path}/await", {"keep": bool(step) or None})
            try:
                response = await self._core.send(Request("POST", target, wait=step))
                if response.status != 202:
                    return response.decode(models.Latch)
            except ProblemError as error:
                is_missing = error.code == codes.LATCH_NOT_FOUND and not is_last
                if not (is_missing or error.code == codes.LATCH_CLOSED):
                    raise
        raise NotAcquiredError(f"the wait for latches/{self.name} has ended: it is still closed")

    async def delete(self) -> None:
        (await self._core.send(write("DELETE", self._path))).decode(models.Deleted)


class Latch(Resource[models.Latch]):
    """The blocking form of `AsyncLatch`."""

    _family, _model = "latches", models.Latch

    create = blocking(AsyncLatch.create)
    count_down = blocking(AsyncLatch.count_down)
    wait_open = blocking(AsyncLatch.wait_open)
    delete = blocking(AsyncLatch.delete)
