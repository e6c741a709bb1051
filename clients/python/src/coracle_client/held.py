"""What locks, semaphores and elections share: acquiring, and the block that holds the grant."""

import functools
import inspect
import sys
from collections.abc import Awaitable, Callable, Coroutine
from types import FrameType
from typing import Any, Self

from .block_scope import Scopes, find_block, scopes_of
from .claim import BRIEF_WAIT, Claim, ClaimTarget
from .clock import now
from .duration import Duration, milliseconds, wait_seconds
from .errors import CoracleError, InvalidError, NotAcquiredError, SessionLostError, has_code
from .fence import FencingToken
from .first_try import FirstTry, can_try
from .keepalive import DEFAULT_TTL, SESSION_GONE
from .lease import AsyncLossEvent, CancelOnLoss, LossEvent
from .nesting import Nesting
from .runtime.blocking import blocking, run
from .runtime.engine import Core
from .runtime.log import log
from .runtime.signal import Signal
from .session import BaseSession, keepalive_of
from .transport.request import segment, write
from .transport.retry import Backoff, is_temporary


class ClaimOptions:
    """The validated arguments that every kind of claim takes."""

    def __init__(
        self,
        wait: Duration | None,
        ttl: Duration | None,
        session: BaseSession | None,
        within: BaseHeld | None = None,
    ) -> None:
        if ttl is not None and session is not None:
            raise InvalidError("pass either ttl or session, because a session has its own TTL")
        if within is not None and not (
            isinstance(within, BaseHeld) and within._claim.target.family == "locks"
        ):
            raise InvalidError(f"within must be a held lock, not {within!r}")
        self._within = within._claim if within else None
        self.wait = wait_seconds(wait)
        self.ttl = milliseconds(DEFAULT_TTL if ttl is None else ttl, "ttl")
        self._session = session

    async def acquire(
        self, core: Core, target: ClaimTarget, abandoned: Signal | None = None
    ) -> Claim:
        engine = core.engine
        engine.check_open()
        session = self.ttl if self._session is None else keepalive_of(self._session)
        nesting = engine.lock_blocks.nesting(self._within) if target.family == "locks" else None
        wait, end, started, backoff = self.wait, now() + self.wait, Signal(), Backoff()
        # A leader that has lost its term in an outage campaigns again before it can open a session.
        if target.family == "elections" and engine.caller.routes.affinity.chosen.header:
            started.set()
        if isinstance(session, str) and can_try(target):
            try:
                first_try = FirstTry(engine, target, session)
                return await first_try.acquire(abandoned, nesting or Nesting())
            except CoracleError as error:
                # The session may have ended before the grant arrived.
                is_lost = isinstance(error, SessionLostError) or has_code(error, *SESSION_GONE)
                if not (wait and (is_lost or isinstance(error, NotAcquiredError))):
                    raise
            wait = max(end - now(), 0.001)

        while True:
            try:
                return await Claim.acquire(
                    engine, engine.caller, target, wait, session, (), abandoned, nesting, started
                )
            except CoracleError as error:
                # A waiter holds nothing, so it can start over. A party has broken its barrier.
                is_waiter = started.is_set and self._session is None and target.family != "barriers"
                if not (is_waiter and now() < end and _may_pass(error)):
                    raise
                log.warning("the wait for %s starts over: %s", target, error)
                pause = min(backoff.next(error), max(end - now(), 0.001))
            await engine.wait(engine.closed, timeout=pause)
            wait = max(end - now(), 0.0)


def _may_pass(error: CoracleError) -> bool:
    if isinstance(error, SessionLostError):
        return error.reason not in ("closed", "forked", "exiting")
    return is_temporary(error) or has_code(error, *SESSION_GONE)


async def leave_block(claim: Claim, error: BaseException | None) -> None:
    """Releases the claim. An exception from the block takes precedence over a failure here."""
    if isinstance(error, GeneratorExit):  # A coroutine that is being destroyed cannot wait.
        claim.abandon()
        return
    try:
        await claim.release(None if isinstance(error, Exception | None) else BRIEF_WAIT)
    except CoracleError:
        if error is None:
            raise


class BaseHeld:
    def __init__(self, claim: Claim) -> None:
        assert claim.token is not None
        self._claim = claim
        self.token: int = claim.token
        """The fencing token, which is greater than those of all earlier grants."""
        self.session_id = claim.session.id

    @property
    def fence(self) -> FencingToken:
        """The claim in a form that can be passed to another process."""
        return FencingToken(self._claim.target.family, self._claim.target.names, self.token)

    def check(self) -> None:
        """Raises `ClaimLostError` if the claim is no longer held. It sends no request."""
        self._claim.check()

    def _only_path(self) -> str:
        target = self._claim.target
        if len(target.names) > 1:
            raise InvalidError("locks that were acquired together cannot be transferred")
        return f"/v1/{target.family}/{segment(target.names[0])}"

    def __repr__(self) -> str:
        state = self._claim.loss() or "held"
        return f"<{type(self).__name__} {self._claim.target} token={self.token} {state}>"


