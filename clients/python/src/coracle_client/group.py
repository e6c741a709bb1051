"""Groups: live members, and a division of slots among them."""

import contextlib
from dataclasses import replace
from typing import Literal, Self

from .claim import BRIEF_WAIT, Claim, ClaimTarget
from .duration import Duration, wait_seconds
from .errors import (
    ClaimLostError,
    ClosedError,
    CoracleError,
    InvalidError,
    LossReason,
    NotAcquiredError,
    has_code,
)
from .generated import codes, models
from .held import ClaimOptions
from .keepalive import auth_rejection
from .lease import AsyncLossEvent, Lease, LossEvent
from .resource import AsyncResource, Resource
from .runtime.blocking import blocking, blocking_as
from .runtime.log import log
from .runtime.opening import opening
from .runtime.signal import wait_async
from .transport.request import read, segment, write
from .transport.retry import Backoff, wait_steps
from .value import ValueLike, as_value

_MAX_VALUE_BYTES = 4096


class _Member(Lease):
    """A series of claims on one member ID. It rejoins whenever its session is lost."""

    def __init__(self, claim: Claim, ttl: str | None) -> None:
        super().__init__(claim.engine)
        self.claim, self.target, self._ttl = claim, claim.target, ttl
        self.task = self.engine.background.spawn(self._run, f"leaving {self.target}")

    def error(self, reason: LossReason) -> CoracleError:
        return ClaimLostError(f"the member {self.target.item!r} of {self.target}", reason)

    def listen(self) -> None:
        self.claim.listen()

    def _expiry(self) -> LossReason | None:
        return "closed" if self.engine.closed.is_set else None

    async def _run(self) -> None:
        try:
            while not self.loss():
                self.claim.listen()
                await wait_async((self.claim.ended, self.ended))
                if self.claim.loss() == "revoked":
                    self.end("revoked")
                elif not self.loss():
                    await self._rejoin()
        finally:
            released = self.claim.start_release()
        await wait_async((released.done,))
        released.result()

    async def _rejoin(self) -> None:
        engine, backoff = self.engine, Backoff()
        while not self.loss():
            try:
                aborts, target = (self.ended, engine.closed), self.target
                self.claim = await Claim.acquire(
                    engine, engine.keepalive, target, 0, self._ttl, aborts
                )
                await self._publish_updates(target)
                return
            except ClosedError:
                return
            except CoracleError as error:
                log.warning("cannot rejoin %s yet: %s", self.target, error)
                rejection = auth_rejection(error)
                if rejection and not engine.keepalive.credentials.is_replaceable:
                    log.warning("%s", self.error(rejection))
                    self.end(rejection)
                await wait_async((self.ended, engine.closed), backoff.next(error))

    async def _publish_updates(self, published: ClaimTarget) -> None:
        """Sends the updates that the application made while the rejoin was in progress."""
        claim = self.claim
        while self.target is not published:
            published = self.target
            request = claim.request(*published.acquire, published.query)
            request.with_value(published.body or "")
            try:
                await self.engine.keepalive.persist(request, (claim.ended, self.ended))
            except ClosedError:
                return
            except CoracleError as error:
                log.warning("the update of the member of %s was rejected: %s", published, error)


class BaseMembership:
    def __init__(self, member: _Member) -> None:
        self._member = member
        self.id = member.target.item or ""

    @property
    def state(self) -> Literal["joined", "rejoining", "ended"]:
        """While the member is `rejoining`, other members may have its slots."""
        if self._member.loss():
            return "ended"
        return "rejoining" if self._member.claim.loss() else "joined"

    async def _leave(self, error: BaseException | None = None) -> None:
        member = self._member
        if member.loss() is None:
            member.end("released")
            if isinstance(error, GeneratorExit):
                return
            is_interrupted = not isinstance(error, Exception | None)
            limit = BRIEF_WAIT if is_interrupted else member.engine.config.timeout
            await member.engine.wait(member.task.done, timeout=limit)
            if member.task.done.is_set:
                member.task.result()


