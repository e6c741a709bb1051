"""Judges once, for all calls, waits and streams, whether a quiet node has fallen silent.

Silence alone is no reason to move. If every node is slow, or this process is, repeating the
requests elsewhere would only add load. So they move only to a node that responds meanwhile.
"""

import asyncio
import contextlib
import itertools

from ..clock import now
from ..errors import ClosedError
from ..runtime.background import Background
from ..runtime.log import log
from ..runtime.signal import Signal, wait_async
from ..runtime.threads import Mutex
from .affinity import Cluster
from .balancer import SEARCH_INTERVAL
from .endpoints import Route
from .response import Response
from .routes import PROBE_INTERVAL, Routes
from .socket_wire import BackgroundWire

_SEARCH_TIME = 5.0
"""How long the other nodes have for a response, before the judgment starts over."""
_VERDICT_DELAY = 0.2
"""Lets responses that arrive together count together, as after a pause of this process."""
_VERDICT_FACTOR = 6
"""Slow responses vary widely, so a single URL gets this multiple of the other probe's time."""
_MAX_VERDICT_DELAY = 2.0


class Liveness:
    def __init__(self, routes: Routes, background: Background, closed: Signal) -> None:
        self._routes, self._background, self._closed = routes, background, closed
        self._mutex = Mutex()
        self._monitored: set[Route] = set()

    def monitor(self, route: Route) -> None:
        """Probes a route for as long as it has pending requests. Any thread may call this."""
        with self._mutex:
            if route in self._monitored or self._closed.is_set:
                return
            # No thread can start while the interpreter exits. The timeouts still apply then.
            with contextlib.suppress(ClosedError, RuntimeError):
                self._background.spawn(lambda: self._monitor(route))
                self._monitored.add(route)

    def _is_needed(self, route: Route) -> bool:
        with self._mutex:
            if route.pending and not (self._closed.is_set or route.silenced.is_set):
                return True
            self._monitored.discard(route)
            return False

    async def _monitor(self, route: Route) -> None:
        # Probes have their own connections, because a pool holds those of only one route.
        wire, twin = BackgroundWire(), route.twin()
        rounds = itertools.count()
        try:
            while self._is_needed(route):
                due = route.last_heard + self._routes.probe_interval
                if now() < due:
                    await wait_async((self._closed,), min(due - now(), PROBE_INTERVAL))
                elif self._routes.balancer.needs_proof:
                    await self._probe_proven(route, wire, next(rounds))
                else:
                    twin.address = route.address
                    await self._leave_if_silent(route, twin, wire)
        finally:
            await wire.close()

    async def _probe_proven(self, quiet: Route, wire: BackgroundWire, skipped: int) -> None:
        """This needs no verdict, because a response reports a further silent member."""
        balancer = self._routes.balancer
        interval = self._routes.probe_interval
        end = now() + interval
        idle = balancer.take(wire)
        if idle and await balancer.prove(wire, idle, interval, [self._closed]):
            quiet.last_heard = now()
        else:
            balancer.start_probe(wire, skipped, self._closed)
        await wait_async((self._closed,), end - now())

    async def _leave_if_silent(self, route: Route, twin: Route, wire: BackgroundWire) -> None:
        started = now()
        responsive = await self._judge(route, twin, wire)
        if responsive and self._routes.is_single_url:
            self._routes.balancer.note_silence(started)
        elif responsive:
            log.warning(
                "%s is silent, so its requests move to %s", route.endpoint, responsive.endpoint
            )
            self._routes.leave_silent(route, responsive)

    async def _judge(self, suspect: Route, twin: Route, wire: BackgroundWire) -> Route | None:
        """Returns a route to a node that responds although the suspect does not."""
        started, heard, found = now(), Signal(), Signal()
        ends, others_wire = (heard, self._closed), BackgroundWire()
        responsive: list[Route] = []

        async def probe_suspect() -> None:
            if await self._probe(wire, twin):
                suspect.last_heard = now()
                heard.set()

        async def probe_other(step: int, other: Route) -> None:
            if self._routes.is_single_url:
                await asyncio.sleep(step * SEARCH_INTERVAL)
            sent = now()
            if (response := await self._probe(others_wire, other)) and self._is_peer(response):
                await asyncio.sleep(self._verdict_delay(now() - sent))
                responsive.append(other)
                found.set()

        def is_silent() -> bool:
            return suspect.last_heard < started and not self._closed.is_set

        probes = [asyncio.create_task(probe_suspect())]
        try:
            await wait_async(ends, self._routes.probe_interval)
            if is_silent():
                others = self._routes.alternatives(suspect, self._routes.balancer.start_search())
                probes += [asyncio.create_task(probe_other(*it)) for it in enumerate(others)]
                await wait_async((found, *ends), _SEARCH_TIME)
            return responsive[0] if responsive and is_silent() else None
        finally:
            if unfinished := [it for it in probes if it.cancel()]:
                await asyncio.wait(unfinished)
            await others_wire.close()

    def _verdict_delay(self, took: float) -> float:
        if not self._routes.is_single_url:
            return _VERDICT_DELAY
        return min(max(_VERDICT_FACTOR * took, _VERDICT_DELAY), _MAX_VERDICT_DELAY)

    def _is_peer(self, response: Response) -> bool:
        """A proxy or web server can respond too, but not with a revision."""
        seen = Cluster.parse(response.headers.get("coracle-cluster", ""))
        is_node = response.status == 200 and response.revision is not None
        return is_node and not self._routes.affinity.chosen.conflicts_with(seen)

    async def _probe(self, wire: BackgroundWire, route: Route) -> Response | None:
        sent = now()
        timeout = self._routes.probe_interval + _SEARCH_TIME
        if response := await self._routes.balancer.probe(wire, route, timeout):
            self._routes.response_time = now() - sent
        return response
