"""Gates, and barriers at which parties wait until all have arrived or left."""

from typing import Self, Unpack

from .claim import Claim, ClaimTarget
from .clock import now
from .duration import Duration, wait_seconds
from .errors import ClosedError, NotAcquiredError, ProblemError
from .generated import bodies, codes, models
from .held import ClaimOptions, leave_block
from .lease import AsyncLossEvent, CancelOnLoss, LossEvent
from .resource import AsyncResource, Resource
from .runtime.blocking import blocking, blocking_as, run
from .runtime.opening import opening
from .session import BaseSession
from .transport.request import Request, read, utf8, with_query, write
from .transport.response import Response
from .transport.retry import WAIT_STEP, wait_steps


class BaseParty:
    def __init__(self, claim: Claim, wait: float) -> None:
        self._claim, self._wait = claim, wait
        self._path = claim.target.acquire[1].removesuffix("/enter")
        entered = claim.grant.decode(models.EnteredOrEntering)
        self.generation = entered.generation
        self.index = entered.index
        """The party's position in the order of arrival, from 0."""
        self._have_all_left = entered.session is None
        if entered.session is None:  # A cyclic barrier has no inside, so nothing is held.
            claim.start_release(is_needed=False)

    def check(self) -> None:
        """Raises `ClaimLostError` if the party is no longer inside. It sends no request."""
        self._claim.check()

    async def _leave(self, wait: float, strict: bool | None) -> None:
        claim = self._claim
        if claim.loss():
            await claim.release()
            return
        claim.end("released")
        claim.is_unfinished = False
        has_left = False
        try:
            for step, _ in wait_steps(wait):
                try:
                    response = await self._send_leave(step, strict, has_left)
                except ProblemError as error:
                    has_left |= error.code == codes.BARRIER_BROKEN
                    raise
                has_left, self._have_all_left = True, response.status != 202
                if self._have_all_left or not wait:
                    return
        finally:
            claim.start_release(is_needed=not has_left)
        raise self._others_are_inside()

    async def _wait_again(self, wait: float, strict: bool | None) -> None:
        """Continues the wait of an earlier `leave`, whose session may be closed."""
        send = self._claim.engine.caller.send
        after = None
        end = now() + wait
        while True:
            step = 0 if after is None else min(max(end - now(), 0.001), WAIT_STEP)
            response = await send(read(self._path, {"after": after}, step))
            is_changed, after = response.status != 304, response.revision
            if is_changed and response.decode(models.Barrier).generation != self.generation:
                break
            if now() >= end:
                raise self._others_are_inside()
        query = {"generation": self.generation}
        (await send(write("POST", self._leave_target(strict), query))).decode(models.Leaving)
        self._have_all_left = True

    def _leave_target(self, strict: bool | None) -> str:
        return with_query(f"{self._path}/leave", {"id": self._claim.target.item, "strict": strict})

    def _others_are_inside(self) -> NotAcquiredError:
        target = self._claim.target
        return NotAcquiredError(f"the wait for {target} has ended: other parties are inside")

    async def _send_leave(self, wait: float, strict: bool | None, has_left: bool) -> Response:
        request = self._claim.release_request("POST", self._leave_target(strict))
        request.wait = wait
        if has_left:  # The claim has ended, and only the wait for the others remains.
            request.headers.pop("Coracle-Claim", None)
        return await self._claim.engine.caller.send(request)

    async def _leave_block(self, error: BaseException | None) -> None:
        if error is None:
            await self._leave(self._wait, strict=None)
        else:
            await leave_block(self._claim, error)


class AsyncParty(BaseParty):
    """A party that has passed a cyclic barrier, or is inside a double barrier.

    The end of its block leaves a double barrier, and waits for the others. It raises the problem
    `barrier_broken` if another party has failed or died. A block that raises does not wait, and its
    party counts as failed.
    """

    @property
    def lost(self) -> AsyncLossEvent:
        return AsyncLossEvent(self._claim)

    async def leave(self, wait: Duration | None = None, *, strict: bool | None = None) -> None:
        """Leaves a double barrier, and waits for the others unless `wait` is 0.

        Once no party is inside, it raises the problem `barrier_broken` if one has failed or died,
        unless `strict` is false. The party has left in either case.
        """
        limit = wait_seconds(wait)
        if limit and self._claim.loss() == "released" and not self._have_all_left:
            await self._wait_again(limit, strict)
        else:
            await self._leave(limit, strict)

    async def __aenter__(self) -> Self:
        self._claim.enter_block()
        self._guard = CancelOnLoss(self._claim)
        return self

    async def __aexit__(self, _: object, error: BaseException | None, __: object) -> None:
        await self._leave_block(self._guard.finish(error))


