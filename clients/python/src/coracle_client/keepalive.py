"""Renews a session on the keep-alive thread, and decides when it is lost."""

from collections.abc import Callable, Mapping, Sequence
from datetime import timedelta
from typing import Any

from .clock import now
from .errors import SWITCHED, CoracleError, LossReason, ProblemError, SessionLostError, has_code
from .generated import codes
from .generated.models import SessionCreated, SessionRenewed
from .lease import Lease
from .loss_channel import LossChannel
from .runtime.engine import Engine
from .runtime.log import log
from .runtime.signal import Signal, wait_async
from .transport.request import renewal, segment, write
from .transport.response import Response
from .transport.retry import Transport

DEFAULT_TTL = 15.0
SESSION_GONE = (codes.SESSION_EXPIRED, codes.SESSION_NOT_FOUND, codes.EPOCH_CHANGED)

BLOCK_GRACE = 2.0
"""How many seconds closing the client waits for the blocks that hold claims to end."""
_LISTEN_DELAY = 0.5
"""A shorter hold causes no request to detect its loss."""

Observer = Callable[[SessionRenewed], None]


def auth_rejection(error: CoracleError) -> LossReason | None:
    status = error.status if isinstance(error, ProblemError) else 0
    return "unauthenticated" if status == 401 else "forbidden" if status == 403 else None


class KeepAlive(Lease):
    """One open session."""

    kind = "sessions"

    def __init__(
        self, engine: Engine, id: str, ttl: float, valid_for: timedelta, opened: Response
    ) -> None:
        """`opened` is the response to the request that has opened the session."""
        super().__init__(engine)
        self.id = id
        self.ttl = ttl
        self.valid_until = opened.sent + valid_for.total_seconds()
        self.observers: dict[Observer, None] = {}
        self.outlasted = Signal()
        """Set when closing has stopped waiting for a block that is still running."""
        self.open_blocks: set[Signal] = set()
        """Each is set when the application leaves a block that holds a claim of this session."""
        self.last_renewal: SessionRenewed | None = None
        self.progress: Mapping[str, object] | None = None
        self.is_internal = False
        """Whether it serves only a receiver's waits, so that the application never sees it."""
        self.is_private = False
        """Whether the server has opened it for one claim, and ends it with that claim."""
        self.expects_end = False
        """Whether the claim of a private session is being released or transferred."""
        self.known_revision = opened.revision or 0
        """The changes to the session up to this revision are known not to be losses."""
        self._path = f"/v1/sessions/{segment(self.id)}"
        self._revision = self.known_revision
        self._renewed = opened.sent
        self._has_failed = False
        self._rejection: LossReason | None = None
        self._stored_progress: Mapping[str, object] | None = None
        self._is_reporting = False
        self._is_listening = False
        affinity = engine.keepalive.routes.affinity
        self._switched = affinity.leaving(opened.headers.get("coracle-cluster", ""))
        self._switched.subscribe(self._on_switch)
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
        created = response.decode(SessionCreated)
        return cls(engine, created.id, created.ttl.total_seconds(), created.valid_for, response)

    @property
    def is_suspended(self) -> bool:
        overdue = self._renewed + self.ttl / 3 + max(self.ttl / 12, 0.25)
        return self._has_failed or now() > overdue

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
        self.engine.renewer.renew_by(self, now())

    def renewal(self) -> Mapping[str, object]:
        return {"id": self.id, "after": self._revision}

    def on_renewed(self, body: Any, sent: float) -> None:
        renewed = SessionRenewed.decode(body)
        if self.loss():
            return

        self.valid_until = max(self.valid_until, sent + renewed.valid_for.total_seconds())
        self._renewed = sent
        self._has_failed = False
        self._rejection = None
        self._revision = max(self._revision, renewed.revision)
        self.known_revision = max(self.known_revision, renewed.revision)
        self.last_renewal = renewed
        for observer in list(self.observers):
            observer(renewed)

        if self.progress != self._stored_progress and not self._is_reporting:
            self._is_reporting = True
            self.engine.background.spawn(self._report_progress)

    def on_failed(self, error: CoracleError) -> None:
        self._has_failed = True
        if has_code(error, *SESSION_GONE) and not (self.expects_end or self.loss()):
            is_broken = self.is_private and not has_code(error, codes.EPOCH_CHANGED)
            self.end("revoked" if is_broken else "expired")
        elif rejection := auth_rejection(error):
            if self._rejection is None:
                log.warning("the renewal of session %s was rejected: %s", self.id, error)
            self._rejection = rejection

    def _on_switch(self) -> None:
        self.end("expired", SWITCHED)

    def _expiry(self) -> LossReason | None:
        return (self._rejection or "out_of_time") if now() >= self.valid_until else None

    async def _run(self) -> None:
        try:
            with self.engine.renewer.keeping(self):
                while not (reason := self.loss()):
                    await wait_async((self.ended,), self.valid_until - now())
                # The cluster may still have a receiver's session, and its position as a waiter.
                is_closing = reason == "closed" or (self.is_internal and reason == "out_of_time")
                if is_closing:
                    await self._wait_for_blocks(now() + BLOCK_GRACE)
        finally:
            self.end("out_of_time")
            self.engine.closed.unsubscribe(self.close)
            self._switched.unsubscribe(self._on_switch)

        if is_closing:
            await self._delete()
        elif not self.is_private:
            # A lost session is left to expire. Closing it would skip its `lock_delay`.
            log.warning("%s", self.error(reason))

    async def _wait_for_blocks(self, end: float, *aborts: Signal) -> None:
        for left in self.open_blocks.copy():
            await wait_async((left, *aborts), end - now())

    async def _delete(self) -> None:
        if self.open_blocks:
            log.warning("session %s is left to expire unless its block ends", self.id)
            self.outlasted.set()
            await self._wait_for_blocks(self.valid_until, self.engine.closed)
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

    async def _report_progress(self) -> None:
        """Storing it needs a disk, so it has its own request. The next renewal causes any retry."""
        progress = self.progress
        request = renewal(f"{self._path}/renew", {"after": self._revision})
        try:
            request.with_json({"progress": progress})
            response = await self.engine.keepalive.send(
                request, timeout=self.ttl / 3, aborts=(self.ended,)
            )
            if response.status != 202:
                self._stored_progress = progress
        except CoracleError as error:
            log.debug("the progress of session %s was not stored: %s", self.id, error)
        finally:
            self._is_reporting = False

    async def _join_loss_channel(self) -> None:
        await wait_async((self.ended,), _LISTEN_DELAY)
        if not self.loss():
            LossChannel.add(self.engine, self)
