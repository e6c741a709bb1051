"""The errors that the client raises. Each one reports whether the call may have taken effect."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, Literal

if TYPE_CHECKING:
    from .generated.models import Blocker

Effect = Literal["none", "unknown"]
LossReason = Literal[
    "expired",
    "out_of_time",
    "time_limit",
    "closed",
    "revoked",
    "released",
    "unauthenticated",
    "forbidden",
    "forked",
    "exiting",
]

_LOSS_REASONS: Mapping[LossReason, str] = {
    "expired": "the server reported that the session has expired",
    "out_of_time": "no renewal succeeded in time",
    "time_limit": "its handler has exceeded the time limit",
    "closed": "it was closed by this client",
    "revoked": "it was broken, removed or given to another client",
    "released": "it was already released",
    "unauthenticated": "the credentials are no longer accepted",
    "forbidden": "the caller's roles, or a proxy, no longer allow it",
    "forked": "it belongs to the parent process",
    "exiting": "the interpreter is exiting",
}
SWITCHED = "the client has switched to another cluster"
UPGRADE_ADVICE = "if the server is older than this library, upgrade the server"
_UNKNOWN_TO_SERVER = ("unknown_parameter", "route_not_found")
_STANDARD_MEMBERS = frozenset({"type", "title", "status", "code", "retry", "effect", "detail"})


def _explain(reason: LossReason, cause: str) -> str:
    if cause == SWITCHED:
        return cause
    return f"{_LOSS_REASONS[reason]}: {cause}" if cause else _LOSS_REASONS[reason]


class CoracleError(Exception):
    """The base class of all errors of this package."""

    effect: Effect
    """`none` if the call changed nothing, or `unknown` if it may have been applied."""
    retry_after: float = 0.0
    """The response's `Retry-After` in seconds, or 0."""

    def __init__(self, message: str, effect: Effect = "none") -> None:
        super().__init__(message)
        self.effect = effect

    def __str__(self) -> str:
        suffix = " (the call may have taken effect)" if self.effect == "unknown" else ""
        return super().__str__() + suffix

    def __reduce__(self) -> tuple[Any, ...]:
        # The default would call the subclass's constructor with the message.
        return BaseException.__new__, (type(self), *self.args), self.__dict__


class ProblemError(CoracleError):
    """The server rejected the request. Compare `code` with the constants in `codes`."""

    def __init__(self, document: Mapping[str, Any]) -> None:
        self.code = str(document["code"])
        status = document.get("status")
        self.status = status if isinstance(status, int) else 0
        self.retry = str(document.get("retry", "never"))
        self.detail = str(document.get("detail") or document.get("title") or "")
        self.members = {k: v for k, v in document.items() if k not in _STANDARD_MEMBERS}
        """The other fields of the problem document, such as `current_revision`."""
        effect: Effect = "none" if document.get("effect") == "none" else "unknown"
        is_unknown = self.code in _UNKNOWN_TO_SERVER or "unknown field" in self.detail
        advice = f"; {UPGRADE_ADVICE}" if is_unknown else ""
        super().__init__(f"{self.code}: {self.detail}{advice}", effect)


class UnreachableError(CoracleError):
    """No node returned a complete response before the timeout."""


class NotAcquiredError(CoracleError):
    """A lock, permit, leadership or barrier was not available before the end of the wait."""

    def __init__(self, message: str, blockers: Sequence[Blocker] = ()) -> None:
        super().__init__(message)
        self.blockers = blockers
        """The holders, and the waiters that were ahead in the wait queue."""


class ClaimLostError(CoracleError):
    """A lock, permit, leadership or delivery is no longer held. Stop the work that it protects."""

    def __init__(self, what: str, reason: LossReason, cause: str = "") -> None:
        super().__init__(f"{what} is not held: {_explain(reason, cause)}")
        self.reason = reason


class SessionLostError(CoracleError):
    """A session has ended permanently. Open a new one to continue."""

    def __init__(self, session: str, reason: LossReason, cause: str = "") -> None:
        super().__init__(f"session {session} has ended: {_explain(reason, cause)}")
        self.reason = reason


class InvalidError(CoracleError, ValueError):
    """An argument or a setting is invalid."""


class TlsError(CoracleError):
    """A certificate was rejected, or the endpoint does not use TLS."""


class ProtocolError(CoracleError):
    """The response is not one of Coracle's, for example a redirect or an HTML page."""


class ClosedError(CoracleError):
    """The client has been closed."""

    def __init__(self, message: str = "the client is closed", effect: Effect = "none") -> None:
        super().__init__(message, effect)


def has_code(error: BaseException | None, *codes: str) -> bool:
    """Returns whether `error` is a rejection with one of the error codes."""
    return isinstance(error, ProblemError) and error.code in codes
