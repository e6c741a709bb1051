"""Reports an outage: as an error that kombu retries, or as a final one when a task is sent.

kombu nests several retry loops around connecting, declaring and publishing, and tells a transport
neither where they start nor who calls. So one deadline for all is kept in the frame of `send_task`.
"""

import contextlib
import functools
import inspect
from collections.abc import Callable, Iterator
from typing import Any, cast

from amqp.exceptions import RecoverableConnectionError
from celery import current_task
from kombu.exceptions import OperationalError
from kombu.pools import ProducerPool

from ..call_timeout import call_timeout, current_timeout
from ..clock import now
from ..errors import ClosedError, CoracleError
from ..transport.retry import is_transient
from ..transport.wire import ATTEMPT_TIMEOUT
from .settings import Settings

_PUBLISH_TIMEOUT = ATTEMPT_TIMEOUT + 2
"""Outlasts an election, and one attempt at a frozen node."""
_DEFAULT_RETRIES = 3


def _records_wait(acquire: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(acquire)
    def wrapper(*args: Any, **options: Any) -> Any:
        start = now()
        producer = acquire(*args, **options)
        producer.coracle_wait = now() - start
        return producer

    return wrapper


# The wait for the pool counts toward the deadline, and no signal or transport call precedes it.
ProducerPool.acquire = _records_wait(ProducerPool.acquire)


def is_in_task() -> bool:
    return bool(current_task and not current_task.request.called_directly)


@contextlib.contextmanager
def publish_deadline(settings: Settings, start: float | None = None) -> Iterator[None]:
    """Does not apply within a task, which would lose its retry or the rest of its chain."""
    if is_in_task():
        yield
        return
    limit = current_timeout.get() or settings.publish_timeout or settings.timeout
    limit = limit or _PUBLISH_TIMEOUT
    try:
        with call_timeout(max((start or now()) + limit - now(), 0.001)):
            yield
    except CoracleError as error:
        if is_transient(error):
            message = f"sending the task did not succeed in {limit:g} s (publish_timeout): {error}"
            raise OperationalError(message) from error
        raise


def _callers_deadline(settings: Settings) -> contextlib.AbstractContextManager[None]:
    frame = inspect.currentframe()
    # Tracing libraries replace the method, so it is found by name.
    while frame and not (
        frame.f_code.co_name == "send_task" and frame.f_globals.get("__name__") == "celery.app.base"
    ):
        frame = frame.f_back
    if frame:
        call = frame.f_locals
        policy = call["options"].get("retry_policy") or call["self"].conf.task_publish_retry_policy
        retries = policy.get("max_retries", _DEFAULT_RETRIES)
        if settings.publish_timeout or (retries is not None and retries <= _DEFAULT_RETRIES):
            waited = vars(call["P"]).pop("coracle_wait", 0) if "P" in call else 0
            return publish_deadline(settings, call.setdefault("coracle_start", now() - waited))
    return contextlib.nullcontext()


def reports_outages[F: Callable[..., Any]](method: F) -> F:
    """Wraps a method of an object with `settings`. Other errors, such as a wrong token, pass."""

    @functools.wraps(method)
    def wrapper(self: Any, *args: Any, **options: Any) -> Any:
        try:
            with _callers_deadline(self.settings):
                return method(self, *args, **options)
        except CoracleError as error:
            if is_transient(error) or isinstance(error, ClosedError):
                raise RecoverableConnectionError(str(error)) from error
            raise

    return cast(F, wrapper)
