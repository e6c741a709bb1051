"""What sessions, claims and deliveries have in common: they can be lost, and that is final."""

import asyncio
import sys
from abc import ABC, abstractmethod

from .duration import Duration, wait_seconds
from .errors import CoracleError, LossReason
from .runtime.engine import Engine
from .runtime.signal import Signal, on_loop, wait_async, wait_blocking


class Lease(ABC):
    def __init__(self, engine: Engine) -> None:
        self.engine = engine
        self.ended = Signal()
        self.was_noticed = False
        """Whether the application has seen the end, so that it may have cut its work short."""
        self.cause = ""
        """What kept the renewals from running, if that is why the lease has ended."""
        self._reasons: list[LossReason] = []

    def end(self, reason: LossReason, cause: str = "") -> None:
        """Ends the lease locally. The first reason counts."""
        if not self._reasons:
            self.cause = cause
            if not cause and reason in ("out_of_time", "expired"):
                self.cause = self.engine.background.starvation.describe()
            self._reasons.append(reason)
        self.ended.set()

    def loss(self) -> LossReason | None:
        """Returns why the lease has ended, or `None` while it is valid."""
        if self.engine.is_orphaned:
            return "exiting" if sys.is_finalizing() else "forked"
        # The clock is read here too, because the keep-alive thread may not have run since a pause.
        if not self._reasons and (reason := self._expiry()):
            self.end(reason)
        return self._reasons[0] if self._reasons else None

    def check(self) -> None:
        if reason := self.loss():
            self.notice()
            raise self.error(reason)

    def notice(self) -> None:
        """Records that the application has seen the end."""
        self.was_noticed = True
        if self.loss() == "closed":
            self.engine.notice_close()

    def listen(self) -> None:  # noqa: B027
        """Starts to detect a loss sooner than the next renewal would, if that is possible."""

    @abstractmethod
    def error(self, reason: LossReason) -> CoracleError: ...

    @abstractmethod
    def _expiry(self) -> LossReason | None:
        """Returns a reason if the validity has run out."""


class _LossEvent:
    def __init__(self, lease: Lease) -> None:
        self._lease = lease

    def is_set(self) -> bool:
        if self._lease.loss() is None:
            return False
        self._lease.notice()
        return True

    def __bool__(self) -> bool:
        # Otherwise `if held.lost:` would always be true.
        return self.is_set()


class LossEvent(_LossEvent):
    """Like a `threading.Event` that is set once its object is lost, released or closed."""

    def wait(self, timeout: Duration | None = None) -> bool:
        """Returns `True` as soon as the event is set, or `False` at the timeout."""
        limit = wait_seconds(timeout, "timeout")
        if not self.is_set():
            self._lease.listen()
            wait_blocking((self._lease.ended,), limit)
        return self.is_set()


class AsyncLossEvent(_LossEvent):
    """Like an `asyncio.Event` that is set once its object is lost, released or closed."""

    async def wait(self, timeout: Duration | None = None) -> bool:
        """Returns `True` as soon as the event is set, or `False` at the timeout."""
        limit = wait_seconds(timeout, "timeout")
        if not self.is_set():
            self._lease.listen()
            await wait_async((self._lease.ended,), limit)
        return self.is_set()


class CancelOnLoss:
    """Cancels the current task when a lease is lost, in the way that `asyncio.timeout` does."""

    def __init__(self, lease: Lease) -> None:
        task = asyncio.current_task()
        assert task
        self._lease, self._task, self._earlier_requests = lease, task, task.cancelling()
        self._is_active, self._has_cancelled = True, False
        self._notify = on_loop(task.get_loop(), self._cancel)
        lease.ended.subscribe(self._notify)
        lease.listen()

    def _cancel(self) -> None:
        if self._is_active and self._lease.loss() != "released":
            self._has_cancelled = True
            self._lease.notice()
            self._task.cancel()

    def finish(self, error: BaseException | None) -> BaseException | None:
        """Stops watching. Returns the block's exception, unless it is only this cancellation."""
        self._is_active = False
        self._lease.ended.unsubscribe(self._notify)
        is_ours = self._has_cancelled and self._task.uncancel() <= self._earlier_requests
        return None if is_ours and isinstance(error, asyncio.CancelledError) else error
