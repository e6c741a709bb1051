"""Sends a call: retries it with one idempotency key, and fails over between the endpoints."""

import contextlib
import math
import random
from collections.abc import Awaitable, Callable, Iterator, Sequence
from functools import partial

from ..call_timeout import current_timeout
from ..clock import now
from ..duration import milliseconds
from ..errors import (
    ClosedError,
    CoracleError,
    Effect,
    ProblemError,
    ProtocolError,
    TlsError,
    UnreachableError,
    has_code,
)
from ..generated import codes
from ..runtime.log import log
from ..runtime.signal import OnAny, Signal, any_set
from .credentials import Credentials
from .endpoints import Route
from .idempotency import IdempotencyKeys
from .request import Request, with_query
from .response import Response
from .routes import SILENCE_LIMIT, ClusterSwitchedError, Routes
from .wire import ATTEMPT_TIMEOUT, Attempt, Reminder, Wire

STOPPING_ATTEMPT = 2.0
"""The limit of an attempt during a shutdown, whose time must suffice for a retry."""
_LAST_ATTEMPT = 0.5
_ACCEPTED_AFTER = 1.0
"""A wait that lasts this many seconds had valid credentials, whatever ends it."""
WAIT_STEP = 10.0
"""Longer waits are split into requests of this many seconds, to notice a silent node."""

_TEMPORARY = (
    codes.QUOTA_EXCEEDED,
    codes.DISK_FULL,
    codes.EPOCH_CHANGED,
    codes.IDEMPOTENCY_KEY_EXPIRED,
    codes.REPLY_FORGOTTEN,
)
_KNOWN_CODES = frozenset(code for name, code in vars(codes).items() if name.isupper())


class Backoff:
    """Exponential backoff with full jitter, from 50 ms to 5 s."""

    def __init__(self) -> None:
        self._ceiling = 0.05

    def next(self, error: CoracleError | None = None) -> float:
        delay = random.uniform(0, self._ceiling)
        self._ceiling = min(2 * self._ceiling, 5.0)
        return max(delay, error.retry_after if error else 0.0)


def wait_steps(wait: float, step: float = WAIT_STEP) -> Iterator[tuple[float, bool]]:
    """Splits a wait. Yields the `wait` of each request, and whether that request is the last."""
    end = now() + wait
    while wait > step:
        yield step, False
        wait = max(end - now(), 0.001)
    yield wait, True


def is_transient(error: CoracleError) -> bool:
    """Returns whether the same request can succeed later or on another node."""
    if isinstance(error, ProblemError):
        return error.retry in ("same_request", "other_node")
    return isinstance(error, UnreachableError)


def is_temporary(error: CoracleError) -> bool:
    """Returns whether a new call can succeed once the cluster has recovered."""
    return is_transient(error) or (isinstance(error, ProblemError) and error.code in _TEMPORARY)


def needs_other_node(error: CoracleError) -> bool:
    if isinstance(error, ProblemError):
        # A node that was just partitioned does not know it yet, and times out instead.
        return error.retry == "other_node" or error.code == codes.COMMIT_TIMEOUT
    if isinstance(error, ClusterSwitchedError):
        return False
    return isinstance(error, UnreachableError | TlsError | ProtocolError)


def _settles_earlier_attempts(error: CoracleError) -> bool:
    """Returns whether the rejection comes from the log, which knows every attempt of the key."""
    if not isinstance(error, ProblemError) or error.code not in _KNOWN_CODES:
        return False
    if error.code in (codes.ROUTE_NOT_FOUND, codes.IDEMPOTENCY_KEY_EXPIRED, codes.EPOCH_CHANGED):
        return False
    return error.code == codes.QUOTA_EXCEEDED or error.status in (404, 409, 410, 412)


