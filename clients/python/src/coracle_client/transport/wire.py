"""The interface to an HTTP library. It is all that differs between sync and asyncio."""

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import NamedTuple, Protocol

from ..clock import now
from ..errors import CoracleError, TlsError, UnreachableError
from ..runtime.signal import Signal
from .endpoints import Route
from .response import Response
from .tls import tls_rejection

ATTEMPT_TIMEOUT = 6.0
_PROGRESS_BYTES = 1 << 20
MAX_IDLE_CONNECTIONS = 256
"""How many unused connections a pool keeps. The number in use has no limit."""


class Reminder(NamedTuple):
    """A function to call if an attempt is still running at the time `due`."""

    due: float
    callback: Callable[[], object]


@dataclass(slots=True, repr=False)
class Attempt:
    """One HTTP request to one endpoint."""

    route: Route
    method: str
    target: str
    headers: dict[str, str]
    body: bytes | None
    timeout: float
    """The limit for connecting, sending and reading the whole response."""
    connect_timeout: float
    aborts: Sequence[Signal]
    """Any of these makes the attempt fail immediately."""
    is_stream: bool = False
    reminders: tuple[Reminder, ...] = ()
    call_deadline: float = 0.0
    """Until this time, a large response that keeps arriving extends `timeout`."""

    def extension(self, received: int, part: int) -> float:
        """Returns the least time left for a body of `received` bytes that grows by `part` bytes."""
        if (received + part) // _PROGRESS_BYTES == received // _PROGRESS_BYTES:
            return 0.0
        return min(ATTEMPT_TIMEOUT, self.call_deadline - now())


class Body(Protocol):
    """The body of a streaming response."""

    async def read(
        self, timeout: float, aborts: Sequence[Signal], reminders: Sequence[Reminder] = ()
    ) -> bytes:
        """Returns the next bytes, or none at the end. Raises `UnreachableError` on failure."""

    def close(self) -> None: ...


class Wire(Protocol):
    async def exchange(self, attempt: Attempt) -> Response:
        """Makes exactly one attempt. Raises `UnreachableError` or `TlsError` on failure."""

    async def wait(self, signals: Sequence[Signal], timeout: float) -> None:
        """Returns when a signal is set or the timeout has passed."""

    async def close(self) -> None: ...


def failure(route: Route, error: BaseException, *, may_have_sent: bool) -> CoracleError:
    """Converts an exception of a socket or an HTTP library."""
    if rejection := tls_rejection(error):
        return TlsError(f"TLS with {route.endpoint} failed: {rejection}")
    if isinstance(error, TimeoutError):
        detail = "timed out"
    elif isinstance(error, EOFError):
        detail = "the connection was closed"
    elif isinstance(error, OSError):
        detail = str(error) or type(error).__name__
    else:
        # Parser errors quote the response, which may echo the request's credentials.
        detail = f"the HTTP response is incomplete or invalid ({type(error).__name__})"
    if may_have_sent:
        route.is_broken = route.last_response > -math.inf and not isinstance(error, TimeoutError)
        return UnreachableError(f"no complete response from {route.endpoint}: {detail}", "unknown")
    return UnreachableError(
        f"cannot connect to {route.endpoint}: {detail}; check the URL and that the node is running"
    )
