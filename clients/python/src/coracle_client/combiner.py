"""Lets the attempts of concurrent sends to one queue or topic share requests.

The ordinary retry loop decides each call's result. Retries share requests too, or an overloaded
node would get a hundred for each one that has failed. A shared request runs on the keep-alive
thread, which has no caller's context.
"""

from __future__ import annotations

import base64
import copy
import json
from collections import deque
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING

from .clock import now
from .errors import CoracleError, Effect, ProtocolError, UnreachableError
from .runtime.signal import Signal
from .runtime.threads import Mutex
from .transport.endpoints import Route
from .transport.request import Request
from .transport.response import Response
from .transport.retry import is_transient, needs_other_node
from .transport.wire import ATTEMPT_TIMEOUT
from .value import JSON

if TYPE_CHECKING:
    from .runtime.engine import Engine

MAX_IN_FLIGHT = 4
"""From this many requests to one queue or topic, further ones wait."""
MAX_SHARED_IN_FLIGHT = 16
"""From this many, even full requests wait. In a larger burst, a node might finish none in time."""
_MAX_SENDS = 100
_MAX_BYTES = 256 << 10
_MAX_VALUE_BYTES = 32 << 10
"""Larger values gain little from a shared request, which has them in base64."""
_PAUSE = 600.0
"""How many seconds sends travel alone after a server or proxy has rejected a shared request."""


@dataclass(slots=True, eq=False)
class _Send:
    request: Request
    encoded: str = ""
    done: Signal = field(default_factory=Signal)
    outcome: Response | CoracleError | None = None
    """Without one, a call that is `done` has to make its attempt alone."""
    has_slot: bool = False
    """Whether the attempt alone counts as in flight."""


@dataclass(slots=True)
class _Outbox:
    in_flight: int = 0
    waiting: deque[_Send] = field(default_factory=deque)
    size: int = 0


