"""Fencing tokens for writes to Coracle, and fences that record tokens for other stores."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol

from .errors import InvalidError
from .generated import models
from .resource import AsyncResource, Resource
from .runtime.blocking import blocking
from .transport.request import Request, segment, write


@dataclass(frozen=True)
class FencingToken:
    """Identifies a grant, for example `FencingToken("locks", ("deploy",), 811)`."""

    family: str
    names: tuple[str, ...]
    token: int

    def __post_init__(self) -> None:
        if not (isinstance(self.names, tuple) and self.names and type(self.token) is int):
            raise InvalidError("a FencingToken needs a tuple of names and an int token")

    @property
    def fence(self) -> FencingToken:
        return self

    @property
    def header(self) -> str:
        """The value of the `If-Held` header."""
        family = segment(self.family)
        return ", ".join(f"{family}/{segment(name)}; token={self.token}" for name in self.names)


class HasFence(Protocol):
    @property
    def fence(self) -> FencingToken: ...


Fencing = HasFence | Sequence[HasFence]
"""One or more held claims or fencing tokens. The write applies only while all are held."""


def fenced(request: Request, fence: Fencing | None) -> Request:
    if fence is None:
        return request
    tokens = [
        getattr(it, "fence", None) for it in (fence if isinstance(fence, Sequence) else [fence])
    ]
    headers = [it.header for it in tokens if isinstance(it, FencingToken)]
    if not headers or len(headers) < len(tokens):
        raise InvalidError(f"fence must be a held claim or a FencingToken, not {fence!r}")
    request.headers["If-Held"] = ", ".join(headers)
    return request


class AsyncFence(AsyncResource[models.Fence]):
    """Records the highest fencing token that a resource outside Coracle has seen."""

    _family, _model = "fences", models.Fence

    async def check(self, token: int) -> models.FencePassed:
        """Records `token`. Raises the problem `fence_stale` if a higher one has been seen."""
        request = write("POST", f"{self._path}/check", {"token": token})
        return (await self._core.send(request)).decode(models.FencePassed)

    async def delete(self) -> None:
        (await self._core.send(write("DELETE", self._path))).decode(models.Deleted)


class Fence(Resource[models.Fence]):
    """The blocking form of `AsyncFence`."""

    _family, _model = "fences", models.Fence

    check = blocking(AsyncFence.check)
    delete = blocking(AsyncFence.delete)
