"""Keeps a service instance registered, and registers it again when the cluster has lost it."""

import math
from collections.abc import Mapping, Sequence
from typing import Any, Literal, Self, get_args

from ..claim import BRIEF_WAIT
from ..clock import now
from ..duration import milliseconds
from ..errors import (
    ClaimLostError,
    CoracleError,
    InvalidError,
    LossReason,
    ProblemError,
    UnreachableError,
    has_code,
)
from ..generated import codes
from ..generated.models import Instance, InstanceRenewed
from ..keepalive import SESSION_GONE, auth_rejection
from ..lease import AsyncLossEvent, Lease, LossEvent
from ..runtime.blocking import blocking
from ..runtime.engine import Engine
from ..runtime.log import log
from ..runtime.signal import Signal, any_set, wait_async
from ..transport.request import renewal, write
from ..transport.retry import Backoff
from ..transport.wire import ATTEMPT_TIMEOUT
from .health import HealthCheck, overrides_check, to_note

Status = Literal["starting", "passing", "warning", "critical", "draining", "maintenance"]
State = Literal[
    "registered", "suspended", "draining", "deregistered", "drained", "replaced", "rejected"
]

_NEWS_RETRY = 1.0


class Registrar(Lease):
    """Runs on the keep-alive thread, so that a cancelled caller leaves no instance behind."""

    kind = "instances"

    def __init__(
        self,
        engine: Engine,
        service: str,
        path: str,
        id: str,
        fields: dict[str, object],
        ttl: float,
        check: HealthCheck | None,
        stands_by: bool,
    ) -> None:
        super().__init__(engine)
        self.id = id
        self.ttl = ttl
        self.valid_until = math.inf
        self._service = service
        self._path = path
        self._fields = fields
        self.state: State = "suspended"
        self.generation: int | None = None
        self.registered = Signal()
        self.has_failed = False
        """Whether the block has failed, so that the service keeps an operator's overrides."""
        self._updates: dict[str, object] = {}
        self._has_news = Signal()
        self._news_stored = -math.inf
        """When the last call with news ended. A renewal from before then may have an old status."""
        self._gone = Signal()
        """Set once the cluster has lost this generation."""
        self._stands_by = stands_by
        self._check, self._first_timeout = check, engine.caller.timeout
        self._needs_correction = False
        """Whether the last renewal returned a status that the check's status should replace."""
        self.task = engine.background.spawn(self._run)

    def update(self, changes: dict[str, object]) -> None:
        """Sends `changes` in the background, and keeps them for a new registration."""
        self.check()
        kept = {name: it for name, it in changes.items() if name != "load"}
        is_up = changes.get("status") in ("passing", "warning")
        self._fields = self._fields | kept | ({"unverified": None} if is_up else {})
        self._updates = self._updates | changes
        if kept:
            self._has_news.set()

    def renewal(self) -> Mapping[str, object]:
        return {"service": self._service, "id": self.id, "generation": self.generation}

    def on_renewed(self, body: Any, sent: float) -> None:
        renewed = InstanceRenewed.decode(body)
        if self.loss():
            return

        self.valid_until = sent + self.ttl
        self.state = "draining" if renewed.leaves else "registered"
        if sent > self._news_stored:
            self._compare_with_check(renewed.status)
        if self._updates:
            self._has_news.set()

    def error(self, reason: LossReason) -> CoracleError:
        return ClaimLostError(f"the registration of the instance {self.id!r}", reason)

    def _expiry(self) -> LossReason | None:
        return "closed" if self.engine.closed.is_set else None

    async def _run(self) -> None:
        try:
            await self._register()
            self.registered.set()
            if check := self._check:
                aborts = (self.ended, self.engine.closed)
                self.engine.background.spawn(lambda: check.run(aborts, self._on_check_change))
            while not self.loss():
                with self.engine.renewer.keeping(self):
                    await self._keep_sending_news((self._gone, self.ended, self.engine.closed))
                await self._register_again()
        finally:
            self.end("closed")
        if self.loss() in ("closed", "released"):
            self.state = "deregistered"
            # The generation protects a successor that has taken over the ID.
            query = {"generation": self.generation, "failed": self.has_failed or None}
            request = write("DELETE", self._path, query)
            try:
                await self.engine.keepalive.send(request)
            except CoracleError as error:
                if not has_code(error, codes.INSTANCE_NOT_FOUND, codes.INSTANCE_REPLACED):
                    log.warning("the instance %r stays until it expires: %s", self.id, error)
                    raise

    def _on_check_change(self) -> None:
        # The status follows the renewal, unless that reveals a maintenance or drain.
        self.engine.renewer.renew_by(self, now())

    def _compare_with_check(self, stored: str, sent: object = None) -> None:
        check = self._check
        self._needs_correction = bool(
            check and not overrides_check(stored) and check.health.status not in (stored, sent)
        )
        if self._needs_correction:
            self._has_news.set()

    def _with_check(self, fields: dict[str, object]) -> dict[str, object]:
        """Replaces the status and note with those of the check, unless the status overrides it."""
        if self._check is None or overrides_check(fields.get("status")):
            return fields
        return fields | self._check.health._asdict()

    async def _register(self) -> None:
        """It is not aborted, to learn the generation."""
        fields = self._with_check(self._fields)
        if self._check:
            fields = fields | {"unverified": None if self._check.has_succeeded else True}
        body = {name: it for name, it in fields.items() if it is not None}
        request = write("PUT", self._path, {"ttl": milliseconds(self.ttl)}).with_json(body)
        timeout = max(self.ttl, ATTEMPT_TIMEOUT) if self.registered.is_set else self._first_timeout
        response = await self.engine.keepalive.send(request, timeout=timeout)
        instance = response.decode(Instance)
        self.generation = instance.generation
        self.state = "registered"
        self._gone = Signal()
        left = self.ttl if instance.valid_for is None else instance.valid_for.total_seconds()
        self.valid_until = response.sent + left

    async def _register_again(self) -> None:
        backoff = Backoff()
        while self._gone.is_set and not self.loss():
            try:
                await self._register()
            except CoracleError as error:
                self.on_failed(error)
                pause = max(min(backoff.next(), self.ttl / 6), error.retry_after)
                await wait_async((self.ended, self.engine.closed), pause)

    async def _keep_sending_news(self, aborts: Sequence[Signal]) -> None:
        """Storing news needs a disk, so it has its own requests."""
        while not any_set(aborts):
            self._has_news = Signal()
            if self._updates or self._needs_correction:
                try:
                    await self._send_news(aborts)
                except CoracleError as error:
                    log.debug("the instance %r could not be updated: %s", self.id, error)
                    # A renewal shows whether the instance still exists, and then causes a retry.
                    self._has_news = Signal()
                    self.engine.renewer.renew_by(self, now() + _NEWS_RETRY)
            await wait_async((self._has_news, *aborts))

    async def _send_news(self, aborts: Sequence[Signal]) -> None:
        updates = self._updates
        has_status = "status" in updates or self._needs_correction
        sent = self._with_check(updates) if has_status else updates
        request = renewal(f"{self._path}/renew", {"generation": self.generation, **sent})

        self._needs_correction = False
        self._news_stored = math.inf
        try:
            transport = self.engine.keepalive
            response = await transport.send(request, timeout=ATTEMPT_TIMEOUT, aborts=aborts)
        finally:
            self._news_stored = now()

        renewed = response.decode(InstanceRenewed)
        if self._updates is updates:
            self._updates = {}
        self._compare_with_check(renewed.status, sent.get("status"))

    def on_failed(self, error: CoracleError) -> None:
        if self.loss():
            return

        was_draining = self.state == "draining"
        ended = error.members.get("ended") if isinstance(error, ProblemError) else None
        is_gone = has_code(error, codes.INSTANCE_NOT_FOUND, *SESSION_GONE)
        rejection = auth_rejection(error)
        is_final = not self.engine.keepalive.credentials.is_replaceable
        if has_code(error, codes.INSTANCE_REPLACED) and not self._stands_by:
            self._stop("replaced", "revoked")
        elif ended == "deregistered":
            self._stop("deregistered", "revoked")
        elif ended == "drained" or (is_gone and was_draining):
            self._stop("drained", "revoked")
        elif rejection and is_final and now() >= self.valid_until:
            self._stop("rejected", rejection)
        else:
            if is_gone:
                self._gone.set()
            if self.state == "registered":
                self.state = "suspended"
                log.warning("the instance %r could not be renewed: %s", self.id, error)

    def _stop(self, state: State, reason: LossReason) -> None:
        log.warning("the registration of the instance %r has ended: %s", self.id, state)
        self.state = state
        self.end(reason)


