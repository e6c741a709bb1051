"""Picks instances from a local copy, which outlasts an outage of the cluster."""

from collections.abc import Collection
from typing import Literal, get_args

from ..errors import CoracleError, InvalidError, ProblemError
from ..generated import codes
from ..generated.models import Instance
from ..local_copy import AsyncCopyOwner, CopyOwner
from .instance_copy import InstanceCopy

LocalStrategy = Literal["round_robin", "random", "weighted"]
_STRATEGIES = get_args(LocalStrategy)


class BaseResolver:
    def __init__(self, copy: InstanceCopy) -> None:
        self._copy = copy

    @property
    def instances(self) -> tuple[Instance, ...]:
        """The healthy instances, or all of them while the service's `protect` setting applies."""
        picker = self._copy.current()
        with self._copy.mutex():
            return picker.instances

    @property
    def error(self) -> CoracleError | None:
        """Why the copy may be out of date, or `None` if its last update did not fail."""
        return self._copy.error

    def pick(
        self,
        strategy: LocalStrategy | None = None,
        *,
        zone: str | None = None,
        exclude: Collection[str] = (),
    ) -> Instance:
        """Returns an instance without a request, or raises the problem `no_healthy_instance`.

        Without `strategy`, it uses the one that the service configures, or else `weighted` if the
        weights differ, and `round_robin` if not.
        It prefers `zone`, and skips the IDs in `exclude` and the instances with weight 0. With
        `exclude`, it draws at random and leaves the rotation as it is.
        """
        if strategy is not None and strategy not in _STRATEGIES:
            raise InvalidError(
                f"strategy must be round_robin, random or weighted, not {strategy!r}"
            )
        excluded = (exclude,) if isinstance(exclude, str) else exclude
        picker = self._copy.current()
        with self._copy.mutex():
            chosen = strategy or (picker.strategy if picker.strategy in _STRATEGIES else None)
            for pool in picker.pools(zone):
                if instance := pool.pick(chosen, excluded):
                    break
        if not instance:
            detail = f"the service {self._copy.name!r} has no healthy instance"
            problem = {"code": codes.NO_HEALTHY_INSTANCE, "status": 503, "detail": detail}
            raise ProblemError({**problem, "retry": "after_change", "effect": "none"})
        return instance


class AsyncResolver(BaseResolver, AsyncCopyOwner):
    """A copy of a service's healthy instances that stays current until it is closed."""


class Resolver(BaseResolver, CopyOwner):
    """The blocking form of `AsyncResolver`."""
