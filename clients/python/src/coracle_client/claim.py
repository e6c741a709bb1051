"""The life of a claim, from before its first request until its release is confirmed."""

import asyncio
import os
import unicodedata
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from types import FrameType
from typing import Any

from .errors import (
    ClaimLostError,
    ClosedError,
    CoracleError,
    LossReason,
    NotAcquiredError,
    ProblemError,
    UnreachableError,
    has_code,
)
from .generated import codes
from .generated.models import Blocker, SessionRenewed
from .keepalive import SESSION_GONE, KeepAlive
from .lease import Lease
from .nesting import Nesting
from .runtime.background import Task, Work
from .runtime.engine import Engine
from .runtime.log import log
from .runtime.signal import Signal
from .session_name import default_session_name
from .transport.request import Request, write
from .transport.response import Response
from .transport.retry import Transport, wait_steps
from .value import Value

BUSY = (codes.LOCK_HELD, codes.PERMITS_EXHAUSTED, codes.NOT_ELECTED, codes.BARRIER_WAITING)
ALREADY_ENDED = (codes.CLAIM_ENDED, codes.NOT_HOLDER, codes.NOT_LEADER, *SESSION_GONE)

BRIEF_WAIT = 1.0
"""How long a cancelled or failed caller waits for its cleanup, which then continues without it."""


def comparable(name: str) -> str:
    """Removes at least everything that the server's normalization of names can change."""
    if name.isascii():
        return name.replace(" ", "")
    return "".join(
        it
        for it in unicodedata.normalize("NFD", name)
        if unicodedata.category(it)[0] not in "CMZ" and it not in "\u115f\u1160\u3164\uffa0"
    )


@dataclass(frozen=True)
class ClaimTarget:
    """What to claim, and the requests that do so."""

    family: str
    names: tuple[str, ...]
    acquire: tuple[str, str]
    """The method and path."""
    releases: Sequence[tuple[str, str]]
    query: Mapping[str, object] = field(default_factory=dict)
    body: Value | None = None
    item: str | None = None
    """The ID of a barrier party or group member. Other claims have a fencing token instead."""

    def __str__(self) -> str:
        return ", ".join(f"{self.family}/{name}" for name in self.names)

    @property
    def objects(self) -> frozenset[tuple[str, str]]:
        return frozenset((self.family, comparable(name)) for name in self.names)

    def spawn_release[T](self, engine: Engine, work: Work[T]) -> Task[T]:
        """Starts a release, which new claims of the same objects wait for."""
        task = engine.background.spawn(work, f"the release of {self}")
        engine.pending_releases[task.done] = self.objects
        task.done.subscribe(lambda: engine.pending_releases.pop(task.done, None))
        return task


