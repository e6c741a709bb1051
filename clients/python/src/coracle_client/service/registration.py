"""Keeps a service instance registered, and registers it again when the cluster has lost it."""

import math
from typing import Literal, Self, get_args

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
from ..runtime.signal import Signal, wait_async
from ..transport.hedge import send_hedged
from ..transport.request import renewal, write
from ..transport.retry import Backoff
from .health import HealthCheck, overrides_check, to_note

Status = Literal["starting", "passing", "warning", "critical", "draining", "maintenance"]
State = Literal[
    "registered", "suspended", "draining", "deregistered", "drained", "replaced", "rejected"
]


class Registrar(Lease):
    """Runs on the keep-alive thread, so that a cancelled caller leaves no instance behind."""

    def __init__(
        self,
        engine: Engine,
        path: str,
        id: str,
        fields: dict[str, object],
        ttl: float,
        check: HealthCheck | None,
        stands_by: bool,
    ) -> None:
        super().__init__(engine)
        self.id, self._path, self._fields, self._ttl = id, path, fields, ttl
        self.state: State = "suspended"
        self.generation: int | None = None
        self.registered = Signal()
        self.has_failed = False
        """Whether the block has failed, so that the service keeps an operator's overrides."""
        self._updates: dict[str, object] = {}
        self._renew_now = Signal()
        self._is_gone, self._stands_by = False, stands_by
        self._check, self._first_timeout = check, engine.caller.timeout
        self._needs_correction = False
        """Whether the last renewal returned a status that the check's status should replace."""
        self.task = engine.background.spawn(self._run)

    def update(self, changes: dict[str, object]) -> None:
        """Sends `changes` with the next renewal, and keeps them for a new registration."""
        self.check()
        kept = {name: it for name, it in changes.items() if name != "load"}
        is_up = changes.get("status") in ("passing", "warning")
        self._fields = self._fields | kept | ({"unverified": None} if is_up else {})
        self._updates = self._updates | changes
        if kept:
            self._renew_now.set()

    def error(self, reason: LossReason) -> CoracleError:
        return ClaimLostError(f"the registration of the instance {self.id!r}", reason)

    def _expiry(self) -> LossReason | None:
        return "closed" if self.engine.closed.is_set else None

    async def _run(self) -> None:
        try:
            due = await self._register()
            self.registered.set()
            if check := self._check:
                aborts = (self.ended, self.engine.closed)
                self.engine.background.spawn(lambda: check.run(aborts, self._on_check_change))
            await self._keep_renewing(due)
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
        # The status follows in a second renewal, unless the first reveals a maintenance or drain.
        self._renew_now.set()

    def _with_check(self, fields: dict[str, object]) -> dict[str, object]:
        """Replaces the status and note with those of the check, unless the status overrides it."""
        if self._check is None or overrides_check(fields.get("status")):
            return fields
        return fields | self._check.health._asdict()

    async def _register(self) -> float:
        """Returns when the first renewal is due. It is not aborted, to learn the generation."""
        fields = self._with_check(self._fields)
        if self._check:
            fields = fields | {"unverified": None if self._check.has_succeeded else True}
        body = {name: it for name, it in fields.items() if it is not None}
        request = write("PUT", self._path, {"ttl": milliseconds(self._ttl)}).with_json(body)
        timeout = max(self._ttl, 6.0) if self.registered.is_set else self._first_timeout
        response = await self.engine.keepalive.send(request, timeout=timeout)
        instance = response.decode(Instance)
        self.generation, self.state, self._is_gone = instance.generation, "registered", False
        left = self._ttl if instance.valid_for is None else instance.valid_for.total_seconds()
        return response.sent + left - 2 * self._ttl / 3

    async def _keep_renewing(self, due: float) -> None:
        backoff, aborts = Backoff(), (self.ended, self.engine.closed)
        has_failed = False
        while True:
            await wait_async((self._renew_now, *aborts), due - now())
            if self.loss():
                return
            self._renew_now = Signal()
            try:
                due = await (self._register() if self._is_gone else self._renew(has_failed))
                backoff = Backoff()
                has_failed = False
            except CoracleError as error:
                has_failed = True
                if self.loss():
                    return
                self._handle_failure(error)
                pause = 1.0 if auth_rejection(error) else backoff.next()
                due = now() + max(min(pause, self._ttl / 6), error.retry_after)

    async def _renew(self, is_retry: bool) -> float:
        updates, aborts = self._updates, (self.ended, self.engine.closed)
        has_status, self._needs_correction = "status" in updates or self._needs_correction, False
        sent = self._with_check(updates) if has_status else updates
        request = renewal(f"{self._path}/renew", {"generation": self.generation, **sent})
        # A limit would leave no time for the request after a long wait for its turn.
        response = await send_hedged(
            self.engine.keepalive, request, self._ttl, math.inf, aborts, is_retry=is_retry
        )
        renewed = response.decode(InstanceRenewed)
        if self._updates is updates:
            self._updates = {}
        self.state = "draining" if renewed.leaves else "registered"
        if self._check and not overrides_check(renewed.status):
            known = (renewed.status, sent.get("status"))
            self._needs_correction = self._check.health.status not in known
        return response.sent + (0 if self._needs_correction else self._ttl / 3)

    def _handle_failure(self, error: CoracleError) -> None:
        was_draining = self.state == "draining"
        ended = error.members.get("ended") if isinstance(error, ProblemError) else None
        is_gone = has_code(error, codes.INSTANCE_NOT_FOUND, *SESSION_GONE)
        rejection = auth_rejection(error)
        if has_code(error, codes.INSTANCE_REPLACED) and not self._stands_by:
            self._stop("replaced", "revoked")
        elif ended == "deregistered":
            self._stop("deregistered", "revoked")
        elif ended == "drained" or (is_gone and was_draining):
            self._stop("drained", "revoked")
        elif rejection and not self.engine.keepalive.credentials.is_replaceable:
            self._stop("rejected", rejection)
        else:
            self._is_gone |= is_gone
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
        """Sends a status or weight in the background, and a load with the next renewal.

        `note` is the reason for `status`. It is shortened to 256 bytes, and stored only if the
        status changes. With a health check, `maintenance` and `draining` override the check, and
        any other status returns control to it.
        """
        # An invalid value would make every renewal fail.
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
