"""A received message, and the ways to settle it."""

import contextlib
import copy
import random
import traceback
import weakref
from collections.abc import Mapping
from typing import Any, Self

from ..claim import BRIEF_WAIT
from ..duration import Duration, milliseconds
from ..errors import CoracleError, InvalidError, UnreachableError, has_code
from ..generated import codes
from ..generated.models import QueueMessage
from ..lease import AsyncLossEvent, CancelOnLoss, LossEvent
from ..runtime.blocking import blocking, run
from ..value import Value
from .inbox import GIVE_BACK, Delivery
from .source import Message

_MAX_RETRY_DELAY = 60
_NO_SPACE_DELAY = 5
_MAX_REASON_BYTES = 512


async def conclude(delivery: Delivery, error: BaseException | None) -> None:
    """Settles a delivery by the outcome of its handler. It runs on the keep-alive thread."""
    inbox, engine = delivery.inbox, delivery.engine
    loss = delivery.loss() or ("closed" if engine.closed.is_set else None)
    if loss and loss not in ("closed", "time_limit"):
        delivery.finish(loss)
    # A handler that has seen the shutdown may have returned early, which is not a success. It can
    # see a closed client in any call that fails, even on another thread.
    may_have_noticed = delivery.was_noticed or engine.caller.has_reported_close
    is_interrupted = loss == "closed" and (may_have_noticed or error is not None)
    if loss == "time_limit" and (may_have_noticed or error is not None):
        error = TimeoutError("the handler exceeded the time limit")
    try:
        if is_interrupted or not isinstance(error, Exception | None):
            await inbox.settle(delivery, "nack", GIVE_BACK)
        elif error is None:
            await inbox.settle(delivery, "ack", {})
        else:
            with contextlib.suppress(CoracleError):
                await inbox.source.load_settings(delivery.engine, (delivery.finished,))
            # Without a delay, a failing message would use up its deliveries at once.
            attempt = min(delivery.message.deliveries or 1, 10)
            longest = min(2 ** (attempt - 1), _MAX_RETRY_DELAY)
            delay = None if inbox.source.has_retry else longest * random.uniform(2 / 3, 1)
            text = traceback.format_exception_only(error)[0]
            query: dict[str, object] = {"reason": _as_reason(text), "delay": milliseconds(delay)}
            if _is_out_of_space(error):
                query.update(count=False, delay=milliseconds(_NO_SPACE_DELAY))
            await inbox.settle(delivery, "nack", query)
    finally:
        delivery.finish("released")
        delivery.leave_handler()


def _is_out_of_space(error: BaseException) -> bool:
    """Returns whether a full quota or disk caused `error`, which is not the message's fault."""
    pending, seen = [error], set[int]()
    while pending:
        error = pending.pop()
        if has_code(error, codes.QUOTA_EXCEEDED, codes.DISK_FULL):
            return True
        seen.add(id(error))
        cause = error.__cause__ if error.__suppress_context__ else error.__context__
        members = error.exceptions if isinstance(error, BaseExceptionGroup) else ()
        pending += [it for it in (cause, *members) if it is not None and id(it) not in seen]
    return False


def _as_reason(text: str) -> str:
    """Shortens a reason to one line that the server accepts, so that the `nack` is not rejected."""
    if not isinstance(text, str):
        raise InvalidError(f"reason must be a str, not {type(text).__name__}")
    line = "".join(it if it.isprintable() else " " for it in text.strip()[:_MAX_REASON_BYTES])
    return line.encode()[:_MAX_REASON_BYTES].decode(errors="ignore")


