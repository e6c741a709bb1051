"""The half of the result backend that stores results and waits for them."""

import contextlib
import math
import weakref
from collections.abc import Callable, Iterable, Iterator
from contextvars import ContextVar
from functools import cached_property
from typing import Any

from celery import states
from celery.backends.base import KeyValueStoreBackend
from celery.result import ResultSet
from kombu.exceptions import EncodeError
from kombu.utils.encoding import bytes_to_str, ensure_bytes

from ..client import Coracle
from ..clock import now
from ..errors import CoracleError, ProblemError
from ..runtime.log import log
from ..transport.retry import is_transient
from .callers import is_worker, on_behalf_of
from .late_acks import commit_success
from .settings import load_backend_settings
from .space import is_full, warn_full
from .store import Store
from .waiting import Values, follow

Meta = dict[str, Any]

_watched: ContextVar[Values | None] = ContextVar("coracle_watched_results", default=None)
"""Celery reads a result's parents at every interval of a wait. A watch has them already."""


def _leaves(results: Iterable[Any]) -> Iterator[Any]:
    for it in results:
        yield from _leaves(it.results) if isinstance(it, ResultSet) else [it]


def too_large(task_id: str, error: ProblemError) -> EncodeError:
    """Returns the failure to report for an oversized result, and raises any other rejection."""
    if error.status != 413:
        raise error
    return EncodeError(
        f"the result of the task {task_id} is too large for Coracle; store it elsewhere and "
        f"return a reference, or set result_compression: {error}"
    )


