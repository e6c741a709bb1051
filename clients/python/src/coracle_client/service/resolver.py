"""Picks instances from a local copy, which outlasts an outage of the cluster."""

from __future__ import annotations

import itertools
import random
from collections.abc import Callable, Collection, Mapping
from typing import Literal, NamedTuple, Self, get_args

from ..clock import now
from ..errors import CoracleError, InvalidError, ProblemError, has_code
from ..generated import codes
from ..generated.models import Instance, ServiceInstances
from ..local_copy import LocalCopy
from ..runtime.background import log
from ..runtime.blocking import blocking
from ..runtime.engine import Core, Engine
from ..runtime.signal import Signal, any_set, wait_async
from ..transport.request import read
from ..transport.retry import WAIT_STEP, Backoff

_MIN_POLL_INTERVAL = 0.1


LocalStrategy = Literal["round_robin", "random", "weighted"]
_STRATEGIES = get_args(LocalStrategy)


class _Fallback(str):
    """A default argument that applies only if the service configures nothing else."""


class _ServiceState(NamedTuple):
    instances: tuple[Instance, ...] = ()
    strategy: str | None = None


class InstanceCopy(LocalCopy[_ServiceState]):
    def __init__(self, core: Core, name: str, path: str, filters: Mapping[str, object]) -> None:
        super().__init__(core, f"the resolver of {name!r}")
        self.name, self._path, self._filters = name, path, filters
        self.error: CoracleError | None = None

    async def _follow(
        self, engine: Engine, stop: Signal, publish: Callable[[_ServiceState], None]
    ) -> None:
        aborts, backoff = (stop, engine.closed), Backoff()
        after: int | None = None
        affinity = engine.keepalive.routes.affinity
        switched = affinity.switched
        while not any_set(aborts):
            if switched is not affinity.switched:  # The revision belongs to the previous cluster.
                switched, after = affinity.switched, None
            started = now()
            query = {**self._filters, "healthy": True, "after": after}
            request = read(self._path, query, 0 if after is None else WAIT_STEP)
            try:
                response = await engine.keepalive.send(request, aborts=(*aborts, switched))
                if response.status != 304:
                    service = response.decode(ServiceInstances)
                    publish(_ServiceState(tuple(service.items), service.strategy))
                after = after if response.revision is None else response.revision
            except CoracleError as error:
                if switched.is_set:
                    continue
                if isinstance(error, ProblemError) and error.code == codes.SERVICE_NOT_FOUND:
                    publish(_ServiceState())
                    after = error.members.get("revision")
                elif any_set(aborts) or not self._has_state:
                    raise
                else:
                    log.warning("the instances of %r may be out of date: %s", self.name, error)
                    self.error = error
                    if has_code(error, codes.EPOCH_CHANGED, codes.COMPACTED):
                        after = None
                    await wait_async(aborts, backoff.next(error))
                    continue
            self.error, backoff = None, Backoff()
            await wait_async(aborts, started + _MIN_POLL_INTERVAL - now())


class BaseResolver:
    def __init__(self, copy: InstanceCopy) -> None:
        self._copy = copy
        self._turns = itertools.count(random.randrange(1 << 16))
        self._has_warned = False

    @property
    def instances(self) -> tuple[Instance, ...]:
        """The healthy instances, or all of them while the service's `protect` setting applies."""
        return self._copy.current().instances

    @property
    def error(self) -> CoracleError | None:
        """Why the copy may be out of date, or `None` if its last update did not fail."""
        return self._copy.error

    def pick(
        self,
        strategy: LocalStrategy = _Fallback("round_robin"),  # type: ignore[assignment]  # noqa: B008
        *,
        zone: str | None = None,
        exclude: Collection[str] = (),
    ) -> Instance:
        """Returns an instance without a request, or raises the problem `no_healthy_instance`.

        Without `strategy`, it uses the one that the service configures, or else `round_robin`.
        It prefers `zone`, and skips the IDs in `exclude` and the instances with weight 0.
        """
        if strategy not in _STRATEGIES:
            raise InvalidError(
                f"strategy must be round_robin, random or weighted, not {strategy!r}"
            )
        excluded = (exclude,) if isinstance(exclude, str) else exclude
        instances, configured = self._copy.current()
        usable = [it for it in instances if it.weight > 0 and it.id not in excluded]
        if zone is not None:
            usable = [it for it in usable if it.zone == zone] or usable
        if not usable:
            detail = f"the service {self._copy.name!r} has no healthy instance"
            problem = {"code": codes.NO_HEALTHY_INSTANCE, "status": 503, "detail": detail}
            raise ProblemError({**problem, "retry": "after_change", "effect": "none"})
        chosen: str = strategy
        if isinstance(chosen, _Fallback):
            if configured and configured in _STRATEGIES:
                chosen = configured
            elif not self._has_warned and len({it.weight for it in usable}) > 1:
                self._has_warned = True
                log.warning(
                    "the instances of %r have unequal weights, which round_robin ignores; set the "
                    "service's strategy, or pass one to pick()",
                    self._copy.name,
                )
        if chosen == "round_robin":
            return usable[next(self._turns) % len(usable)]
        weights = [it.weight for it in usable] if chosen == "weighted" else None
        return random.choices(usable, weights)[0]


class AsyncResolver(BaseResolver):
    """A copy of a service's healthy instances that stays current until it is closed."""

    async def close(self) -> None:
        self._copy.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exc_info: object) -> None:
        self._copy.close()


class Resolver(BaseResolver):
    """The blocking form of `AsyncResolver`."""

    close = blocking(AsyncResolver.close)
    __exit__ = blocking(AsyncResolver.__aexit__)

    def __enter__(self) -> Self:
        return self