class BaseJob:
    def __init__(self, delivery: Delivery, message: Message | None = None) -> None:
        self._delivery = delivery
        if message is None and not delivery.has_handler:
            # Only the application can reach this copy, so its end shows that the job was dropped.
            message = copy.copy(delivery.message)
            weakref.finalize(message, delivery.abandon).atexit = False
        self._message = message or delivery.message

    @property
    def message(self) -> Message:
        """All fields of the message."""
        self._delivery.is_receipt_shared = True
        return self._message

    @property
    def id(self) -> str:
        """The same for every delivery of a message. For a topic it is `TOPIC:SEQ`."""
        message = self._message
        return message.id if isinstance(message, QueueMessage) else f"{message.topic}:{message.seq}"

    @property
    def topic(self) -> str | None:
        """The topic to which the message was published, or `None` if it was sent to a queue."""
        return self._message.topic

    @property
    def seq(self) -> int | None:
        """The message's sequence number in its `topic`."""
        return self._message.seq

    @property
    def traceparent(self) -> str | None:
        """The W3C trace context of the call that sent or published the message."""
        return self._message.traceparent

    @property
    def value(self) -> Value:
        return self._message.value

    @property
    def headers(self) -> Mapping[str, str]:
        return self._message.headers or {}

    @property
    def deliveries(self) -> int:
        """How often the message has been delivered, including this time."""
        return self._message.deliveries or 1

    @property
    def items(self) -> list[QueueMessage]:
        """All items of a barrier queue's batch."""
        return (self._message.items or []) if isinstance(self._message, QueueMessage) else []

    def text(self) -> str:
        return self.value.text()

    def json(self) -> Any:
        return self.value.json()

    def check(self) -> None:
        """Raises `ClaimLostError` if the work should stop. It sends no request."""
        self._delivery.check()

    async def _settle(self, verb: str, query: Mapping[str, object]) -> None:
        delivery = self._delivery
        delivery.engine.check_open()
        task = delivery.engine.background.spawn(
            lambda: delivery.inbox.settle(delivery, verb, query)
        )
        await delivery.engine.wait(task.done, timeout=delivery.engine.config.timeout)
        if not task.done.is_set:
            raise UnreachableError(f"the {verb} of message {self.id} was not confirmed", "unknown")
        task.result()

    def _enter_block(self) -> None:
        delivery = self._delivery
        had_handler = delivery.has_handler
        delivery.enter_handler()
        session = delivery.session
        # Closing may have requeued the message.
        if delivery.engine.closed.is_set or (session and session.loss() == "closed"):
            delivery.notice()
            if not had_handler:
                delivery.has_handler = False
                delivery.leave_handler()
            raise delivery.error("closed")

    async def _leave_block(self, error: BaseException | None) -> None:
        delivery, engine = self._delivery, self._delivery.engine
        if engine.is_orphaned:
            return
        # The block's own exception hides a failure here, so that is logged instead.
        purpose = None if error is None else f"the nack of message {self.id}"
        task = engine.background.spawn(lambda: conclude(delivery, error), purpose)
        if error is None:
            await engine.join(task)
        elif not isinstance(error, GeneratorExit):
            limit = engine.config.timeout if isinstance(error, Exception) else BRIEF_WAIT
            await engine.wait(task.done, timeout=limit)

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.id} from the {self._delivery.inbox.source}>"


class AsyncJob(BaseJob):
    """A delivery that is renewed until it is settled, or the application drops it.

    As a context manager, it is acknowledged when the block ends and requeued if the block raises.
    The block is cancelled if the delivery is lost.
    """

    @property
    def lost(self) -> AsyncLossEvent:
        return AsyncLossEvent(self._delivery)

    async def ack(self) -> None:
        """Removes the message. Raises `ClaimLostError` if another worker may have received it."""
        await self._settle("ack", {})

    async def nack(
        self,
        reason: str | None = None,
        *,
        delay: Duration | None = None,
        fatal: bool = False,
        count: bool = True,
    ) -> None:
        """Requeues the message. `fatal` makes it a dead letter, and `count=False` is no failure."""
        reason = None if reason is None else _as_reason(reason)
        flags = {"fatal": fatal or None, "count": None if count else False}
        await self._settle(
            "nack", {"reason": reason, "delay": milliseconds(delay, "delay"), **flags}
        )

    async def __aenter__(self) -> Self:
        self._enter_block()
        self._guard = CancelOnLoss(self._delivery)
        return self

    async def __aexit__(self, _: object, error: BaseException | None, __: object) -> None:
        await self._leave_block(self._guard.finish(error))


class Job(BaseJob):
    """The blocking form of `AsyncJob`. Long work must call `check()` or watch `lost`."""

    @property
    def lost(self) -> LossEvent:
        return LossEvent(self._delivery)

    ack = blocking(AsyncJob.ack)
    nack = blocking(AsyncJob.nack)

    def __enter__(self) -> Self:
        self._enter_block()
        return self

    def __exit__(self, _: object, error: BaseException | None, __: object) -> None:
        run(self._leave_block(error))