class AsyncMembership(BaseMembership):
    """A member that is renewed in the background, and rejoins after an outage.

    It ends for good, and sets `lost`, when it is removed or another process takes its ID.
    """

    @property
    def lost(self) -> AsyncLossEvent:
        return AsyncLossEvent(self._member)

    async def update(self, value: ValueLike, *, progress: int | None = None) -> None:
        """Publishes a new value and progress. A rejoining member does so once it is back."""
        member = self._member
        member.check()
        value = as_value(value)
        # An invalid update would make every rejoin fail.
        if len(value.data) > _MAX_VALUE_BYTES:
            raise InvalidError(
                f"a member's value must be at most {_MAX_VALUE_BYTES} bytes, not {len(value.data)}"
            )
        if progress is not None and not (type(progress) is int and 0 <= progress <= 100):
            raise InvalidError(f"progress must be an int from 0 to 100, not {progress!r}")
        target = replace(member.target, body=value, query={"progress": progress})
        if member.claim.loss():
            member.target = target  # A rejoin that ends before the next line sends it too.
        claim = member.claim
        if claim.loss() is None:
            request = claim.request(*target.acquire, target.query).with_value(value)
            try:
                (await member.engine.caller.send(request)).decode(models.Joined)
            except CoracleError as error:
                if has_code(error, codes.CLAIM_ENDED):
                    claim.end("revoked")
                    raise member.error("revoked") from None
                raise
        member.target = target

    async def slots(self, total: int) -> list[int]:
        """Reads only this member's share of `total` slots. It is empty unless it is `joined`."""
        member = self._member
        try:
            response = await member.engine.caller.send(
                read(member.target.acquire[1], {"slots": total})
            )
        except CoracleError as error:
            if has_code(error, codes.MEMBER_NOT_FOUND):
                return []
            raise
        found = response.decode(models.GroupMember)
        is_own = self.state == "joined" and found.session == member.claim.session.id
        return list(found.slots or ()) if is_own else []

    async def leave(self) -> None:
        await self._leave()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, _: object, error: BaseException | None, __: object) -> None:
        with contextlib.suppress(CoracleError) if error else contextlib.nullcontext():
            await self._leave(error)


class Membership(BaseMembership):
    """The blocking form of `AsyncMembership`."""

    @property
    def lost(self) -> LossEvent:
        return LossEvent(self._member)

    update = blocking(AsyncMembership.update)
    slots = blocking(AsyncMembership.slots)
    leave = blocking(AsyncMembership.leave)
    __exit__ = blocking(AsyncMembership.__aexit__)

    def __enter__(self) -> Self:
        return self


class AsyncGroup(AsyncResource[models.Group]):
    _family, _model = "groups", models.Group

    @opening
    async def join(
        self, id: str, value: ValueLike = "", *, ttl: Duration | None = None
    ) -> AsyncMembership:
        """Joins the group as the member `id`, with a session of its own."""
        path = f"{self._path}/members/{segment(id, 'the ID')}"
        target = ClaimTarget(
            "groups", (self.name,), ("PUT", path), [("DELETE", path)], body=as_value(value), item=id
        )
        options = ClaimOptions(0, ttl, None)
        return AsyncMembership(_Member(await options.acquire(self._core, target), options.ttl))

    async def shares(self, slots: int) -> models.Group:
        """Returns the members, each with its share of `slots` slots."""
        return (await self._core.send(read(self._path, {"slots": slots}))).decode(models.Group)

    async def wait_for(self, size: int, wait: Duration | None = None) -> models.Group:
        """Waits until the group has `size` members, or raises `NotAcquiredError` after `wait`."""
        for step, _ in wait_steps(wait_seconds(wait)):
            response = await self._core.send(read(self._path, {"min": size}, max(step, 0.001)))
            if response.status != 304:
                return response.decode(models.Group)
        raise NotAcquiredError(f"the wait for groups/{self.name} has ended: it has too few members")

    async def remove(self, id: str) -> bool:
        """Removes a member of any client, and returns whether it existed."""
        request = write("DELETE", f"{self._path}/members/{segment(id, 'the ID')}")
        return (await self._core.send(request)).decode(models.Left).deleted > 0


class Group(Resource[models.Group]):
    """The blocking form of `AsyncGroup`."""

    _family, _model = "groups", models.Group

    join = blocking_as(AsyncGroup.join, lambda membership: Membership(membership._member))
    shares = blocking(AsyncGroup.shares)
    wait_for = blocking(AsyncGroup.wait_for)
    remove = blocking(AsyncGroup.remove)
