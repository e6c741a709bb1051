"""Atomic counters with optional bounds."""

from .errors import InvalidError
from .fence import Fencing, fenced
from .generated import models
from .resource import AsyncResource, Resource
from .runtime.blocking import blocking
from .transport.request import write


class AsyncCounter(AsyncResource[models.Counter]):
    """An integer that is 0 until it is written. A retried addition is applied once."""

    _family, _model = "counters", models.Counter

    async def get(self) -> int:
        return (await self._show()).value

    async def add(
        self,
        delta: int = 1,
        *,
        min: int | None = None,
        max: int | None = None,
        fence: Fencing | None = None,
    ) -> models.Counted:
        """Adds `delta`. Raises the problem `out_of_range` if the result would pass a bound."""
        request = write("POST", f"{self._path}/add", {"delta": _int(delta), "min": min, "max": max})
        return (await self._core.send(fenced(request, fence))).decode(models.Counted)

    async def reserve(self, count: int) -> range:
        """Returns `count` numbers that no other caller gets."""
        if _int(count) < 1:
            raise InvalidError(f"count must be at least 1, not {count}")
        request = write("POST", f"{self._path}/add", {"delta": count})
        counted = (await self._core.send(request)).decode(models.Counted)
        return range(counted.previous + 1, counted.value + 1)

    async def set(
        self, value: int, *, if_match: int | None = None, fence: Fencing | None = None
    ) -> models.Counted:
        request = write("PUT", self._path, {"if_match": if_match}).with_json(_int(value))
        return (await self._core.send(fenced(request, fence))).decode(models.Counted)

    async def delete(self) -> None:
        """Resets the counter to 0."""
        (await self._core.send(write("DELETE", self._path))).decode(models.Counted)


class Counter(Resource[models.Counter]):
    """The blocking form of `AsyncCounter`."""

    _family, _model = "counters", models.Counter

    get = blocking(AsyncCounter.get)
    add = blocking(AsyncCounter.add)
    reserve = blocking(AsyncCounter.reserve)
    set = blocking(AsyncCounter.set)
    delete = blocking(AsyncCounter.delete)


def _int(number: int) -> int:
    if not isinstance(number, int) or isinstance(number, bool):
        raise InvalidError(f"a counter takes an int, not {number!r}")
    return number
