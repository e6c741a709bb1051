"""Finds out which part of Celery calls the adapter, which decides what a rejected write means.

Celery passes no such context. A flag per process would not do, because an application can run a
worker in a thread. These functions walk the stack, so they belong on rare paths.
"""

import contextlib
import inspect
from collections.abc import Iterator
from contextvars import ContextVar
from types import FrameType
from typing import Any

from celery._state import get_current_worker_task

_WORKER = ("celery.worker.", "celery.concurrency.")
_CONSUMER = ("celery.worker.consumer.", "celery.worker.pidbox")
_HANDLERS = ("celery.worker.control", "celery.utils.dispatch.", "celery.beat")
"""The parts of a worker whose errors Celery only logs."""
_SENDER = "celery.app.base"
_EVENTS = "celery.events.dispatcher"

_request: ContextVar[Any] = ContextVar("coracle_request", default=None)


@contextlib.contextmanager
def on_behalf_of(request: Any) -> Iterator[None]:
    """Makes the block count as a worker's in any thread, if there is a task's request."""
    token = _request.set(request or _request.get())
    try:
        yield
    finally:
        _request.reset(token)


def is_worker() -> bool:
    """Returns whether an error would lose a task's work, or end a worker."""
    task = get_current_worker_task()
    request = _request.get() or (task and task.request)
    if request and not getattr(request, "is_eager", False):
        return True
    module = _innermost(*_WORKER, *_HANDLERS)
    return bool(module) and not module.startswith(_HANDLERS)


def is_consumer_setup() -> bool:
    """Returns whether a worker declares what it consumes, and not the route of a task to send."""
    return not get_current_worker_task() and _innermost(*_WORKER, _SENDER).startswith(_CONSUMER)


def is_event() -> bool:
    """Returns whether a monitoring event is being published. Its exchange can have any name."""
    return bool(_innermost(_EVENTS))


def has_task_returned() -> bool:
    """Returns whether Celery is sending the next steps of a task, or storing its outcome."""
    for module, frame in _frames():
        if module == "celery.app.trace" and frame.f_code.co_name in ("trace_task", "on_error"):
            return frame.f_locals.get("state") is not None and not frame.f_locals.get("eager")
    return False


def _innermost(*prefixes: str) -> str:
    return next((module for module, _ in _frames() if module.startswith(prefixes)), "")


def _frames() -> Iterator[tuple[str, FrameType]]:
    frame = inspect.currentframe()
    while frame := frame and frame.f_back:
        yield str(frame.f_globals.get("__name__")), frame
