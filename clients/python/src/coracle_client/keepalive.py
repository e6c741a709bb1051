"""Renews a session on the keep-alive thread, and decides when it is lost."""

import contextlib
import math
from collections.abc import Callable, Mapping, Sequence

from .clock import now
from .errors import SWITCHED, CoracleError, LossReason, ProblemError, SessionLostError, has_code
from .generated import codes
from .generated.models import SessionCreated, SessionRenewed
from .lease import Lease
from .loss_channel import LossChannel
from .runtime.engine import Engine
from .runtime.log import log
from .runtime.signal import Signal, wait_async
from .transport.hedge import hedge_delay, send_hedged
from .transport.request import renewal, segment, write
from .transport.retry import Backoff, Transport

DEFAULT_TTL = 15.0
SESSION_GONE = (codes.SESSION_EXPIRED, codes.SESSION_NOT_FOUND, codes.EPOCH_CHANGED)

BLOCK_GRACE = 2.0
"""How many seconds closing the client waits for the blocks that hold claims to end."""
_ALIGNMENT = 0.2
_LISTEN_DELAY = 0.5
"""A shorter hold causes no request to detect its loss."""

Observer = Callable[[SessionRenewed, int], None]
"""Receives each renewal, and the revision at which the node read its `holds`."""


def auth_rejection(error: CoracleError) -> LossReason | None:
    status = error.status if isinstance(error, ProblemError) else 0
    return "unauthenticated" if status == 401 else "forbidden" if status == 403 else None