class Results(KeyValueStoreBackend):  # type: ignore[misc]
    key_t = bytes_to_str
    task_keyprefix, group_keyprefix, chord_keyprefix = "task/", "group/", "chord/"
    supports_autoexpire = supports_native_join = supports_result_compression = True

    def __init__(self, app: Any, *args: Any, **options: Any) -> None:
        super().__init__(app, *args, **options)
        self.thread_safe = True  # Celery would otherwise make a client for each thread.
        self._settings = load_backend_settings(app, self.url)
        self._retries_only_in_workers = not app.conf.value_set_for("result_backend_always_retry")
        if self._retries_only_in_workers:
            self.always_retry = True
        for name in ("task_keyprefix", "group_keyprefix", "chord_keyprefix"):
            setattr(self, name, f"{self._settings.namespace}.results/{getattr(self, name)}")

    @cached_property
    def _store(self) -> Store:
        client = Coracle(self._settings.urls, **self._settings.client_options)
        weakref.finalize(self, client._core.abandon).atexit = False
        return Store(client, self._settings.namespace)

    def __reduce__(self, args: Any = (), kwargs: Any = None) -> Any:
        return super().__reduce__(args, dict(kwargs or {}, url=self.url, expires=self.expires))

    def as_uri(self, include_password: bool = False) -> str:
        return self._settings.uri

    def exception_safe_to_retry(self, exc: Exception) -> bool:
        """A worker that gave up would report a success as a failure. Others must not hang."""
        if not (isinstance(exc, CoracleError) and is_transient(exc)):
            return False
        if self._retries_only_in_workers and not is_worker():
            return False
        log.warning("the result backend is unavailable: %s", exc)  # Celery 5.6 retries silently.
        return True

    def store_result(
        self,
        task_id: str,
        result: Any,
        state: str,
        traceback: str | None = None,
        request: Any = None,
        **options: Any,
    ) -> Any:
        with on_behalf_of(request):
            return super().store_result(task_id, result, state, traceback, request, **options)

    def get(self, key: str) -> bytes | None:
        watched = _watched.get() or {}
        return watched[key] if key in watched else self._store.get(key)

    def mget(self, keys: list[str]) -> list[bytes | None]:
        """Returns a list as with Redis, because Airflow iterates over it."""
        values, _ = self._store.get_many(keys)
        return [values[key] for key in keys]

    def set(self, key: str, value: str | bytes) -> None:
        self._store.update(key, lambda _: ensure_bytes(value), self.expires)

    def delete(self, key: str) -> None:
        self._store.delete(key)

    def _store_result(
        self,
        task_id: str,
        result: Any,
        state: str,
        traceback: str | None = None,
        request: Any = None,
        **options: Any,
    ) -> Any:
        try:
            self._write(task_id, self._get_result_meta(result, state, traceback, request), request)
        except ProblemError as error:
            if state == states.STARTED and is_full(error) and is_worker():
                warn_full("tasks run without the state STARTED", error)
                return result
            failure = too_large(task_id, error)
            if state not in states.EXCEPTION_STATES:
                raise failure from error  # Celery then fails the task, and calls its errbacks.
            meta = self._get_result_meta(self.prepare_exception(failure), state, None, None)
            self._write(task_id, {**meta, "children": []})
        return result

    def _write(self, task_id: str, meta: Meta, request: Any = None) -> None:
        """Like the base class, it keeps a success, but atomically and in one request."""
        meta = {**meta, "task_id": bytes_to_str(task_id)}
        data = ensure_bytes(self.encode(meta))
        succeeded = request if meta["status"] == states.SUCCESS else None
        self._store.update(
            self.get_key_for_task(task_id),
            lambda old: None if old and self.decode(old)["status"] == states.SUCCESS else data,
            self.expires,
            commit=lambda txn: commit_success(txn, task_id, succeeded, self._settings),
            waits=meta["status"] != states.STARTED,  # Running the task may be what frees space.
        )

    def wait_for_pending(
        self, result: Any, callback: Any = None, propagate: bool = True, **options: Any
    ) -> Any:
        list(self._wait([result], _leaves(result._parents()), **options))
        if result.state in states.PROPAGATE_STATES and (check := options.get("on_interval")):
            check()  # As with Redis, a parent's error comes before the `ChordError` that it causes.
        return result.maybe_throw(propagate=propagate, callback=callback)

    def iter_native(self, result: Any, **options: Any) -> Iterator[tuple[str, Any]]:
        groups = [it for it in result.results if isinstance(it, ResultSet)]
        tasks = [it for it in result.results if not isinstance(it, ResultSet)]
        own, nested = {it.id for it in tasks}, [it for it in _leaves(groups) if not it.ignored]
        for ready in self._wait([*tasks, *nested], (), **options):
            if ready.id in own:
                yield ready.id, ready._cache
        yield from ((it.id, it.results) for it in groups)

    def _wait(
        self,
        results: list[Any],
        parents: Iterable[Any],
        timeout: float | None = None,
        interval: float | None = None,
        on_message: Callable[[Meta], object] | None = None,
        on_interval: Callable[[], object] | None = None,
        **options: Any,
    ) -> Iterator[Any]:
        """Yields each result when it is ready, with its cache set."""
        self._ensure_not_eager()
        end, interval = now() + (math.inf if timeout is None else timeout), interval or 0.5
        pending: dict[str, list[Any]] = {}
        for result in results:
            if result._cache:
                yield result
            else:
                pending.setdefault(self.get_key_for_task(result.id), []).append(result)
        keys = {*pending, *(self.get_key_for_task(it.id) for it in parents if not it._cache)}
        watched: Values = {}
        changes, due = follow(self._store, self.task_keyprefix, keys, end, interval), now()
        with contextlib.closing(changes):
            while pending:
                watched.update(values := next(changes))
                for key, data in values.items():
                    if not (data and key in pending):
                        continue
                    meta = self.decode_result(data)
                    if on_message:
                        on_message(meta)
                    if meta["status"] in states.READY_STATES:
                        keys.remove(key)
                        for result in pending.pop(key):
                            result._maybe_set_cache(dict(meta))
                            yield result
                if pending and on_interval and now() >= due:
                    token, due = _watched.set(watched), now() + interval
                    try:
                        on_interval()
                    finally:
                        _watched.reset(token)
