"""Takes a free lock or permit with one request, which also opens its private session."""

from datetime import timedelta

from .claim import (
    ALREADY_ENDED,
    BRIEF_WAIT,
    BUSY,
    Claim,
    ClaimTarget,
    not_acquired,
    wait_for_releases,
)
from .duration import seconds
from .errors import CoracleError, ProblemError
from .keepalive import KeepAlive
from .model import Model
from .nesting import Nesting
from .runtime.background import Task
from .runtime.engine import Engine
from .runtime.signal import OnAny, Signal
from .session_name import default_session_name
from .transport.request import write


def can_try(target: ClaimTarget) -> bool:
    return target.family in ("locks", "semaphores") and len(target.names) == 1


class _Grant(Model):
    session: str
    token: int
    valid_for: timedelta


class FirstTry:
    def __init__(self, engine: Engine, target: ClaimTarget, ttl: str) -> None:
        self._engine = engine
        self._target = target
        self._ttl = seconds(ttl, "ttl")
        # A private session has no name, so other clients see the holder only by its owner.
        owner = target.query.get("owner") or default_session_name()
        self._request = write(*target.acquire, {**target.query, "owner": owner, "ttl": ttl})
        self._undoing: Task[None] | None = None

    async def acquire(self, abandoned: Signal | None, nesting: Nesting) -> Claim:
        """Raises `NotAcquiredError` if the object is not free. See also `Claim.acquire`."""
        engine = self._engine
        await wait_for_releases(engine, engine.caller, self._target)
        self._request.headers["Idempotency-Key"] = engine.caller.keys.generate()
        if enclosing := nesting.header(""):
            self._request.headers["Coracle-Within"] = enclosing

        claim = None
        try:
            # Closing must not finish before it has released a grant that is in transit.
            with OnAny((engine.closed,), self._undo):
                response = await engine.caller.send(self._request)
                grant = response.decode(_Grant)
                session = KeepAlive(engine, grant.session, self._ttl, grant.valid_for, response)
                session.is_private = True
                claim = Claim(engine, self._target, session, owns_session=True)
            claim.nesting = nesting
            if abandoned:
                abandoned.subscribe(claim.abandon)
            claim.accept(response)
            return claim
        except BaseException as error:
            if isinstance(error, ProblemError) and error.code in BUSY and error.effect == "none":
                raise not_acquired(self._target, error.members) from None
            has_no_effect = isinstance(error, CoracleError) and error.effect == "none"
            if engine.is_orphaned or (has_no_effect and not claim):
                raise

            cleanup = claim.start_release() if claim else self._undo()
            if not isinstance(error, GeneratorExit):
                await engine.wait(cleanup.done, timeout=BRIEF_WAIT)
            raise

    def _undo(self) -> Task[None]:
        if self._undoing is None:
            self._undoing = self._target.spawn_release(self._engine, self._release_any_grant)
        return self._undoing

    async def _release_any_grant(self) -> None:
        """Repeats the request, which returns the session of an attempt that has taken effect."""
        transport = self._engine.keepalive
        try:
            grant = (await transport.send(self._request, timeout=self._ttl)).decode(_Grant)
            query = {"session": grant.session, "token": grant.token}
            await transport.send(write(*self._target.releases[0], query), timeout=self._ttl)
        except ProblemError as error:
            if error.code not in (*BUSY, *ALREADY_ENDED):
                raise
