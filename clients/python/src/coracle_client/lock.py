"""Exclusive and shared locks, alone or several at once."""

from collections.abc import Mapping, Sequence
from typing import Literal, Unpack

from .claim import ClaimTarget
from .errors import InvalidError
from .generated import bodies, models
from .held import AsyncClaimable, AsyncHeld, Claimable, ClaimOptions, Held
from .resource import AsyncResource, Resource
from .runtime.blocking import blocking
from .runtime.engine import Core
from .transport.request import segment, settings_change, write
from .value import Value

Mode = Literal["exclusive", "shared"]


def lock_target(name: str, mode: Mode | None, owner: str | None, note: str | None) -> ClaimTarget:
    path = f"/v1/locks/{segment(name)}"
    query = {"mode": mode, "owner": owner, "note": note}
    releases = [("POST", f"{path}/release")]
    return ClaimTarget("locks", (name,), ("POST", f"{path}/acquire"), releases, query)


def locks_target(names: Sequence[str] | Mapping[str, Mode], owner: str | None) -> ClaimTarget:
    if isinstance(names, str) or not isinstance(names, Sequence | Mapping) or not names:
        raise InvalidError(f"names must be a non-empty list or mapping, not {names!r}")
    releases = [("POST", f"/v1/locks/{segment(name)}/release") for name in names]
    modes = names if isinstance(names, Mapping) else {}
    items = [{"name": name, "mode": modes.get(name, "exclusive")} for name in names]
    body = Value.from_json({"items": items})
    return ClaimTarget(
        "locks", tuple(names), ("POST", "/v1/locks"), releases, {"owner": owner}, body
    )


class AsyncLocks(AsyncClaimable[AsyncHeld]):
    """Several locks that are granted together, with one fencing token."""

    _held = AsyncHeld


class Locks(Claimable[Held]):
    """The blocking form of `AsyncLocks`."""

    _held = Held


class AsyncLock(AsyncClaimable[AsyncHeld], AsyncResource[models.Lock]):
    """A lock. It is not reentrant, unless the nested claims share a session."""

    _family, _model, _held = "locks", models.Lock, AsyncHeld

    def __init__(self, core: Core, target: ClaimTarget, options: ClaimOptions) -> None:
        AsyncClaimable.__init__(self, core, target, options)
        AsyncResource.__init__(self, core, target.names[0])

    async def configure(
        self, *, reset: Sequence[str] = (), **settings: Unpack[bodies.LockConfigRequest]
    ) -> models.Lock:
        """Changes the given settings. Those in `reset`, or `"all"`, return to their defaults."""
        request = settings_change(self._path, settings, reset)
        return (await self._core.send(request)).decode(models.Lock)

    async def force_release(
        self, reason: str | None = None, *, max_token: int | None = None
    ) -> models.Broken:
        """Breaks the lock: ends the holds of all clients.

        With `max_token`, it fails instead if any hold has a greater fencing token.
        """
        request = write("DELETE", self._path, {"reason": reason, "max_token": max_token})
        return (await self._core.send(request)).decode(models.Broken)


class Lock(Claimable[Held], Resource[models.Lock]):
    """The blocking form of `AsyncLock`."""

    _family, _model, _held = "locks", models.Lock, Held

    def __init__(self, core: Core, target: ClaimTarget, options: ClaimOptions) -> None:
        Claimable.__init__(self, core, target, options)
        Resource.__init__(self, core, target.names[0])

    configure = blocking(AsyncLock.configure)
    force_release = blocking(AsyncLock.force_release)
