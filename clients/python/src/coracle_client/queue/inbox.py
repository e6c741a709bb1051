"""Receives, renews and settles deliveries. All its requests run on the keep-alive thread."""

import contextlib
import math
from collections.abc import Mapping, Sequence

from ..clock import now
from ..duration import milliseconds
from ..errors import (
    SWITCHED,
    ClaimLostError,
    ClosedError,
    CoracleError,
    InvalidError,
    LossReason,
    ProblemError,
    ProtocolError,
    UnreachableError,
    has_code,
)
from ..generated import codes
from ..generated.models import QueueMessage, SettledMany
from ..keepalive import BLOCK_GRACE, SESSION_GONE, KeepAlive
from ..lease import Lease
from ..runtime.engine import CLOSE_TIMEOUT, Engine
from ..runtime.log import log
from ..runtime.signal import Signal, any_set, wait_async
from ..transport.hedge import Hedger
from ..transport.request import Request, renewal, with_query, write
from ..transport.response import Response
from ..transport.retry import Backoff
from ..watch import Gap
from .acks import Acks, CarriedAcks, Outcome, is_stale
from .generation import check_whole
from .source import MAX_MESSAGES, Message, Source

RECEIVE_STEP = 20.0
_RECOVERY_TIMEOUT = 2.0
_INCOMPLETE: Mapping[str, object] = {"reason": "the batch is incomplete", "delay": "5s"}

GIVE_BACK: Mapping[str, object] = {"count": False, "delay": "0s"}
"""The parameters of a `nack` that does not count as a failed delivery."""


class Delivery(Lease):
    """One received message.

    `ended` notifies its handler. A delivery that a shutdown has interrupted is still renewed until
    the handler returns, which `finished` marks.
    """

    def __init__(
        self, inbox: Inbox, message: Message, valid_until: float, switched: Signal
    ) -> None:
        super().__init__(inbox.engine)
        self.inbox, self.message, self.valid_until = inbox, message, valid_until
        self.receipt = message.receipt or ""
        self.session: KeepAlive | None = None
        self._switched = switched
        self.finished = Signal()
        self.handled = Signal()
        """Set when its handler or block has ended, even if the delivery was lost before."""
        self.is_settling = False
        self.has_handler = False
        """Whether a worker's handler or a `with` block will settle it when that ends."""
        self.is_renewed = True
        self.is_receipt_shared = False
        """Whether the application may have copied the receipt, and can settle it without a job."""
        self.is_abandoned = False

    def abandon(self) -> None:
        """Reports that the application cannot reach the job. It is safe in a finalizer."""
        is_in_use = self.has_handler or self.is_receipt_shared
        if not (self.finished.is_set or is_in_use or self.engine.is_orphaned):
            self.is_abandoned = True
            self.inbox.wake()

    def follow(self, session: KeepAlive | None) -> None:
        """Makes the delivery end with its session, and when the client leaves its cluster."""
        self.session = session
        self._switched.subscribe(self._on_switch)
        if session:
            session.ended.subscribe(self._on_session_end)
        self.finished.subscribe(self._detach)

    def enter_handler(self) -> None:
        """Makes closing the session wait for `leave_handler`, because that requeues the message."""
        self.has_handler = True
        if self.session and not self.handled.is_set:
            self.session.open_blocks.add(self.handled)
            self.session.listen()

    def leave_handler(self) -> None:
        if self.session:
            self.session.open_blocks.discard(self.handled)
        self.handled.set()

    def listen(self) -> None:
        if self.session:
            self.session.listen()

    def notice(self) -> None:
        self.was_noticed = True  # It says nothing about the other handlers.

    def lose(self, reason: LossReason, cause: str = "") -> None:
        if not self.finished.is_set:
            self.end(reason, cause)
            self.finished.set()
            # A receipt that is stale may have been settled without the job.
            if cause or reason != "revoked" or not self.is_receipt_shared:
                log.warning("%s", self.error(reason))

    def finish(self, reason: LossReason) -> None:
        self.end(reason)
        self.finished.set()

    def error(self, reason: LossReason) -> CoracleError:
        return ClaimLostError(f"the delivery from the {self.inbox.source}", reason, self.cause)

    def _expiry(self) -> LossReason | None:
        if self.session and (reason := self.session.loss()):
            return reason
        return "out_of_time" if now() >= self.valid_until else None

    def _on_switch(self) -> None:
        self.lose("revoked", SWITCHED)

    def _on_session_end(self) -> None:
        assert self.session
        reason = self.session.loss()
        if reason == "closed":  # The session waits for the handler, which can still settle.
            self.end(reason)
        elif reason:
            self.lose(reason, self.session.cause)

    def _detach(self) -> None:
        self._switched.unsubscribe(self._on_switch)
        if self.session:
            self.session.ended.unsubscribe(self._on_session_end)