class AsyncHeld(BaseHeld):
    """A granted claim, which is renewed until it is released or lost.

    If it is lost inside `async with`, the block is cancelled and raises `ClaimLostError`.
    """

    @property
    def lost(self) -> AsyncLossEvent:
        return AsyncLossEvent(self._claim)

    async def release(self) -> None:
        """Releases the claim, even if interrupted. Raises `ClaimLostError` if it had been lost."""
        await self._claim.release()

    async def transfer(self, to: str) -> None:
        """Passes the claim to the session with the ID `to`. If that is rejected, it stays held."""
        self.check()
        query = {"session": self.session_id, "token": self.token, "to": to}
        request = write("POST", f"{self._only_path()}/transfer", query)
        await self._claim.transfer(request)

    async def __aenter__(self) -> Self:
        return self._enter(sys._getframe(1))

    def _enter(self, frame: FrameType) -> Self:
        self._claim.enter_block(frame)
        self._guard = CancelOnLoss(self._claim)
        return self

    async def __aexit__(self, _: object, error: BaseException | None, __: object) -> None:
        await leave_block(self._claim, self._guard.finish(error))


class Held(BaseHeld):
    """A granted claim, which is renewed until it is released or lost.

    A thread cannot be cancelled, so long work must call `check()` or watch `lost`. If the claim
    was lost inside `with`, leaving the block raises `ClaimLostError`.
    """

    @property
    def lost(self) -> LossEvent:
        return LossEvent(self._claim)

    release = blocking(AsyncHeld.release)
    transfer = blocking(AsyncHeld.transfer)

    def __enter__(self) -> Self:
        self._claim.enter_block(sys._getframe(1))
        return self

    def __exit__(self, _: object, error: BaseException | None, __: object) -> None:
        try:
            run(leave_block(self._claim, error))
        except BaseException:
            self._claim.abandon()  # An interrupt may have come before the release started.
            raise


class _Claimable[T]:
    def __init__(self, core: Core, target: ClaimTarget, options: ClaimOptions) -> None:
        self._core, self._target, self._options = core, target, options
        self._entered: dict[T, Scopes] = {}
        """Where each open block was entered, so that blocks can share this object."""

    def _pop(self, caller: FrameType) -> T:
        """Removes the block that `caller` is leaving."""
        blocks = self._entered.copy()
        held = find_block(blocks, scopes_of(caller))
        if held is None:
            raise InvalidError(
                f"cannot tell which of the {len(blocks)} open blocks of {self._target} is ending: "
                "use a `with` statement, or `acquire()` and `release()`"
            )
        # No call follows the change, because Python raises `KeyboardInterrupt` at calls.
        del self._entered[held]
        return held


def _is_lazy(function: Callable[..., object]) -> bool:
    """Returns whether the body would run only after the call has released the claim."""
    tests = (inspect.iscoroutinefunction, inspect.isgeneratorfunction, inspect.isasyncgenfunction)
    return any(test(it) for it in (function, inspect.unwrap(function)) for test in tests)


def _finished[T](result: T) -> T:
    """Rejects the result of a decorated function if its code has yet to run."""
    if inspect.iscoroutine(result):
        result.close()
    elif not (inspect.isgenerator(result) or inspect.isasyncgen(result)):
        return result
    raise InvalidError(
        f"the decorated function returned {result!r}, which would run after the release: "
        "hold the claim in a block inside it"
    )


class AsyncClaimable[A: AsyncHeld](_Claimable[A]):
    """Something to acquire with `async with`, or with `acquire()`. Each use is a new claim."""

    _held: type[A]

    async def acquire(self) -> A:
        """Waits for the grant. Raises `NotAcquiredError` at the end of the wait."""
        return self._held(await self._options.acquire(self._core, self._target))

    def __call__[**P, T](
        self, function: Callable[P, Awaitable[T]]
    ) -> Callable[P, Coroutine[Any, Any, T]]:
        """As a decorator, it holds a claim during each call of an async function."""
        if not inspect.iscoroutinefunction(function):
            raise InvalidError(f"only an async function can be decorated, not {function!r}")

        @functools.wraps(function)
        async def call(*args: P.args, **kwargs: P.kwargs) -> T:
            async with self:
                result: T = await function(*args, **kwargs)
                return _finished(result)

        return call

    async def __aenter__(self) -> A:
        caller = sys._getframe(1)
        block = scopes_of(caller)
        held = (await self.acquire())._enter(caller)
        self._entered[held] = block
        return held

    async def __aexit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        await self._pop(sys._getframe(1)).__aexit__(kind, error, trace)


class Claimable[H: Held](_Claimable[H]):
    """Something to acquire with `with`, or with `acquire()`. Each use is a new claim."""

    _held: type[H]

    def acquire(self) -> H:
        """Waits for the grant. Raises `NotAcquiredError` at the end of the wait."""
        return self._acquire(None)

    def __call__[**P, T](self, function: Callable[P, T]) -> Callable[P, T]:
        """As a decorator, it holds a claim during each call of a function."""
        if not callable(function) or _is_lazy(function):
            raise InvalidError(
                f"only a plain function can be decorated, but {function!r} is not one, or wraps a "
                "generator or an async function: hold the claim in a block inside it"
            )

        @functools.wraps(function)
        def call(*args: P.args, **kwargs: P.kwargs) -> T:
            with self:
                return _finished(function(*args, **kwargs))

        return call

    def __enter__(self) -> H:
        return self._acquire(sys._getframe(1))

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        held = None
        try:
            held = self._pop(sys._getframe(1))
            held.__exit__(kind, error, trace)
        except BaseException:
            (held or self._pop(sys._getframe(1)))._claim.abandon()
            raise

    def _acquire(self, caller: FrameType | None) -> H:
        # A grant that an interrupt keeps from reaching the caller would be renewed forever.
        abandoned = Signal()
        try:
            held = self._held(run(self._options.acquire(self._core, self._target, abandoned)))
            if caller:
                block = scopes_of(caller)
                held._claim.enter_block(caller)
                self._entered[held] = block
            return held
        except BaseException:
            abandoned.set()
            raise
