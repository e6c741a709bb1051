"""Keeps a client with a single URL away from a silent node behind it.

The client cannot tell which node has an unanswered request. So when a member falls silent, it
repeats all open attempts. For a while, it then sends requests only on connections that have just
responded to a probe. A *lane* is a twin of a route that one attempt uses at a time, so that its
request gets the connection that its probe has left idle.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Sequence
from contextlib import nullcontext

from ..clock import now
from ..errors import CoracleError, UnreachableError
from ..runtime.signal import Signal
from ..runtime.threads import Mutex
from .endpoints import Route
from .renewal_slots import RenewalSlots
from .response import Response
from .socket_wire import BackgroundWire, BlockingWire
from .wire import Attempt, Wire

_CHECK_PERIOD = 30.0
"""How long connections are checked after the last sign of a silent node."""
_CHECK_PAUSE = 10.0
"""How long checks are skipped after they have proved too slow to tell the nodes apart."""
_MIN_PATIENCE = 0.1
_MAX_PATIENCE = 1.0
_MAX_CHECKS = 32
"""More checks at once would delay each other, time out, and open ever more connections."""
_RENEWAL_PROOF = 1.0
"""How long a lane's successful renewal replaces the check for the next one.

Otherwise `_MAX_CHECKS` would limit a client to 32 renewals per round trip.
"""
_SEARCH_WIDTH = 8
_SEARCH_PAUSE = 10.0
"""A search this soon after another means that the URL is slow or down as a whole."""
_AGE = re.compile(r";\s*ms=([0-9]{1,10})\s*(;|$)")
_RENEWAL = re.compile(r"[^?]*/renew(\?|$)")


class Balancer:
    def __init__(self, current: Callable[[], Route], restart: Callable[[], None] | None) -> None:
        """`restart` repeats all open attempts. A client with several URLs has none."""
        self._current = current
        self._restart = restart
        self._mutex = Mutex()
        self._restarted = -math.inf
        self._checks_until = -math.inf
        self._paused_until = -math.inf
        self._searched = -math.inf
        self._patience = _MIN_PATIENCE
        self._succeeded = -math.inf
        """When a check or a renewal last succeeded on a lane."""
        self._slots: dict[tuple[Wire, bool], RenewalSlots] = {}
        """The checks on each event loop, for renewals and for other attempts.

        Blocking calls are limited by their threads.
        """

    @property
    def is_checking(self) -> bool:
        return self._paused_until <= now() < self._checks_until

    def note_silence(self, since: float) -> None:
        """Starts or prolongs the checks, and repeats the attempts that may predate the silence."""
        if self._restart is None:
            return
        with self._mutex:
            is_known = now() < self._checks_until and self._restarted > since
            if now() >= self._checks_until:
                self._patience = _MIN_PATIENCE
            self._checks_until = now() + _CHECK_PERIOD
            if is_known:
                return
            self._restarted = now()
            self._paused_until = -math.inf
        self._restart()

    def start_search(self) -> int:
        """Returns how many connections a search for a node that responds may open."""
        previous = self._searched
        self._searched = now()
        return 1 if now() < previous + _SEARCH_PAUSE else _SEARCH_WIDTH

    async def exchange(self, wire: Wire, attempt: Attempt, *, is_wait: bool) -> Response:
        if self.is_checking:
            response = await self._exchange_checked(wire, attempt, is_wait)
        else:
            attempt.route.close_lanes()
            response = await wire.exchange(attempt)
        if not response.stream:
            self._note_report(response)
        return response

    async def _exchange_checked(self, wire: Wire, attempt: Attempt, is_wait: bool) -> Response:
        route = attempt.route
        end = now() + attempt.timeout
        # Each wire has its own connection for a lane, so only one wire may rely on a renewal.
        is_renewal = isinstance(wire, BackgroundWire) and bool(_RENEWAL.match(attempt.target))
        slots = self._slots.setdefault((wire, is_renewal), RenewalSlots(_MAX_CHECKS))
        async with (
            nullcontext(True)
            if isinstance(wire, BlockingWire)
            else slots.turn(attempt.timeout, attempt.aborts, deadline=now())
        ) as has_slot:
            owner = self._current()  # The client may have failed over meanwhile.
            lane = owner.take_renewed_lane(now() - _RENEWAL_PROOF) if is_renewal else None
            if has_slot and not lane:
                lane = await self.checked_lane(wire, owner, end, attempt.aborts, is_wait)

        try:
            attempt.route = lane or route
            attempt.timeout = end - now()
            attempt.connect_timeout = min(attempt.connect_timeout, attempt.timeout)
            if attempt.timeout <= 0:
                raise UnreachableError(f"no connection to {route.endpoint} has responded")
            response = await wire.exchange(attempt)
            if lane and is_renewal and response.status < 300:
                lane.last_renewal = now()
                self._succeeded = now()
                owner = self._current()
            return response
        finally:
            attempt.route = route
            if lane:
                owner.return_lane(lane)

    async def checked_lane(
        self, wire: Wire, route: Route, end: float, aborts: Sequence[Signal], is_wait: bool = False
    ) -> Route | None:
        """Returns a lane that has just responded, unless a probe fails or all are too slow.

        No probe is too slow for a wait or stream, which would stay long at a silent node.
        """
        lane: Route | None = None
        patience = self._patience
        began = now()
        while self.is_checking:
            if lane:
                lane = route.new_lane(lane.address + 1)
            else:
                lane = route.take_lane(began - _RENEWAL_PROOF)
            started = now()
            response = None
            try:
                response = await self.probe(wire, lane, min(patience, end - started), aborts)
            finally:
                lane.has_failed = response is None

            took = now() - started
            if response:
                # It falls only gradually, because a busy node responds to some checks at once.
                needed = max(3 * took, 0.9 * self._patience, _MIN_PATIENCE)
                self._patience = min(needed, _MAX_PATIENCE)
                self._succeeded = now()
                route.address = lane.address
                return lane
            # A wire may end a connection attempt somewhat before the timeout.
            if took < 0.8 * patience or now() >= end:
                return None

            is_last = patience > _MAX_PATIENCE and not is_wait
            patience = self._note_timeout(patience, began, is_last)
            if is_last:
                return None
        return None

    def _note_timeout(self, limit: float, began: float, is_last: bool) -> float:
        """Returns the limit for the next check of an attempt that `began` at that time."""
        if self._succeeded < began:
            # The whole URL may be slow, which all attempts learn together.
            self._patience = min(self._patience * 4 / 3, _MAX_PATIENCE)
            if is_last:
                self._paused_until = now() + _CHECK_PAUSE
        return max(limit * 4 / 3, self._patience)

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
