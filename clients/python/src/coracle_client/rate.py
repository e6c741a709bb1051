"""Rate limits: token buckets that all clients share."""

from .duration import Duration, seconds
from .generated import models
from .resource import AsyncResource, Named, Resource
from .runtime.blocking import blocking
from .runtime.engine import Core
from .transport.request import write


class RateTaken(models.RateTaken):
    """The result of a take. It is true only if the take was allowed."""

    def __bool__(self) -> bool:
        return self.allowed


class _Bucket(Named):
    _family = "rates"

    def __init__(self, core: Core, name: str, rate: str, burst: int | None) -> None:
        super().__init__(core, name)
        self._settings = {"rate": rate, "burst": burst}


class AsyncRateLimit(_Bucket, AsyncResource[models.RateLimit]):
    """A token bucket. `show()` raises the problem `rate_not_found` once it has refilled."""

    _model = models.RateLimit

    async def take(self, tokens: int = 1, *, wait: Duration = 0) -> RateTaken:
        """Takes tokens. A denied take is not an error: its result is false, like its `allowed`.

        With `wait`, at most 10 minutes, callers are served in arrival order. If the tokens would
        not arrive in that time, the take is denied at once. A cancelled wait spends its tokens.
        """
        # The wait is not split into steps, because the server decides by its whole length.
        query = {**self._settings, "tokens": tokens}
        request = write("POST", f"{self._path}/take", query, seconds(wait, "wait"))
        return (await self._core.send(request)).decode(RateTaken)

    async def reset(self) -> None:
        """Refills the bucket."""
        (await self._core.send(write("DELETE", self._path))).decode(models.Deleted)


class RateLimit(_Bucket, Resource[models.RateLimit]):
    """The blocking form of `AsyncRateLimit`."""

    _model = models.RateLimit

    take = blocking(AsyncRateLimit.take)
    reset = blocking(AsyncRateLimit.reset)