class Combiner:
    """The attempts of one client's sends. Any thread or task may use it."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._mutex = Mutex()
        self._outboxes: dict[str, _Outbox] = {}
        """It has no entry for a path without a request in flight."""
        self._paused_until = 0.0

    async def send(self, path: str, request: Request) -> Response:
        """Sends a single request with one message to the queue or topic at `path`."""
        is_enabled = self._engine.config.combine_sends and now() >= self._paused_until
        if not is_enabled or len(request.body or b"") > _MAX_VALUE_BYTES:
            return await self._engine.caller.send(request)
        return await self._engine.caller.send(request, shared_attempt=partial(self._attempt, path))

    async def _attempt(self, path: str, request: Request, deadline: float) -> Response:
        transport = self._engine.caller
        send = _Send(request)
        try:
            if not self._enter(path, send):
                # Only a call that has to wait pays for the encoding.
                send.encoded = _encode(request, transport.current_trace())
                self._enter(path, send)
            if not send.has_slot:
                await transport.wire.wait((send.done, *transport.aborts), deadline - now())

            is_ready = send.has_slot or send.done.is_set
            if isinstance(send.outcome, Response):
                return send.outcome
            if send.outcome:
                raise send.outcome

            limit = min(ATTEMPT_TIMEOUT, deadline - now())
            if limit <= 0 or not is_ready:
                effect = self._withdraw(path, send)
                raise UnreachableError(f"no node responded before the timeout path={path}", effect)
            route = transport.routes.current
            return await transport.attempt(route, request, limit, transport.aborts)
        finally:
            if send.outcome is None:
                self._withdraw(path, send)

    def _enter(self, path: str, send: _Send) -> bool:
        """Gives a send a slot, or else lets it wait if it is encoded. Returns whether it did."""
        with self._mutex:
            outbox = self._outboxes.setdefault(path, _Outbox())
            if outbox.in_flight < MAX_IN_FLIGHT:
                send.has_slot = True
                outbox.in_flight += 1
            elif send.encoded:
                outbox.waiting.append(send)
                outbox.size += len(send.encoded)
                is_full = len(outbox.waiting) >= _MAX_SENDS or outbox.size >= _MAX_BYTES
                if is_full and outbox.in_flight < MAX_SHARED_IN_FLIGHT:
                    self._depart(path, outbox)
            return send.has_slot or bool(send.encoded)

    def _withdraw(self, path: str, send: _Send) -> Effect:
        """Gives up a send's slot or its wait. Returns the effect of any shared request on it."""
        with self._mutex:
            outbox = self._outboxes.get(path)
            if send.has_slot:
                send.has_slot = False
                self._free_slot(path)
            elif outbox and send in outbox.waiting:
                outbox.waiting.remove(send)
                outbox.size -= len(send.encoded)
            elif send.outcome or not send.done.is_set:
                return "unknown"
            return "none"

    def _free_slot(self, path: str) -> None:
        with self._mutex:
            outbox = self._outboxes[path]
            outbox.in_flight -= 1
            if outbox.waiting and not self._engine.closed.is_set:
                self._depart(path, outbox)
            elif not (outbox.in_flight or outbox.waiting):
                del self._outboxes[path]

    def _depart(self, path: str, outbox: _Outbox) -> None:
        """Starts a request for the oldest waiting sends. It needs the mutex."""
        sends: list[_Send] = []
        size = 0
        while outbox.waiting and len(sends) < _MAX_SENDS and size < _MAX_BYTES:
            sends.append(outbox.waiting.popleft())
            size += len(sends[-1].encoded)

        outbox.size -= size
        outbox.in_flight += 1
        if len(sends) == 1:
            sends[0].has_slot = True
            sends[0].done.set()
        else:
            self._engine.background.spawn(partial(self._share, path, sends))

    async def _share(self, path: str, sends: list[_Send]) -> None:
        engine = self._engine
        body = f'{{"sends":[{",".join(it.encoded for it in sends)}]}}'.encode()
        request = Request("POST", f"{path}/combined", {"Content-Type": JSON}, body)
        route = engine.keepalive.routes.current
        limit = min(ATTEMPT_TIMEOUT, engine.config.timeout)

        try:
            shared = await engine.keepalive.attempt(route, request, limit, (engine.closed,))
            outcomes = _split(shared, route, len(sends))
        except CoracleError as error:
            outcomes = [self._after_failure(error, it.request) for it in sends]
        else:
            if any(isinstance(it, CoracleError) and needs_other_node(it) for it in outcomes):
                engine.keepalive.routes.fail_over(route)
        finally:
            self._free_slot(path)

        for send, outcome in zip(sends, outcomes, strict=True):
            send.outcome = outcome
            send.done.set()

    def _after_failure(self, error: CoracleError, request: Request) -> CoracleError | None:
        """Returns one call's outcome. No failure of a shared request is final for a message."""
        if is_transient(error):
            return copy.copy(error)
        if error.effect == "unknown":
            request.needs_own_request = True
            return UnreachableError(error.args[0], "unknown")
        if isinstance(error, ProtocolError):
            self._paused_until = now() + _PAUSE
        return None


def _encode(request: Request, trace: str | None) -> str:
    """Returns a single request as part of a shared one, in ASCII JSON."""
    # HTTP would trim the values.
    headers = {name: value.strip() for name, value in request.headers.items()}
    if trace:
        headers["traceparent"] = trace

    query = request.target.partition("?")[2]
    body = base64.b64encode(request.body or b"").decode()
    return f'{{"query":"{query}","headers":{json.dumps(headers)},"base64":"{body}"}}'


def _split(shared: Response, route: Route, count: int) -> list[Response | CoracleError | None]:
    """Returns the outcome of each send. After a 401, an attempt alone refreshes the credentials."""
    outcomes: list[Response | CoracleError | None] = []
    try:
        for result in shared.json()["results"]:
            headers = {"retry-after": str(result.get("retry_after", 0))}
            body = json.dumps(result["body"]).encode()
            response = Response(result["status"], headers, body, effect="unknown")
            if response.status < 300:
                outcomes.append(response)
            else:
                outcomes.append(None if response.status == 401 else response.error(route.endpoint))
    except AttributeError, KeyError, TypeError:
        raise shared.unexpected() from None

    if len(outcomes) != count:
        raise shared.unexpected()
    return outcomes
