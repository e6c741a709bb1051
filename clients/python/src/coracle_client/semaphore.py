"""Semaphores: a limited number of permits, granted in order of arrival."""

from .claim import ClaimTarget
from .generated import models
from .held import AsyncClaimable, AsyncHeld, Claimable, ClaimOptions, Held
from .resource import AsyncResource, Resource
from .runtime.blocking import blocking
from .runtime.engine import Core
from .transport.request import segment, write


def semaphore_target(
    name: str, limit: int | None, permits: int | None, owner: str | None, note: str | None
) -> ClaimTarget:
    path = f"/v1/semaphores/{segment(name)}"
    query = {"limit": limit, "permits": permits, "owner": owner, "note": note}
    releases = [("POST", f"{path}/release")]
    return ClaimTarget("semaphores", (name,), ("POST", f"{path}/acquire"), releases, query)


class AsyncSemaphore(AsyncClaimable[AsyncHeld], AsyncResource[models.Semaphore]):
    """A semaphore. A claim gets all its permits or none."""

    _family, _model, _held = "semaphores", models.Semaphore, AsyncHeld

    def __init__(self, core: Core, target: ClaimTarget, options: ClaimOptions) -> None:
        AsyncClaimable.__init__(self, core, target, options)
        AsyncResource.__init__(self, core, target.names[0])

    async def configure(self, *, limit: int) -> models.Semaphore:
        """Sets the number of permits permanently."""
        request = write("PUT", self._path).with_json({"limit": limit})
        return (await self._core.send(request)).decode(models.Semaphore)

    async def force_release(self, reason: str | None = None) -> models.PermitsBroken:
        """Ends the holds of all clients, and removes the limit once there are no waiters."""
        request = write("DELETE", self._path, {"reason": reason})
        return (await self._core.send(request)).decode(models.PermitsBroken)


class Semaphore(Claimable[Held], Resource[models.Semaphore]):
    """The blocking form of `AsyncSemaphore`."""

    _family, _model, _held = "semaphores", models.Semaphore, Held

    def __init__(self, core: Core, target: ClaimTarget, options: ClaimOptions) -> None:
        Claimable.__init__(self, core, target, options)
        Resource.__init__(self, core, target.names[0])

    configure = blocking(AsyncSemaphore.configure)
    force_release = blocking(AsyncSemaphore.force_release)