class Transport:
    def __init__(
        self,
        wire: Wire,
        routes: Routes,
        keys: IdempotencyKeys,
        credentials: Credentials,
        timeout: float,
        closed: Signal | None,
    ) -> None:
        self.wire, self.routes, self.keys, self.credentials = wire, routes, keys, credentials
        self._timeout = timeout
        self.aborts = (closed,) if closed else ()
        self.stops: tuple[Signal, ...] = ()
        """Each begins a shutdown, like those of a request."""
        self.has_reported_close = False
        """Whether a call has failed because the client is closed."""
        self.traceparent: Callable[[], str | None] | None = None

    @property
    def timeout(self) -> float:
        """The limit for a call that starts in the current context."""
        return current_timeout.get() or self._timeout

    async def send(
        self,
        request: Request,
        *,
        timeout: float | None = None,
        aborts: Sequence[Signal] = (),
        shared_attempt: Callable[[Request, float], Awaitable[Response]] | None = None,
    ) -> Response:
        """Returns a successful response. Raises `ClosedError` as soon as one of `aborts` is set.

        `shared_attempt` replaces `attempt`, and gets the call's deadline.
        """
        aborts = (*self.aborts, *aborts)
        stops = (*self.stops, *request.stops)
        started = now()
        wait_end = started + request.wait
        deadline = wait_end + (self.timeout if timeout is None else timeout)
        if request.needs_key and "Idempotency-Key" not in request.headers:
            request.headers["Idempotency-Key"] = self.keys.generate()
        effect: Effect = "none"
        backoff, failures, tls_failures = Backoff(), 0, 0
        wait = request.wait
        while not any_set(aborts):
            route = self.routes.current
            limit = min(ATTEMPT_TIMEOUT + wait, deadline - now())
            # If the cluster may only be slow, shortened attempts would all fail.
            if max(now() - started, 2 * self.routes.response_time) >= STOPPING_ATTEMPT:
                stops = ()
            try:
                if shared_attempt and not request.needs_own_request:
                    return await shared_attempt(request, deadline)
                return await self.attempt(
                    route, request, limit, aborts, wait=wait, call_deadline=deadline, stops=stops
                )
            except CoracleError as error:
                failures += 1
                tls_failures += isinstance(error, TlsError)
                if request.method != "GET" and (
                    effect == "none" or _settles_earlier_attempts(error)
                ):
                    effect = error.effect
                error.effect = effect
                if failures == 1 and self._corrected_clock(request, error):
                    continue
                request.may_have_applied |= effect == "unknown"
                if any_set(aborts):
                    break
                has_untried = not self.routes.has_tried_all(tls_failures)
                may_pass = has_untried if isinstance(error, TlsError) else is_transient(error)
                # The last pause is shortened, so that one more attempt fits before the deadline.
                latest = deadline - now() - min(_LAST_ATTEMPT, self.timeout / 4)
                falls_back = request.has_fallback and not request.may_have_applied
                if not may_pass or falls_back or error.retry_after >= latest:
                    raise
                pause = min(backoff.next(error), latest)
                pause = min(
                    pause, max(self.routes.until_contact_warning(), error.retry_after, 0.05)
                )
                await self.wire.wait(aborts, pause)
                if now() >= deadline and not any_set(aborts):
                    raise
            wait = max(wait_end - now(), 0.001) if request.wait else 0.0
        self.has_reported_close |= any_set(self.aborts)
        raise ClosedError(effect=effect)

    async def persist(self, request: Request, aborts: Sequence[Signal]) -> Response:
        """Sends a cleanup call until Coracle itself responds or one of `aborts` is set."""
        backoff = Backoff()
        while True:
            try:
                return await self.send(request, timeout=math.inf, aborts=aborts)
            except (ProtocolError, TlsError) as error:
                await self.wire.wait(aborts, backoff.next(error))

    async def attempt(
        self,
        route: Route,
        request: Request,
        timeout: float,
        aborts: Sequence[Signal],
        *,
        wait: float = 0.0,
        is_stream: bool = False,
        reminders: tuple[Reminder, ...] = (),
        call_deadline: float = 0.0,
        stops: Sequence[Signal] = (),
    ) -> Response:
        """Sends the request to one endpoint, and leaves that endpoint if it fails."""
        target = route.endpoint.prefix + request.target
        if wait:
            target = with_query(target, {"wait": milliseconds(wait)})
            aborts = (*aborts, self.routes.affinity.switched)
        headers = self._headers(route, request)
        start, tls_generation = now(), route.tls.generation
        end = start + timeout
        may_replace_token = request.authenticated
        effect: Effect = "none"
        cleanup = contextlib.ExitStack()
        overdue = Signal()
        if stops and not wait:
            # This also ends an attempt that began before the shutdown.
            watch = partial(cleanup.enter_context, OnAny(stops, overdue.set))
            reminders += (Reminder(start + STOPPING_ATTEMPT, watch),)
        ends = (*aborts, overdue)
        try:
            while True:
                token = None
                if request.authenticated:
                    token = await self.credentials.token(self.wire, route, end - now(), aborts)
                if token:
                    headers["Authorization"] = f"Bearer {token}"
                sent = now()
                left = end - sent
                connect = min(left, ATTEMPT_TIMEOUT)
                attempt = Attempt(
                    route, request.method, target, headers, request.body, left, connect, ends
                )
                attempt.is_stream, attempt.reminders = is_stream, reminders
                attempt.call_deadline = call_deadline
                response = await self.routes.exchange(self.wire, attempt, is_wait=bool(wait))
                if response.status != 401 and request.authenticated:
                    self.credentials.were_accepted |= response.status < 500
                response.sent = sent
                response.effect = "none" if request.method == "GET" else "unknown"
                if response.status < 300 or response.status == 304:
                    is_page = response.headers.get("content-type", "").startswith("text/html")
                    if is_page and response.revision is None:
                        self.routes.fail_over(route)  # Decoding this page will fail the call.
                    return response
                rejection = response.error(route.endpoint)
                if not (response.status == 401 and may_replace_token):
                    raise rejection
                if not (self.credentials.replace(token) | route.tls.is_newer_than(tls_generation)):
                    raise rejection
                may_replace_token, effect = False, rejection.effect
        except CoracleError as error:
            if effect == "unknown":
                error.effect = effect
            if wait and now() > start + _ACCEPTED_AFTER:
                self.credentials.were_accepted = True
            if timeout < SILENCE_LIMIT and now() >= end and isinstance(error, UnreachableError):
                if not wait:
                    self.routes.abandon(route, start)
            elif needs_other_node(error) and not any_set(aborts):
                self.routes.fail_over(route, is_tls_failure=isinstance(error, TlsError))
                if isinstance(error, UnreachableError) and error.retry_after:
                    error.retry_after = self.routes.pause(route, error.retry_after)
            raise
        except BaseException:
            if not wait:  # The caller's own deadline, such as `asyncio.timeout`, has passed.
                self.routes.abandon(route, start)
            raise
        finally:
            cleanup.close()

    def _headers(self, route: Route, request: Request) -> dict[str, str]:
        headers = {"Host": route.endpoint.authority, "Coracle-Values": "base64", **request.headers}
        if request.method != "GET":
            headers["Content-Length"] = str(len(request.body or b""))
        if trace := self.current_trace():
            headers["traceparent"] = trace
        return headers

    def current_trace(self) -> str | None:
        """Returns the `traceparent` of a call that starts in the current context."""
        try:
            trace = self.traceparent() if self.traceparent else None
        except Exception:
            log.debug("the traceparent function failed", exc_info=True)
            return None
        # Like the server, ignore an invalid trace instead of failing the call.
        is_valid = isinstance(trace, str) and trace.isascii() and trace.isprintable()
        return trace if is_valid else None

    def _corrected_clock(self, request: Request, error: CoracleError) -> bool:
        """Replaces a key that was too old for its first attempt, which means a wrong clock."""
        if not (request.needs_key and has_code(error, codes.IDEMPOTENCY_KEY_EXPIRED)):
            return False
        assert isinstance(error, ProblemError)
        if request.may_have_applied or not self.keys.correct_clock(error):
            return False
        request.headers["Idempotency-Key"] = self.keys.generate()
        return True