class Inbox:
    """The open deliveries from one source with one visibility timeout."""

    def __init__(self, engine: Engine, source: Source, visibility: float, *stops: Signal) -> None:
        """`stops` begin a shutdown, as closing the client does."""
        self.engine, self.source, self.visibility = engine, source, visibility
        self._stops = (*stops, engine.closed)
        self.acks = Acks(engine, f"{source.path}/ack", self._stops)
        self._requeues = Acks(engine, with_query(f"{source.path}/nack", GIVE_BACK), self._stops)
        self._hedger = Hedger(engine.keepalive)
        self._open: list[Delivery] = []
        self._changed = Signal()
        self._is_renewing = False

    async def receive(
        self,
        query: Mapping[str, object],
        wait: float,
        timeout: float | None,
        stop: Signal,
        session: KeepAlive | None,
        carried: CarriedAcks | None = None,
    ) -> tuple[list[Delivery], Gap | None]:
        """Makes one receive. Raises `ClosedError` if `stop` is set or the client is closed.

        A loss of the session does not abort it, because its deliveries may be detached.
        `carried` is for a receive without `wait`. The caller resends those that stay open.
        """
        acks = carried and list(carried.open)
        query = {**query, "visibility": milliseconds(self.visibility), "acks": acks}
        request = write("POST", f"{self.source.path}/receive", query, wait)
        # An ack of its own is exempt from limits that can keep rejecting a receive.
        request.has_fallback = carried is not None
        request.stops = self._stops
        aborts = [stop, self.engine.closed]
        try:
            response = await self.engine.keepalive.send(request, timeout=timeout, aborts=aborts)
            deliveries, gap, attached_to = self._accept(response, carried)
        except CoracleError as error:
            if carried and (request.may_have_applied or error.effect == "unknown"):
                carried.note_unknown_effect()
            if isinstance(error, ClosedError) and error.effect == "unknown":
                await self._recover(request, carried)
            raise
        if session and session.is_internal and not attached_to:
            session = None
        try:
            if any_set(aborts):
                raise ClosedError
            if deliveries and session:
                session.check()
        except CoracleError:
            await self.give_back(deliveries)
            raise
        deliveries = self._skip_late(deliveries)
        for delivery in deliveries:
            delivery.follow(session)
        self._track(deliveries)

        for delivery in deliveries:
            await self._fail_if_incomplete(delivery)
        return [it for it in deliveries if not it.finished.is_set], gap

    def _skip_late(self, deliveries: list[Delivery]) -> list[Delivery]:
        valid = [it for it in deliveries if not it.loss()]
        if late := len(deliveries) - len(valid):
            log.warning(
                "%d messages of the %s arrived after their delivery had ended, and are skipped; "
                "raise the visibility timeout above the time that a response takes, "
                "or they become dead letters",
                late,
                self.source,
            )
        return valid

    async def _fail_if_incomplete(self, delivery: Delivery) -> None:
        """Keeps a batch that lacks items from the application, which would acknowledge it."""
        batch = delivery.message
        if not (isinstance(batch, QueueMessage) and batch.role == "batch"):
            return

        try:
            check_whole(len(batch.items or ()), batch.size, batch.generation)
        except ProtocolError as error:
            log.warning("a batch of the %s is incomplete, and fails: %s", self.source, error)
            with contextlib.suppress(CoracleError):
                await self.settle(delivery, "nack", _INCOMPLETE)
            delivery.finish("released")

    async def settle(self, delivery: Delivery, verb: str, query: Mapping[str, object]) -> None:
        """Sends an `ack` or `nack`, and retries it for as long as the delivery is valid."""
        if delivery.finished.is_set:
            if (reason := delivery.loss()) and reason != "released":
                raise delivery.error(reason)
            return
        delivery.is_settling = True
        try:
            if verb == "ack":
                outcome: Outcome = await self.acks.send(delivery.receipt, delivery.finished)
            elif query == GIVE_BACK:
                outcome = await self._requeues.send(delivery.receipt, delivery.finished)
            else:
                outcome = await self._nack(delivery, query)
        except ClosedError as error:
            outcome = error
        finally:
            delivery.is_settling = False
        if failure := self.apply_outcome(delivery, verb, outcome):
            raise failure

    def apply_outcome(self, delivery: Delivery, verb: str, outcome: Outcome) -> Exception | None:
        """Ends a delivery whose `ack` or `nack` has a result. Returns the error to report."""
        if isinstance(outcome, ClosedError):
            message = f"the {verb} to the {self.source} was not confirmed in time"
            return UnreachableError(message, outcome.effect)
        if isinstance(outcome, Exception):
            return outcome
        delivery.finish("released" if outcome else "revoked")
        return None if outcome else delivery.error("revoked")

    async def _nack(self, delivery: Delivery, query: Mapping[str, object]) -> bool:
        """Each has its own reason and delay, so they are not combined."""
        request = write("POST", f"{self.source.path}/nack", {"receipt": delivery.receipt, **query})
        request.stops = self._stops
        try:
            (await self.engine.keepalive.persist(request, (delivery.finished,))).decode(SettledMany)
        except ProblemError as error:
            if is_stale(error):
                return False
            raise
        return True

    async def give_back(self, deliveries: Sequence[Delivery]) -> None:
        """Requeues messages without counting a failure. If that fails, they time out instead."""
        deliveries = [it for it in deliveries if not it.finished.is_set]
        for delivery in deliveries:
            delivery.finish("closed")
        await self._requeue(deliveries)

    async def _requeue(self, deliveries: list[Delivery]) -> None:
        timeout = min(self.visibility, self.engine.config.timeout)
        if any_set(self._stops):
            timeout = min(timeout, CLOSE_TIMEOUT)

        for batch in _batches(deliveries):
            request = write("POST", f"{self.source.path}/nack", GIVE_BACK)
            request.with_json({"receipts": [it.receipt for it in batch]})
            request.stops = self._stops
            try:
                await self.engine.keepalive.send(request, timeout=timeout)
            except CoracleError as error:
                log.warning("messages of the %s were not requeued: %s", self.source, error)

    async def _recover(self, request: Request, carried: CarriedAcks | None) -> None:
        """Repeats an aborted receive to requeue the messages whose response was in transit."""
        request.wait = 0.0
        try:
            response = await self.engine.keepalive.send(request, timeout=_RECOVERY_TIMEOUT)
            await self.give_back(self._accept(response, carried)[0])
        except CoracleError as error:
            if has_code(error, *SESSION_GONE):  # Nothing was delivered.
                return
            log.warning(
                "messages of the %s may stay in flight until they time out: %s", self.source, error
            )

    def _accept(
        self, response: Response, carried: CarriedAcks | None
    ) -> tuple[list[Delivery], Gap | None, str | None]:
        received = self.source.decode(response)
        if carried:
            carried.report(received.acks)

        start = min(response.sent + response.waited, now())
        affinity = self.engine.keepalive.routes.affinity
        switched = affinity.leaving(response.headers.get("coracle-cluster", ""))
        deliveries = []
        for message in received.messages:
            if not message.receipt:
                raise InvalidError(f"the {self.source} broadcasts; use receive_broadcast()")
            valid_for = message.valid_for
            left = self.visibility if valid_for is None else valid_for.total_seconds()
            deliveries.append(Delivery(self, message, start + left, switched))
        return deliveries, received.gap, received.session

    def _track(self, deliveries: list[Delivery]) -> None:
        self._open += deliveries
        self.wake()
        for delivery in deliveries:
            delivery.finished.subscribe(self.wake)
        if deliveries and not self._is_renewing:
            self._is_renewing = True
            self.engine.background.spawn(self._keep_renewing)

    def wake(self) -> None:
        self._changed.set()

    async def _keep_renewing(self) -> None:
        backoff, retry_at, closed = Backoff(), 0.0, self.engine.closed
        while not closed.is_set:
            self._changed = Signal()
            for delivery in self._open:
                if now() >= delivery.valid_until:
                    delivery.lose("out_of_time")
            self._drop_abandoned()
            self._open = [it for it in self._open if not it.finished.is_set]
            if not self._open:
                break
            renewed = [it for it in self._open if it.is_renewed]
            expiry = min((it.valid_until for it in renewed), default=math.inf)
            due = min(max(expiry - 2 * self.visibility / 3, retry_at), expiry)
            if now() < due:
                first_expiry = min(it.valid_until for it in self._open)
                await wait_async((self._changed, closed), min(due, first_expiry) - now())
                continue
            try:
                for batch in _batches(renewed):
                    await self._renew(batch, expiry)
                backoff, retry_at = Backoff(), now() + self.visibility / 12
            except CoracleError as error:
                retry_at = now() + min(backoff.next(error), self.visibility / 12)
        self._is_renewing = False
        await self._close()

    def _drop_abandoned(self) -> None:
        unused = [
            it
            for it in self._open
            if it.is_abandoned and not (it.is_settling or it.finished.is_set)
        ]
        for delivery in unused:
            delivery.finish("released")
        if unused:
            log.warning(
                "requeueing %d jobs of the %s that were dropped without an ack or nack",
                len(unused),
                self.source,
            )
            self.engine.background.spawn(lambda: self._requeue(unused))

    async def _close(self) -> None:
        """Requeues the open messages, but none whose handler is still running."""
        handled, end = [it for it in self._open if it.has_handler], now() + BLOCK_GRACE
        for delivery in handled:
            delivery.end("closed")
        await self.give_back([it for it in self._open if not (it.is_settling or it.has_handler)])
        for delivery in handled:
            await wait_async((delivery.finished,), end - now())
            if not (delivery.finished.is_set or delivery.is_settling):
                log.warning(
                    "a handler of the %s is still running, so its message times out", self.source
                )
                delivery.finish("closed")

    async def _renew(self, deliveries: list[Delivery], expiry: float) -> None:
        request = self._renewal(deliveries)
        try:
            response = await self._hedger.send(
                request,
                self.visibility,
                expiry - now(),
                lambda: expiry - now(),
                (self.engine.closed,),
            )
            # A loss by the local clock is final, even if this renewal succeeded.
            self._apply_renewal([it for it in deliveries if now() < it.valid_until], response)
        except ProblemError as error:
            self._apply_rejection(deliveries, error)

    def _renewal(self, deliveries: list[Delivery]) -> Request:
        request = renewal(
            f"{self.source.path}/renew", {"visibility": milliseconds(self.visibility)}
        )
        return request.with_json({"receipts": [it.receipt for it in deliveries]})

    def _apply_renewal(self, deliveries: list[Delivery], response: Response) -> None:
        results = {it.receipt: it for it in response.decode(SettledMany).items}
        for delivery in deliveries:
            result = results.get(delivery.receipt)
            if result and result.ok:
                valid_for = result.valid_for
                left = self.visibility if valid_for is None else valid_for.total_seconds()
                delivery.valid_until = response.sent + left
            elif not delivery.is_settling:
                delivery.lose("revoked")

    def _apply_rejection(self, deliveries: list[Delivery], error: ProblemError) -> None:
        if not (is_stale(error) or has_code(error, codes.EPOCH_CHANGED)):
            raise error
        for delivery in deliveries:
            if not delivery.is_settling:
                delivery.lose("revoked")


def _batches(deliveries: list[Delivery]) -> list[list[Delivery]]:
    return [deliveries[at : at + MAX_MESSAGES] for at in range(0, len(deliveries), MAX_MESSAGES)]