class KeepAlive(Lease):
    """One open session."""

    def __init__(
        self, engine: Engine, created: SessionCreated, sent: float, switched: Signal
    ) -> None:
        super().__init__(engine)
        self.id = created.id
        self.ttl = created.ttl.total_seconds()
        self.valid_until = sent + created.valid_for.total_seconds()
        self.observers: dict[Observer, None] = {}
        self.outlasted = Signal()
        """Set when closing has stopped waiting for a block that is still running."""
        self.open_blocks: set[Signal] = set()
        """Each is set when the application leaves a block that holds a claim of this session."""
        self.last_renewal: tuple[SessionRenewed, int] | None = None
        self.progress: Mapping[str, object] | None = None
        self.is_internal = False
        """Whether it serves only a receiver's waits, so that the application never sees it."""
        self.known_revision = created.revision
        """The changes to the session up to this revision are known not to be losses."""
        self._path = f"/v1/sessions/{segment(self.id)}"
        self._revision = created.revision
        self._due = self._aligned(self.valid_until - 2 * self.ttl / 3)
        self._has_failed = False
        self._rejection: LossReason | None = None
        self._renew_now = Signal()
        self._is_listening = False
        self._switched = switched
        switched.subscribe(self._on_switch)
        engine.closed.subscribe(self.close)
        self.task = engine.background.spawn(self._run, f"the closing of session {self.id}")

    @classmethod
    async def open(
        cls,
        engine: Engine,
        transport: Transport,
        settings: Mapping[str, object],
        aborts: Sequence[Signal] = (),
    ) -> KeepAlive:
        request = write("POST", "/v1/sessions").with_json(settings)
        response = await transport.send(request, aborts=aborts)
        switched = transport.routes.affinity.leaving(response.headers.get("coracle-cluster", ""))
        return cls(engine, response.decode(SessionCreated), response.sent, switched)

    @property
    def is_suspended(self) -> bool:
        return self._has_failed or now() > self._due + hedge_delay(self.ttl)

    def close(self) -> None:
        """Stops renewing. The task then deletes the session."""
        if self.loss() is None:
            self.end("closed")

    def error(self, reason: LossReason) -> CoracleError:
        return SessionLostError(self.id, reason, self.cause)

    def listen(self) -> None:
        if not (self._is_listening or self.is_internal or self.loss()):
            self._is_listening = True
            self.engine.background.spawn(self._join_loss_channel)

    def renew_now(self) -> None:
        self._renew_now.set()

    def _on_switch(self) -> None:
        self.end("expired", SWITCHED)

    def _expiry(self) -> LossReason | None:
        return (self._rejection or "out_of_time") if now() >= self.valid_until else None

    def _aligned(self, due: float) -> float:
        """Moves a renewal slightly earlier, so that many sessions share one wake-up."""
        return due - due % min(_ALIGNMENT, self.ttl / 30)

    async def _run(self) -> None:
        try:
            await self._keep_renewing()
        finally:
            self.end("out_of_time")
            self.engine.closed.unsubscribe(self.close)
            self._switched.unsubscribe(self._on_switch)
        reason = self.loss()
        # The cluster may still have a receiver's session, and its position in the wait queue.
        if reason and reason != "closed" and not (self.is_internal and reason == "out_of_time"):
            # A lost session is left to expire. Closing it would skip its `lock_delay`.
            log.warning("%s", self.error(reason))
        else:
            if not await self._wait_for_blocks():
                log.warning("session %s is left to expire unless its block ends", self.id)
                self.outlasted.set()
                for left in self.open_blocks.copy():
                    await wait_async((left, self.engine.closed), self.valid_until - now())
            if self.open_blocks:
                if self.engine.closed.is_set and not self.is_internal:
                    self.engine.expiring_sessions.append(self.id)
                return
            timeout = min(max(self.valid_until - now(), 1.0), self.engine.config.timeout)
            try:
                await self.engine.keepalive.send(write("DELETE", self._path), timeout=timeout)
            except ProblemError as error:
                if error.code not in SESSION_GONE:
                    raise

    async def _wait_for_blocks(self) -> bool:
        """Keeps renewing while the notified blocks run, and returns whether all ended in time."""
        end, due = now() + BLOCK_GRACE, self._due
        for left in self.open_blocks.copy():
            while not left.is_set and now() < end:
                if now() >= due:
                    due = now() + self.ttl / 6
                    request, limit = renewal(f"{self._path}/renew", {}), end - now()
                    with contextlib.suppress(CoracleError):
                        await send_hedged(self.engine.keepalive, request, self.ttl, limit, (left,))
                await wait_async((left,), min(due, end) - now())
        return not self.open_blocks

    async def _keep_renewing(self) -> None:
        backoff, retry_at = Backoff(), None
        while True:
            if retry_at is None:
                pause = min(self._due, self.valid_until) - now()
                await wait_async((self.ended, self._renew_now), pause)
            else:
                await wait_async((self.ended,), min(retry_at, self.valid_until) - now())
            if self.loss():
                return
            self._renew_now = Signal()
            try:
                await self._renew()
                backoff, retry_at = Backoff(), None
            except CoracleError as error:
                self._has_failed = True
                if has_code(error, *SESSION_GONE):
                    self.end("expired")
                pause = max(min(backoff.next(), self.ttl / 6), error.retry_after)
                if rejection := auth_rejection(error):
                    # Only new credentials can help. The session remains valid until it runs out.
                    if self._rejection is None:
                        log.warning("the renewal of session %s was rejected: %s", self.id, error)
                    self._rejection = rejection
                    is_replaceable = self.engine.keepalive.credentials.is_replaceable
                    pause = min(self.ttl / 6, 1.0) if is_replaceable else math.inf
                retry_at = now() + pause

    async def _renew(self) -> None:
        request = renewal(f"{self._path}/renew", {"after": self._revision})
        if progress := self.progress:
            request.with_json({"progress": progress})
        limit = self.valid_until - now()
        response = await send_hedged(
            self.engine.keepalive,
            request,
            self.ttl,
            limit,
            (self.ended,),
            is_retry=self._has_failed,
        )
        renewed = response.decode(SessionRenewed)
        if self.loss():
            return
        valid_until = response.sent + renewed.valid_for.total_seconds()
        self.valid_until = max(self.valid_until, valid_until)
        self._due = self._aligned(response.sent + self.ttl / 3)
        self._has_failed, self._rejection = False, None
        self._revision = max(self._revision, renewed.revision)
        self.known_revision = max(self.known_revision, renewed.revision)
        self.last_renewal = (renewed, response.revision or 0)
        for observer in list(self.observers):
            observer(*self.last_renewal)

    async def _join_loss_channel(self) -> None:
        await wait_async((self.ended,), _LISTEN_DELAY)
        if not self.loss():
            LossChannel.add(self.engine, self)