class BaseRegistration:
    def __init__(self, registrar: Registrar, linger: float) -> None:
        self._registrar, self._linger = registrar, linger
        self.id = registrar.id

    @property
    def state(self) -> State:
        """`registered`, `suspended` and `draining` can change. The other states are final."""
        return self._registrar.state

    def update(
        self,
        *,
        status: Status | None = None,
        note: str | None = None,
        weight: int | None = None,
        load: float | None = None,
    ) -> None:
        """Sends a status or weight in the background, and a load after the next renewal.

        `note` is the reason for `status`. It is shortened to 256 bytes, and stored only if the
        status changes. With a health check, `maintenance` and `draining` override the check, and
        any other status returns control to it.
        """
        # An invalid value would only fail in the background.
        if status not in (None, *get_args(Status)):
            raise InvalidError(f"status must be one of {get_args(Status)}, not {status!r}")
        if note is not None and not (status and isinstance(note, str)):
            raise InvalidError(f"note must be a str, and needs a status, not {note!r}")
        if weight is not None and not (type(weight) is int and 0 <= weight <= 1000):
            raise InvalidError(f"weight must be an int from 0 to 1000, not {weight!r}")
        if load is not None and not (type(load) in (int, float) and 0 <= load <= 1):
            raise InvalidError(f"load must be a number from 0 to 1, not {load!r}")
        given = {"weight": weight, "load": None if load is None else f"{load:.3f}"}
        changes: dict[str, object] = {name: it for name, it in given.items() if it is not None}
        if status:
            changes |= {"status": status, "note": to_note(note or "")}
        self._registrar.update(changes)

    async def _close(self, limit: float | None = None) -> None:
        registrar, engine = self._registrar, self._registrar.engine
        if registrar.loss():
            return
        registrar.end("released")
        await engine.wait(registrar.task.done, timeout=limit or engine.config.timeout)
        if not registrar.task.done.is_set:
            message = f"the removal of the instance {self.id!r} was not confirmed"
            raise UnreachableError(message, "unknown")
        registrar.task.result()
        await engine.wait(engine.closed, timeout=self._linger)


