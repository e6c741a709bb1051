"""Leader election: one leader at a time, with a value that other clients can read."""

from .claim import ClaimTarget
from .duration import Duration
from .generated import models
from .held import AsyncClaimable, AsyncHeld, Claimable, ClaimOptions, Held
from .resource import AsyncResource, Named, Resource
from .runtime.blocking import blocking
from .session import BaseSession
from .transport.request import write
from .value import ValueLike, as_value


class AsyncLeadership(AsyncHeld):
    """One term as the leader. Releasing it resigns."""

    async def proclaim(self, value: ValueLike) -> None:
        """Publishes a new value as the leader."""
        self.check()
        query = {"session": self.session_id, "token": self.token}
        request = write("POST", f"{self._only_path()}/proclaim", query).with_value(value)
        (await self._claim.engine.caller.send(request)).decode(models.Renewed)


class Leadership(Held):
    """The blocking form of `AsyncLeadership`."""

    proclaim = blocking(AsyncLeadership.proclaim)


class AsyncCampaign(AsyncClaimable[AsyncLeadership]):
    _held = AsyncLeadership


class Campaign(Claimable[Leadership]):
    _held = Leadership


def _target(
    election: Named, value: ValueLike, priority: int | None, owner: str | None
) -> ClaimTarget:
    path, query = election._path, {"priority": priority, "owner": owner}
    acquire, releases = ("POST", f"{path}/campaign"), [("POST", f"{path}/resign")]
    return ClaimTarget("elections", (election.name,), acquire, releases, query, as_value(value))


class AsyncElection(AsyncResource[models.Election]):
    _family, _model = "elections", models.Election

    def campaign(
        self,
        value: ValueLike = "",
        *,
        wait: Duration | None = None,
        ttl: Duration | None = None,
        session: BaseSession | None = None,
        priority: int | None = None,
        owner: str | None = None,
    ) -> AsyncCampaign:
        """Prepares to become the leader and publish `value`. See `lock()` for the options."""
        target = _target(self, value, priority, owner)
        return AsyncCampaign(self._core, target, ClaimOptions(wait, ttl, session))

    async def leader(self) -> models.Leader | None:
        """Returns the current leader, or `None` if there is none."""
        return (await self._show()).leader


class Election(Resource[models.Election]):
    _family, _model = "elections", models.Election

    def campaign(
        self,
        value: ValueLike = "",
        *,
        wait: Duration | None = None,
        ttl: Duration | None = None,
        session: BaseSession | None = None,
        priority: int | None = None,
        owner: str | None = None,
    ) -> Campaign:
        """Prepares to become the leader and publish `value`. See `lock()` for the options."""
        target = _target(self, value, priority, owner)
        return Campaign(self._core, target, ClaimOptions(wait, ttl, session))

    leader = blocking(AsyncElection.leader)
