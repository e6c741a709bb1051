"""Keeps a client with a single URL away from a silent node behind it.

The client cannot tell which node has an unanswered request. So when a member falls silent, it
repeats all open attempts. For a while, it then uses connections that have responded since, which
cannot lead to that member. Each belongs to a *pinned* route, which one request uses at a time.
"""

import asyncio
import contextlib
import math
import re
from collections import deque
from collections.abc import Callable, Sequence

from ..clock import now
from ..errors import ClosedError, CoracleError, UnreachableError
from ..runtime.background import Background
from ..runtime.signal import Signal, any_set
from ..runtime.threads import Mutex
from .endpoints import Route
from .response import Response
from .socket_wire import BackgroundWire, SocketWire
from .wire import ATTEMPT_TIMEOUT, Attempt, Wire

_PROOF_PERIOD = 30.0
"""How long attempts need proven connections after the last sign of a silent node."""
_PROOF_LIFETIME = 8.0
SEARCH_INTERVAL = 0.2
"""The time between the first probes on new connections."""
_SEARCH_WIDTH = 8
_SEARCH_PAUSE = 10.0
"""A search this soon after another means that the URL is slow or down as a whole."""
_AGE = re.compile(r";\s*ms=([0-9]{1,10})\s*(;|$)")


class Balancer:
    def __init__(
        self,
        current: Callable[[], Route],
        restart: Callable[[], None] | None,
        background: Background,
        closed: Signal,
    ) -> None:
        """`restart` repeats all open attempts. A client with several URLs has none."""
        self._current, self._restart = current, restart
        self._background, self._closed = background, closed
        self._mutex = Mutex()
        self._restarted = -math.inf
        self._proof_until = -math.inf
        self._searched = -math.inf
        self._idle = {False: deque[Route](), True: deque[Route]()}
        """The proven connections of aiohttp, and of the socket wires. They outlast a failover."""
        self._waiting = {False: deque[Signal](), True: deque[Signal]()}
        self._proved = -math.inf
        self._probed = -math.inf
        """When the latest finished probe began. If nothing was proven since, probes are futile."""
        self._tasks: set[asyncio.Task[None]] = set()

    @property
    def needs_proof(self) -> bool:
        return now() < self._proof_until

    def note_silence(self, since: float) -> None:
        """Starts or prolongs the need for proof, and repeats the attempts from before `since`."""
        if self._restart is None:
            return
        with self._mutex:
            is_known = self.needs_proof and self._restarted > since
            self._proof_until = now() + _PROOF_PERIOD
            if is_known:
                return
            self._restarted = now()
            self._probed = -math.inf
        self.close_idle()
        self._restart()

    def start_search(self) -> int:
        """Returns how many connections a search for a node that responds may open."""
        previous = self._searched
        self._searched = now()
        return 1 if now() < previous + _SEARCH_PAUSE else _SEARCH_WIDTH

    async def exchange(self, wire: Wire, attempt: Attempt, *, is_wait: bool) -> Response:
        route, end = attempt.route, now() + attempt.timeout
        pinned = response = None
        if self.needs_proof:
            is_long = is_wait or attempt.is_stream
            attempt.route = pinned = await self._acquire(wire, end, attempt.aborts, is_long=is_long)
            attempt.timeout = end - now()
            attempt.connect_timeout = min(attempt.connect_timeout, attempt.timeout)
        else:
            self.close_idle()

        try:
            if pinned and (attempt.timeout <= 0 or any_set(attempt.aborts)):
                raise UnreachableError(f"no connection to {route.endpoint} has responded")
            response = await wire.exchange(attempt)
        finally:
            attempt.route = route
            if pinned:
                self._keep(wire, pinned, response)
        if not response.stream:
            self._note_report(response)
        return response

    async def _acquire(
        self, wire: Wire, end: float, aborts: Sequence[Signal], *, is_long: bool
    ) -> Route:
        """Returns the first proven connection from any source, or a new one if that is futile."""
        waiting = self._waiting[isinstance(wire, SocketWire)]
        waiting.append(woken := Signal())
        sent = 0
        try:
            while not (proven := self.take(wire)) and now() < end:
                # A wait or stream would stay at a silent node for its whole length.
                gives_up = self._probed > self._proved and not is_long
                if gives_up or any_set(aborts) or not self.needs_proof:
                    break
                if woken.is_set:  # Another attempt has taken the connection.
                    waiting.appendleft(woken := Signal())

                # A probe outlasts its attempt, but must not delay the end of a closed client.
                self.start_probe(wire, sent, woken if self._closed.is_set else self._closed)
                pause = SEARCH_INTERVAL * 2 ** min(sent, 3)
                await wire.wait((woken, *aborts), min(pause, end - now()))
                sent += 1
        finally:
            woken.set()
        return proven or self._current().pinned(0)

    def start_probe(self, wire: Wire, skipped: int, abort: Signal) -> None:
        """Probes a new connection in the background."""

        async def run(via: Wire) -> None:
            began = now()
            await self.prove(via, self._current().pinned(skipped), ATTEMPT_TIMEOUT, [abort])
            self._probed = max(self._probed, began)

        if isinstance(wire, SocketWire):
            with contextlib.suppress(ClosedError, RuntimeError):  # The interpreter is exiting.
                self._background.spawn(lambda: run(BackgroundWire()))
        else:
            self._tasks.add(task := asyncio.create_task(run(wire)))
            task.add_done_callback(self._tasks.remove)

    async def prove(self, wire: Wire, pinned: Route, limit: float, aborts: list[Signal]) -> bool:
        return self._keep(wire, pinned, await self.probe(wire, pinned, limit, aborts))

    def take(self, wire: Wire) -> Route | None:
        idle = self._idle[isinstance(wire, SocketWire)]
        with contextlib.suppress(IndexError):
            while now() - (pinned := idle.popleft()).last_response >= _PROOF_LIFETIME:
                pinned.close()
            return pinned
        return None

    def _keep(self, wire: Wire, pinned: Route, response: Response | None) -> bool:
        """Offers a connection to all attempts if its response is proof of a working node."""
        if not response or response.stream or response.status == 410 or response.status >= 500:
            pinned.close()
            return False

        pinned.last_response = self._proved = now()
        self._current().address = pinned.address
        self._idle[isinstance(wire, SocketWire)].append(pinned)
        with contextlib.suppress(IndexError):
            while (first := self._waiting[isinstance(wire, SocketWire)].popleft()).is_set:
                pass
            first.set()
        return True

    def close_idle(self) -> None:
        for idle in self._idle.values():
            while idle:
                with contextlib.suppress(IndexError):  # Another thread has taken the last one.
                    idle.pop().close()

    async def probe(
        self, wire: Wire, route: Route, timeout: float, aborts: Sequence[Signal] = ()
    ) -> Response | None:
        """Returns any response to a request that needs neither credentials nor a leader."""
        target = f"{route.endpoint.prefix}/livez"
        headers = {"Host": route.endpoint.authority}
        attempt = Attempt(route, "GET", target, headers, None, timeout, timeout, aborts)
        try:
            response = await wire.exchange(attempt)
        except CoracleError:
            return None
        self._note_report(response)
        return response

    def _note_report(self, response: Response) -> None:
        if (report := response.headers.get("coracle-silent")) and (age := _AGE.search(report)):
            self.note_silence(now() - int(age[1]) / 1000)