class Party(BaseParty):
    """The blocking form of `AsyncParty`."""

    @property
    def lost(self) -> LossEvent:
        return LossEvent(self._claim)

    leave = blocking(AsyncParty.leave)

    def __enter__(self) -> Self:
        self._claim.enter_block()
        return self

    def __exit__(self, _: object, error: BaseException | None, __: object) -> None:
        run(self._leave_block(error))


class AsyncBarrier(AsyncResource[models.Barrier]):
    _family, _model = "barriers", models.Barrier

    async def create(self, **settings: Unpack[bodies.NewBarrier]) -> models.Barrier:
        """Creates the barrier, for example with `kind="cyclic", parties=3`."""
        request = write("PUT", self._path).with_json(settings)
        return (await self._core.send(request)).decode(models.Barrier)

    @opening
    async def enter(
        self,
        id: str,
        *,
        wait: Duration | None = None,
        ttl: Duration | None = None,
        session: BaseSession | None = None,
    ) -> AsyncParty:
        """Arrives as the party `id`, and waits until all parties have arrived.

        A party that gives up or dies breaks a cyclic barrier: the others get the problem
        `barrier_broken`. See `lock()` for the options.
        """
        query = {"id": utf8(id, "the ID")}
        enter = f"{self._path}/enter"
        # A release only withdraws or cleans up, so other parties must not make it fail.
        leave = with_query(f"{self._path}/leave", {**query, "strict": False})
        target = ClaimTarget(
            "barriers", (self.name,), ("POST", enter), [("POST", leave)], query, item=id
        )
        options = ClaimOptions(wait, ttl, session)
        return AsyncParty(await options.acquire(self._core, target), options.wait)

    async def open(self) -> None:
        """Opens a gate, creating it if necessary."""
        (await self._core.send(write("POST", f"{self._path}/open"))).decode(models.Gate)

    async def close(self) -> None:
        """Closes a gate, creating it if necessary."""
        (await self._core.send(write("POST", f"{self._path}/close"))).decode(models.Gate)

    async def wait_open(self, wait: Duration | None = None) -> None:
        """Waits until a gate opens, even briefly. Raises `NotAcquiredError` after `wait`."""
        engine, limit, after = self._core.engine, wait_seconds(wait), None
        switched, end = engine.caller.routes.affinity.switched, now() + limit
        for step, is_last in wait_steps(limit):
            target = with_query(f"{self._path}/await", {"keep": bool(step) or None, "after": after})
            try:
                request = Request("POST", target, wait=step)
                response = await engine.caller.send(request, aborts=(switched,))
                gate = response.decode(models.Gate)
                if response.status != 202:
                    return
                after = after or gate.revision
            except ClosedError:
                engine.check_open()
                # The client has switched to a cluster in which `after` means nothing.
                rest = None if wait is None else max(end - now(), 0)
                await AsyncBarrier.wait_open(self, rest)
                return
            except ProblemError as error:
                is_missing = error.code == codes.BARRIER_NOT_FOUND and not is_last
                if not (is_missing or error.code == codes.BARRIER_WAITING):
                    raise
                after = after or error.members.get("revision")
        raise NotAcquiredError(f"the wait for barriers/{self.name} has ended: the gate is closed")

    async def delete(self) -> None:
        """Deletes the barrier, which breaks it for the waiting parties."""
        (await self._core.send(write("DELETE", self._path))).decode(models.Deleted)


class Barrier(Resource[models.Barrier]):
    """The blocking form of `AsyncBarrier`."""

    _family, _model = "barriers", models.Barrier

    create = blocking(AsyncBarrier.create)
    enter = blocking_as(AsyncBarrier.enter, lambda party: Party(party._claim, party._wait))
    open = blocking(AsyncBarrier.open)
    close = blocking(AsyncBarrier.close)
    wait_open = blocking(AsyncBarrier.wait_open)
    delete = blocking(AsyncBarrier.delete)
