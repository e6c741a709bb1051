"""Chooses the endpoint for each request, and accepts responses from only one cluster."""

import math
from collections.abc import Callable, Sequence

from ..clock import now
from ..config import Config
from ..errors import UnreachableError
from ..runtime.background import Background
from ..runtime.log import log
from ..runtime.signal import Signal
from ..runtime.threads import Mutex
from .affinity import Affinity, Cluster
from .balancer import Balancer
from .endpoints import Endpoint, Route
from .response import Response
from .tls import TlsContexts
from .wire import Attempt, Reminder, Wire

SILENCE_LIMIT = 1.0
"""An endpoint is left if it responds to nothing for this long after an abandoned attempt began."""
PROBE_INTERVAL = 1.0
"""The least `probe_interval`."""
_FIRST_CONTACT_LIMIT = 2.0
_AVOID_SILENT = 5.0


class ClusterSwitchedError(UnreachableError):
    """The client has just switched to the endpoint's cluster, so a retry can succeed there."""


class Routes:
    """Stays with one endpoint until it fails, and then moves to the next."""

    def __init__(self, config: Config, background: Background, closed: Signal) -> None:
        self.endpoints = config.endpoints
        self.affinity = Affinity([repr(it) for it in self.endpoints])
        self.tls = TlsContexts(config)
        self._current = Route(0, self.endpoints[0], self.tls)
        self.is_single_url = len(self.endpoints) == 1
        self.balancer = Balancer(
            lambda: self._current, self._restart if self.is_single_url else None, background, closed
        )
        self._mutex = Mutex()
        self.response_time = 0.0
        """How many seconds the last response to a probe or to a session's renewal took."""
        self._paused_until: dict[Endpoint, float] = {}
        self._avoided_until: dict[Endpoint, float] = {}
        self.monitor: Callable[[Route], None] = lambda _: None
        """Starts probing a route that has pending requests."""
        self._contact_due: float | None = None
        """When to warn that no node has responded yet. It is infinite once that is unnecessary."""

    @property
    def current(self) -> Route:
        route = self._current
        if route.silent_since is not None and now() >= route.silent_since + SILENCE_LIMIT:
            self.fail_over(route)
        return self._current

    @property
    def probe_interval(self) -> float:
        """How long a node with pending requests may be quiet, and its probe may then take."""
        return max(PROBE_INTERVAL, 2 * self.response_time)

    def has_tried_all(self, tls_failures: int) -> bool:
        """Returns whether a call's TLS failures stand for every known address of every URL.

        Its own count is not enough, because other calls may have moved past a usable address.
        """
        addresses = max(len(it.known_addresses) or 1 for it in self.endpoints)
        return min(tls_failures, self._current.tls_failovers) >= len(self.endpoints) * addresses

    def pause(self, route: Route, delay: float) -> float:
        """Records one endpoint's `Retry-After`. Returns how long the current one needs instead."""
        start = now()
        self._paused_until[route.endpoint] = start + delay
        return max(self._paused_until.get(self._current.endpoint, start) - start, 0.0)

    def fail_over(self, failed: Route, *, is_tls_failure: bool = False) -> None:
        """Leaves `failed`, unless a concurrent call has already done so."""
        with self._mutex:
            if self._current is failed:
                # While the others elect a leader, their errors must not lead to the frozen one.
                avoided, others = self._avoided_until, self.alternatives(failed)
                usable = (it for it in others if avoided.get(it.endpoint, -math.inf) <= now())
                following = next(usable, None) or self._after(failed, len(self.endpoints))
                following.tls_failovers = failed.tls_failovers + 1 if is_tls_failure else 0
                self._current = following
                failed.has_failed = True

    def alternatives(self, route: Route, width: int = 1) -> list[Route]:
        """Returns new routes to the other endpoints, or to the only one, which may balance load."""
        count = len(self.endpoints) - 1 or width
        return [self._after(route, steps + 1) for steps in range(count)]

    def for_hedge(self, used: Sequence[Route]) -> Route:
        """Returns the route for a request that has not succeeded on the `used` routes."""
        current = self.current
        return self._after(current, len(used) - used.index(current)) if current in used else current

    def prefer(self, faster: Route) -> None:
        """Stays with the route of a hedge that has responded first."""
        with self._mutex:
            if self._current is not faster and not (faster.has_failed or faster.silenced.is_set):
                self._current.has_failed = True
                self._current = faster

    def leave_silent(self, silent: Route, responsive: Route) -> None:
        """Ends all attempts on a route, so that they are repeated on a node that responds."""
        with self._mutex:
            self._avoided_until[silent.endpoint] = now() + _AVOID_SILENT
            if self._current is silent:
                self._current = responsive
            silent.has_failed = True
        silent.silenced.set()

    def _restart(self) -> None:
        """Ends all attempts at a single URL, whose routes share one signal."""
        with self._mutex:
            old = self._current
            new = self._after(old, 1)
            new.silenced = Signal()
            self._current = new
            old.has_failed = True
        log.warning("a node at %s is silent, so all requests move to new connections", old.endpoint)
        old.silenced.set()

    def note_frame(self, route: Route) -> None:
        """Behind a single URL, a stream's data says nothing about the other requests' nodes."""
        if not (self.is_single_url and route.pending):
            route.last_heard = now()

    def add_pending(self, route: Route, request: object) -> None:
        """Has the node probed while it is quiet, until `request` is removed from `pending`."""
        route.pending.add(request)
        self.monitor(route)

    def _after(self, route: Route, steps: int) -> Route:
        number = route.number + steps
        following = Route(number, self.endpoints[number % len(self.endpoints)], self.tls)
        # Each visit of a URL takes its next address.
        following.address = number // len(self.endpoints)
        if self.is_single_url:
            following.address = route.address + steps - route.is_broken
            following.silenced = route.silenced
        return following

    def abandon(self, route: Route, sent: float) -> None:
        """Records an attempt whose caller stopped waiting too early to call it a failure."""
        if route.last_response < sent and (route.silent_since is None or sent < route.silent_since):
            route.silent_since = sent

    def until_contact_warning(self) -> float:
        return math.inf if self._contact_due is None else max(self._contact_due - now(), 0.0)

    async def exchange(self, wire: Wire, attempt: Attempt, *, is_wait: bool = False) -> Response:
        """Makes one attempt, and raises `UnreachableError` if another cluster responds."""
        route, affinity, expected = attempt.route, self.affinity, self.affinity.chosen
        if expected.header:
            attempt.headers["Coracle-Cluster"] = expected.header
        ticket = object()
        if self._contact_due is None:
            self._contact_due = now() + _FIRST_CONTACT_LIMIT
        if self._contact_due < math.inf and not is_wait:
            attempt.reminders += (Reminder(self._contact_due, self._warn_of_no_contact),)
        # A prompt response needs no probe, and so no keep-alive thread.
        slow = Reminder(now() + self.probe_interval, lambda: self.add_pending(route, ticket))
        attempt.reminders += (slow,)
        attempt.aborts = (*attempt.aborts, route.silenced)
        try:
            response = await self.balancer.exchange(wire, attempt, is_wait=is_wait)
        except UnreachableError as error:
            if now() >= self._contact_due:
                self._warn_of_no_contact(str(error))
            if conflict := affinity.conflict:  # A call reports only its last attempt.
                error.args = (f"{error.args[0]}; {conflict}",)
            raise
        finally:
            route.pending.discard(ticket)
        route.last_response = route.last_heard = now()
        route.silent_since = None
        header = response.headers.get("coracle-cluster", "")
        if header or not 502 <= response.status <= 504:
            self._contact_due = math.inf
        if header != expected.header or not affinity.is_settled(route.number, header):
            self._check_cluster(attempt, expected, Cluster.parse(header), response)
        return response

    def _check_cluster(
        self, attempt: Attempt, expected: Cluster, seen: Cluster, response: Response
    ) -> None:
        if not seen.id:  # A proxy has responded, or has removed the header.
            return
        route = attempt.route
        was_rejected = response.status == 410 and expected.conflicts_with(seen)
        is_accepted = self.affinity.accepts(route.number, seen, now())
        if is_accepted and not was_rejected:
            return
        if response.stream:
            response.stream.close()
        if is_accepted:
            raise ClusterSwitchedError(f"{route.endpoint} now belongs to a different cluster")
        raise UnreachableError(
            self.affinity.describe_conflict(route.number, seen),
            "none" if was_rejected or attempt.method == "GET" else "unknown",
        )

    def _warn_of_no_contact(self, reason: str = "no response yet") -> None:
        with self._mutex:
            due, self._contact_due = self._contact_due, math.inf
        if due != math.inf:
            urls = ", ".join(map(repr, self.endpoints))
            log.warning("no node has responded at %s, so the URL may be wrong: %s", urls, reason)
