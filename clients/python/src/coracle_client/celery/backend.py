"""The result backend, which adds chords to `Results`.

Each task of a chord's header stores one *part*, however often it runs. The task whose part
completes the header sends the callback, and does so again if it crashes and is redelivered.
"""

import json
import math
from collections.abc import Callable
from typing import Any
from urllib.parse import quote

from celery import states
from celery.canvas import maybe_signature
from celery.exceptions import ChordError
from celery.result import GroupResult, allow_join_result, result_from_tuple
from celery.utils.functional import _regen
from celery.utils.time import get_exponential_backoff_interval
from kombu.utils.encoding import ensure_bytes

from ..errors import CoracleError, ProblemError
from ..generated.models import Entry
from ..runtime.log import log
from .callers import on_behalf_of
from .outages import publish_deadline
from .results import Results, too_large
from .tally import complete_size

_MIN_CHORD_TTL = 7 * 86400
"""Parts are not renewed while a header runs, and are deleted when it ends."""


class Backend(Results):
    """Keeps Celery's results in Coracle keys. Select it with `result_backend = "coracle://"`."""

    def apply_chord(self, header_result_args: Any, body: Any, **options: Any) -> None:
        group_id, results = header_result_args
        # Parts are a flat list, so a nested header also needs its shape. A generator stays lazy.
        if not isinstance(results, _regen) and any(isinstance(it, GroupResult) for it in results):
            shape = json.dumps(self.app.GroupResult(group_id, results).as_tuple(), default=str)
            with publish_deadline(self._settings):
                self._update(group_id, "shape", lambda _: shape.encode())

    def set_chord_size(self, group_id: str, chord_size: int) -> None:
        with publish_deadline(self._settings):
            self._update(group_id, "size", lambda _: b"%d" % chord_size)

    def add_to_chord(self, chord_id: str, result: Any) -> None:
        self._update(chord_id, "added", lambda old: b"%d" % (int(old or 0) + 1))

    def on_chord_part_return(self, request: Any, state: str, result: Any, **options: Any) -> None:
        if not (request.group and request.id):
            return
        with on_behalf_of(request):
            if parts := self._retry(lambda: self._add_part(request, state, result)):
                self._send_callback(request, parts)
                self._retry(lambda: self._delete_chord(request.group))

    def _send_callback(self, request: Any, parts: list[Entry]) -> None:
        callback = maybe_signature(request.chord, app=self.app)
        try:
            results = self._retry(lambda: self._join(request.group, parts))
            if retry_publish := getattr(self.app.amqp, "_retry_publish", None):  # Celery 5.7
                retry_publish(callback.delay, results)
            else:
                callback.delay(results)
        except Exception as error:
            log.exception("the chord %s has failed", request.group)
            is_explained = isinstance(error, ChordError)
            failure = error if is_explained else ChordError(f"Join error: {error!r}")
            self.chord_error_from_stack(callback, failure)

    def _delete_chord(self, group_id: str) -> None:
        # Another worker can still write the tally.
        while entries := self._store.client.kv.list(self._prefix(group_id)):
            self._store.delete_entries(entries)

    def _add_part(self, request: Any, state: str, result: Any) -> list[Entry]:
        """Returns all parts if this one has completed the header."""
        prefix, name, kv = self._prefix(request.group), f"parts/{request.id}", self._store.client.kv

        def encode(state: str, result: Any) -> Any:
            part = [request.group_index, request.id, state, self.encode_result(result, state)]
            return ensure_bytes(self.encode(part))

        def store(state: str, result: Any) -> None:
            data = encode(state, result)
            self._store.update(prefix + name, lambda old: None if old else data, self._chord_ttl())

        try:
            store(state, result)
        except ProblemError as error:
            store(states.FAILURE, too_large(request.id, error))
        if (total := complete_size(self._store, prefix)) is None:
            return []
        parts = sorted(kv.list(f"{prefix}parts/"), key=lambda it: it.mod_revision)[:total]
        return parts if 0 < len(parts) == total and parts[-1].key == prefix + name else []

    def _join(self, group_id: str, entries: list[Entry]) -> Any:
        if shape := self.get(f"{self._prefix(group_id)}shape"):
            with allow_join_result():
                header = result_from_tuple(json.loads(shape), self.app)
                return header.join_native(timeout=self.app.conf.result_chord_join_timeout)
        parts = [self.decode(self._store.read(it)) for it in entries]
        parts.sort(key=lambda it: math.inf if it[0] is None else it[0])
        for _, task_id, state, result in parts:
            if state in states.PROPAGATE_STATES:
                cause = self.exception_to_python(result)
                raise ChordError(f"Dependency {task_id} raised {cause!r}") from cause
        return [it[-1] for it in parts]

    def _prefix(self, group_id: str) -> str:
        return f"{self.chord_keyprefix}{quote(str(group_id), safe='')}/"

    def _update(
        self, group_id: str, name: str, change: Callable[[bytes | None], bytes | None]
    ) -> None:
        self._store.update(self._prefix(group_id) + name, change, self._chord_ttl())

    def _chord_ttl(self) -> float | None:
        expires = getattr(self, "chord_expires", self.expires)  # Celery 5.7
        return max(float(expires), _MIN_CHORD_TTL) if expires else None

    def _retry[T](self, call: Callable[[], T]) -> T:
        """Applies the `result_backend_*` retry settings, for which Celery 5.6 has no method."""
        failures = 0
        while True:
            try:
                return call()
            except CoracleError as error:
                failures += 1
                may_retry = self.always_retry and failures <= self.max_retries
                if not (may_retry and self.exception_safe_to_retry(error)):
                    raise
            first, longest = self.base_sleep_between_retries_ms, self.max_sleep_between_retries_ms
            self._sleep(get_exponential_backoff_interval(first, failures, longest, True) / 1000)