class AsyncRegistration(BaseRegistration):
    """An instance that is renewed in the background, and registered again after an outage.

    It ends for good, and sets `lost`, when it is drained, deregistered or replaced. If its
    block fails, an instance that an operator has disabled stays disabled when it registers again.
    A cancellation, `KeyboardInterrupt` or `sys.exit(0)` is an ordinary shutdown, not a failure.
    """

    @property
    def lost(self) -> AsyncLossEvent:
        return AsyncLossEvent(self._registrar)

    async def close(self) -> None:
        """Deregisters, then waits for `linger` so that callers notice before the port closes."""
        await self._close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, _: object, error: BaseException | None, __: object) -> None:
        is_failing_exit = isinstance(error, SystemExit) and error.code not in (None, 0)
        self._registrar.has_failed = isinstance(error, Exception) or is_failing_exit
        try:
            await self._close(None if isinstance(error, Exception | None) else BRIEF_WAIT)
        except CoracleError:
            if error is None:
                raise


class Registration(BaseRegistration):
    """The blocking form of `AsyncRegistration`."""

    @property
    def lost(self) -> LossEvent:
        return LossEvent(self._registrar)

    close = blocking(AsyncRegistration.close)
    __exit__ = blocking(AsyncRegistration.__aexit__)

    def __enter__(self) -> Self:
        return self