class Claim(Lease):
    def __init__(
        self, engine: Engine, target: ClaimTarget, session: KeepAlive, owns_session: bool
    ) -> None:
        super().__init__(engine)
        self.target, self.session, self._owns_session = target, session, owns_session
        self.token: int | None = None
        self.generation: int | None = None
        self.is_unfinished = target.family == "barriers"
        """Whether a release must not count as finished work. A party is inside before it knows."""
        self.grant: Response
        self.nesting = Nesting()
        self._name = os.urandom(16).hex()
        self._needs_release = True
        self._objects = target.objects
        self._release: Task[bool] | None = None
        self._block_left = Signal()

    @classmethod
    async def acquire(
        cls,
        engine: Engine,
        transport: Transport,
        target: ClaimTarget,
        wait: float,
        session: KeepAlive | str | None,
        aborts: Sequence[Signal] = (),
        abandoned: Signal | None = None,
        nesting: Nesting | None = None,
        started: Signal | None = None,
    ) -> Claim:
        """Waits for the grant. `session` is a session to share, or the TTL of one to open.

        The caller sets `abandoned` if it is interrupted before it has passed the claim on.
        `started` is set once the claim has its session.
        """
        engine.check_open()
        await wait_for_releases(engine, transport, target)
        if isinstance(session, KeepAlive):
            claim = cls(engine, target, session, owns_session=False)
        else:
            settings = {"ttl": session, "name": default_session_name()}
            opened = await KeepAlive.open(engine, transport, settings, aborts)
            claim = cls(engine, target, opened, owns_session=True)
        try:
            claim.nesting = nesting or claim.nesting
            if started:
                started.set()
            if abandoned:
                abandoned.subscribe(claim.abandon)
            await claim._wait_for_grant(transport, wait, aborts)
            return claim
        except BaseException as error:
            if engine.is_orphaned:
                raise
            released = claim.start_release().done
            if not isinstance(error, GeneratorExit):
                is_answered = isinstance(error, NotAcquiredError | ProblemError)
                limit = transport.timeout if is_answered else BRIEF_WAIT
                await transport.wire.wait((released,), limit)
            raise

    def request(self, method: str, path: str, query: Mapping[str, object]) -> Request:
        request = write(method, path, {"session": self.session.id, **query})
        if not self.session.is_private:
            request.headers["Coracle-Claim"] = self._name
        return request

    def release_request(self, method: str, path: str) -> Request:
        query = {"token": self.token, "generation": self.generation}
        return self.request(method, path, {**query, "failed": self.is_unfinished or None})

    def enter_block(self, frame: FrameType | None = None) -> None:
        """Keeps `close()` from ending the claim before its release starts.

        `frame` runs the block's `with` statement.
        """
        if self._release is None:
            self.session.open_blocks.add(self._block_left)
            # Closing may not have seen this block.
            if self.engine.closed.is_set or self.session.loss() == "closed":
                self.abandon()
                self.engine.notice_close()
                raise self.error("closed")
            # A shared session also holds claims of other threads, which this block never delays.
            if frame and self._owns_session and self.target.family == "locks":
                self._block_left.subscribe(self.engine.lock_blocks.add(self, frame))

    def abandon(self) -> None:
        """Starts the release for a caller that cannot wait for it."""
        if not self.engine.is_orphaned:
            self.start_release()

    def start_release(self, *, is_needed: bool = True) -> Task[bool]:
        """Ends the claim in the background. The result is whether it was still held."""
        if self._release is None:
            self._needs_release &= is_needed
            self.end(self.loss() or "released")
            self.session.open_blocks.discard(self._block_left)
            self._block_left.set()
            self.nesting = Nesting()
            self.session.expects_end = self.session.is_private
            self._release = self.target.spawn_release(self.engine, self._send_releases)
        return self._release

    async def release(self, timeout: float | None = None) -> None:
        """Waits for the release, and raises `ClaimLostError` if the claim had been lost."""
        reason = self.loss()
        if self.engine.is_orphaned or (reason == "released" and self._is_release_done):
            return
        task = self.start_release()
        if reason and reason != "released":
            await self.engine.wait(task.done, timeout=BRIEF_WAIT)
            raise self.error(reason)
        await self.engine.wait(task.done, timeout=timeout or self.engine.config.timeout)
        if not task.done.is_set:
            raise self._unconfirmed()
        if not task.result():
            raise self.error("revoked")

    async def transfer(self, request: Request) -> None:
        # A renewal that overtakes the response must not take the transfer for a loss.
        self.session.observers.pop(self._on_renewal, None)
        self.session.expects_end = self.session.is_private
        try:
            await self.engine.caller.send(request)
        except BaseException as error:
            if isinstance(error, CoracleError) and error.effect == "none" and not self.loss():
                self.session.observers[self._on_renewal] = None
                self.session.expects_end = False
            else:
                self.end("revoked")
                self.start_release()
            raise
        self.start_release(is_needed=False)

    def error(self, reason: LossReason) -> CoracleError:
        cause = self.session.cause if reason == "expired" else self.cause
        return ClaimLostError(str(self.target), reason, cause)

    def listen(self) -> None:
        self.session.listen()

    @property
    def _is_release_done(self) -> bool:
        return self._release is not None and self._release.done.is_set

    def _expiry(self) -> LossReason | None:
        return self.session.loss()

    async def _wait_for_grant(
        self, transport: Transport, wait: float, aborts: Sequence[Signal]
    ) -> None:
        target, session = self.target, self.session
        for step, is_last in wait_steps(wait):
            query = {**target.query, "keep": bool(wait) or None, "generation": self.generation}
            request = self.request(*target.acquire, query)
            request.wait = step
            if enclosing := self.nesting.header(session.id):
                request.headers["Coracle-Within"] = enclosing
            if target.body:
                request.with_value(target.body)
            try:
                response = await transport.send(request, aborts=(session.ended, *aborts))
            except CoracleError as error:
                raise self._explain(error, has_waited=bool(wait)) from None
            fields = _fields(response)
            if target.family == "barriers":
                self.generation = fields.get("generation")
            if response.status != 202:
                self.accept(response)
                return
            if is_last:
                raise not_acquired(target, fields)

    def _explain(self, error: CoracleError, *, has_waited: bool) -> CoracleError:
        if has_code(error, *SESSION_GONE):
            self.session.end("expired")
        if not self.engine.closed.is_set and (reason := self.session.loss()):
            lost = self.session.error(reason)
            lost.effect = error.effect
            return lost
        if isinstance(error, ProblemError) and error.effect == "none":
            self._needs_release = has_waited and error.code != codes.BARRIER_BROKEN
            if error.code in BUSY:
                return not_acquired(self.target, error.members)
        return error

    def accept(self, response: Response) -> None:
        """Takes the grant, and raises an error if it is no longer valid."""
        fields = _fields(response)
        self.grant = response
        if self._owns_session:
            self.session.known_revision = response.revision or 0
        if self.target.item is None:
            # Locks that are acquired together share one token.
            items = fields.get("items")
            first = items[0] if isinstance(items, list) and items else fields
            token = first.get("token") if isinstance(first, dict) else None
            if type(token) is not int:
                raise response.unexpected()
            self.token = token
        self.session.observers[self._on_renewal] = None
        self.session.ended.subscribe(self._on_session_end)
        self.ended.subscribe(self._detach)
        if renewal := self.session.last_renewal:
            self._on_renewal(renewal)
        self.engine.check_open()
        if self.loss() != "revoked":
            self.session.check()
        self.check()

    def _on_renewal(self, renewed: SessionRenewed) -> None:
        item, granted = self.target.item, self.grant.revision or self.token or 0
        for lost in renewed.lost:
            if item is None:
                is_ours = lost.token == self.token
            else:
                is_ours = lost.revision > granted and comparable(lost.item or "") == comparable(
                    item
                )
            if is_ours and (lost.family, comparable(lost.name)) in self._objects:
                self.end("revoked")
        # A node that is behind the grant does not list the hold yet.
        if item is None and renewed.revision >= granted:
            held = {
                (it.family, comparable(it.name)) for it in renewed.holds if it.token == self.token
            }
            if not self._objects <= held:
                self.end("revoked")
        if self.loss() == "revoked":
            log.warning("%s", self.error("revoked"))
        # The session has nothing left to hold, and the application may never release a lost claim.
        if self._owns_session and len(self._objects) == 1 and self.loss() == "revoked":
            self.session.close()

    def _on_session_end(self) -> None:
        reason = self.loss()
        if reason and self.session.is_private and reason not in ("closed", "released"):
            log.warning("%s", self.error(reason))

    def _detach(self) -> None:
        self.session.observers.pop(self._on_renewal, None)
        self.session.ended.unsubscribe(self._on_session_end)

    async def _send_releases(self) -> bool:
        releases = self.target.releases if self._needs_release else ()
        try:
            was_held = await self._send_all(releases)
            if self.session.is_private:
                self.session.end("released")
            return was_held
        finally:
            if self._owns_session:
                self.session.close()

    async def _send_all(self, releases: Sequence[tuple[str, str]]) -> bool:
        if len(releases) == 1:
            return await self._send_release(*releases[0])
        sends = (self._send_release(*it) for it in releases)
        results = await asyncio.gather(*sends, return_exceptions=True)
        for result in results:
            if isinstance(result, BaseException):
                raise result
        return all(results)

    async def _send_release(self, method: str, path: str) -> bool:
        try:
            request = self.release_request(method, path)
            await self.engine.keepalive.persist(request, (self.session.ended,))
        except ProblemError as error:
            if error.code in ALREADY_ENDED or error.status == 404:
                return False
            raise
        except ClosedError:
            # Closing a session releases its claims too, and a private one ends with its claim.
            if self.session.loss() not in ("closed", "revoked"):
                raise self._unconfirmed() from None
        return True

    def _unconfirmed(self) -> UnreachableError:
        message = f"the release of {self.target} was not confirmed; it ends with its session"
        return UnreachableError(message, "unknown")


def _fields(response: Response) -> dict[str, Any]:
    fields = response.json()
    if not isinstance(fields, dict):
        raise response.unexpected()
    return fields


def not_acquired(target: ClaimTarget, fields: Mapping[str, Any]) -> NotAcquiredError:
    blockers = [Blocker.decode(it) for it in fields.get("blockers") or ()]
    if target.family == "barriers":
        why = f"{fields.get('waiting')} of {fields.get('parties')} parties have arrived"
    else:
        others = [it.owner or f"session {it.session}" for it in blockers[:3]]
        why = f"it is blocked by {', '.join(others)}" if others else "it is not available"
    return NotAcquiredError(f"the wait for {target} has ended: {why}", blockers)


async def wait_for_releases(engine: Engine, transport: Transport, target: ClaimTarget) -> None:
    """Lets this client's earlier releases of the same objects finish, so that none arrives late."""
    for done, objects in engine.pending_releases.copy().items():
        if not objects.isdisjoint(target.objects):
            await transport.wire.wait((done, engine.closed), transport.timeout)
            engine.check_open()
            if not done.is_set:
                raise UnreachableError(f"an earlier release of {target} is still unconfirmed")
