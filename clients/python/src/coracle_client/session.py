"""Sessions: lifetimes that several keys and claims can share."""

from datetime import timedelta
from typing import Literal, Self

from .claim import BRIEF_WAIT
from .clock import now
from .errors import CoracleError, InvalidError
from .keepalive import KeepAlive
from .lease import AsyncLossEvent, LossEvent
from .runtime.blocking import blocking


class BaseSession:
    def __init__(self, keepalive: KeepAlive) -> None:
        self._keepalive = keepalive
        self.id = keepalive.id

    @property
    def state(self) -> Literal["active", "suspended", "lost"]:
        """A session is `suspended` while it is still valid but its renewals do not succeed."""
        if self._keepalive.loss():
            return "lost"
        return "suspended" if self._keepalive.is_suspended else "active"

    @property
    def valid_for(self) -> timedelta:
        """How long the session is certain to last without another renewal."""
        left = 0.0 if self._keepalive.loss() else self._keepalive.valid_until - now()
        return timedelta(seconds=max(left, 0.0))

    def check(self) -> None:
        """Raises `SessionLostError` if the session has ended. It sends no request."""
        self._keepalive.check()

    def report(self, percent: int, note: str | None = None) -> None:
        """Sets the progress for `stall_after`. It is sent after the next renewal."""
        # An invalid report would only fail in the background.
        if type(percent) is not int or not 0 <= percent <= 100:
            raise InvalidError(f"percent must be an int from 0 to 100, not {percent!r}")
        if note is not None and not (
            isinstance(note, str) and note.isprintable() and len(note.encode()) <= 512
        ):
            raise InvalidError("note must be one line of text of at most 512 bytes")
        self._keepalive.progress = {"percent": percent, "note": note}

    async def _close(self) -> None:
        keepalive = self._keepalive
        keepalive.close()
        if keepalive.loss() == "closed":
            await keepalive.engine.wait(keepalive.task.done, keepalive.outlasted)
            if keepalive.task.done.is_set:
                keepalive.task.result()

    async def _leave(self, error: BaseException | None) -> None:
        keepalive = self._keepalive
        if keepalive.engine.is_orphaned:
            return
        if not isinstance(error, Exception | None):
            keepalive.close()
            if not isinstance(error, GeneratorExit):
                await keepalive.engine.wait(keepalive.task.done, timeout=BRIEF_WAIT)
            return
        reason = keepalive.loss()
        try:
            await self._close()
        except CoracleError:
            if error is None:
                raise
        if error is None and reason and reason != "closed":
            raise keepalive.error(reason)

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.id} {self.state}>"


class AsyncSession(BaseSession):
    """A session that is renewed in the background.

    Leaving its block closes it, and raises `SessionLostError` if it was lost before.
    """

    @property
    def lost(self) -> AsyncLossEvent:
        return AsyncLossEvent(self._keepalive)

    async def close(self) -> None:
        """Ends the session, which releases its claims and deletes its keys.

        A block that runs under one of the claims is notified. If it is still running after two
        seconds, this logs a warning and returns, and the session ends with the block or its TTL.
        """
        await self._close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, _: object, error: BaseException | None, __: object) -> None:
        await self._leave(error)


class Session(BaseSession):
    """The blocking form of `AsyncSession`."""

    @property
    def lost(self) -> LossEvent:
        return LossEvent(self._keepalive)

    close = blocking(AsyncSession.close)

    def __enter__(self) -> Self:
        return self

    __exit__ = blocking(AsyncSession.__aexit__)


def keepalive_of(session: BaseSession) -> KeepAlive:
    """Returns the state of a `session` argument, which must still be valid."""
    if not isinstance(session, BaseSession):
        raise InvalidError(f"session must come from client.session(), not {type(session).__name__}")
    session.check()
    return session._keepalive


def session_id(session: BaseSession | None) -> str | None:
    return None if session is None else keepalive_of(session).id
