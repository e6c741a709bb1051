"""Follows the stored results that a caller waits for, with watches."""

from collections import deque
from collections.abc import Generator
from functools import partial

from celery import exceptions

from ..call_timeout import call_timeout
from ..clock import now
from ..errors import CoracleError
from ..generated.models import Entry
from ..kv import key_target
from ..runtime.log import log
from ..runtime.signal import Signal, wait_blocking
from ..stream import Reader
from ..transport.request import with_query
from ..transport.retry import Backoff, is_transient
from ..value import Value
from ..watch import Change, Snapshot, Update, WatchFrames
from .deadlines import unexpired
from .store import Store, is_chunked
from .wakeup import Wakeup

_MAX_WATCHES = 16
"""Each watch is a connection, so more keys share one watch of their whole prefix."""
_HEARTBEAT = 2.0
_MIN_READ_TIMEOUT = 1.0
_POLL_INTERVAL = 5.0
"""A role's limit on streams can reject a watch indefinitely, so results are then polled."""
_POLLED_KEYS_PER_SECOND = 300
_TIMED_OUT = "The operation timed out."

Values = dict[str, bytes | None]


def follow(
    store: Store, prefix: str, keys: set[str], end: float, interval: float
) -> Generator[Values]:
    """Yields the values, then each change, and no values after an `interval` without one.

    It outlasts an outage, and raises Celery's `TimeoutError` at the time `end`. The caller removes
    the keys that it no longer needs.
    """
    values, revision = _read(store, list(keys), end)
    yield values
    engine, stop, wakeup = store.client._core.engine, Signal(), Wakeup()
    changes: deque[dict[str, Value | None]] = deque()
    readers: list[Reader[Update[Entry]]] = []
    seen, read_at = dict(values), now()

    async def watch(target: str) -> None:
        frames = WatchFrames(Entry, revision)
        reader = Reader(engine, engine.keepalive, target, frames, _HEARTBEAT, has_worked=True)
        readers.append(reader)
        stop.subscribe(reader.stopped.set)
        try:
            while update := await reader.next():
                if isinstance(update, Snapshot | Change):
                    items = update.items if isinstance(update, Snapshot) else update.events
                    if found := {it.key: it.value for it in items if it.key in keys}:
                        changes.append(found)
                        wakeup.notify()
        finally:
            reader.stop()

    whole_prefix = [with_query("/v1/kv", {"prefix": prefix})]
    targets = whole_prefix if len(keys) > _MAX_WATCHES else map(key_target, keys)
    try:
        tasks = [engine.background.spawn(partial(watch, it)) for it in targets]
        while now() < end:
            changed = wakeup.signal
            if not changes:
                wait_blocking([changed, *(it.done for it in tasks)], min(interval, end - now()))
            for task in tasks:
                if task.error:
                    raise task.error
            values = {}
            if changes:
                values = _load(store, changes.popleft(), end)
            elif now() > read_at + _POLL_INTERVAL + len(keys) / _POLLED_KEYS_PER_SECOND:
                if not all(it._connection for it in readers):
                    values = {k: it for k, it in _poll(store, keys).items() if it != seen[k]}
                read_at = now()
            seen.update(values)
            yield values
        raise exceptions.TimeoutError(_TIMED_OUT)
    finally:
        stop.set()


def _load(store: Store, changed: dict[str, Value | None], end: float) -> Values:
    values = {key: unexpired(it) for key, it in changed.items()}
    if chunked := [key for key, it in changed.items() if is_chunked(it)]:
        values.update(_read(store, chunked, end)[0])
    return values


def _poll(store: Store, keys: set[str]) -> Values:
    """Returns no values in an outage, so that the caller's `on_interval` keeps running."""
    try:
        return _read(store, list(keys), now())[0]
    except exceptions.TimeoutError:
        return {}


def _read(store: Store, keys: list[str], end: float) -> tuple[Values, int]:
    backoff, timeout = Backoff(), store.client.config.timeout
    while True:
        try:
            with call_timeout(min(max(end - now(), _MIN_READ_TIMEOUT), timeout)):
                return store.get_many(keys)
        except CoracleError as error:
            if not is_transient(error):
                raise
            wait_blocking((), min(backoff.next(error), end - now()))
            if now() >= end:
                raise exceptions.TimeoutError(_TIMED_OUT) from error
            log.warning("reading Celery results failed, and is retried: %s", error)
