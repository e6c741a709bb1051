"""The result backend, which adds chords to `Results`.

Each task of a chord's header stores one *part*, however often it runs. The task whose part
completes the header sends the callback, and does so again if it crashes and is redelivered.
"""

from __future__ import annotations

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
from kombu.utils.encoding import ensure_bytes

from ..errors import ProblemError
from ..generated.models import Entry
from ..runtime.background import log
from .outages import publish_deadline
from .results import Results, too_large
from .store import unexpired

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
        parts = self._ensure_retryable(self._add_part, request=request, state=state, result=result)
        if not parts:
            return
        callback = maybe_signature(request.chord, app=self.app)
        try:
            self.app.amqp._retry_publish(callback.delay, self._join(request.group, parts))
        except Exception as error:
            log.exception("the chord %s has failed", request.group)
            is_explained = isinstance(error, ChordError)
            failure = error if is_explained else ChordError(f"Join error: {error!r}")
            self.chord_error_from_stack(callback, failure)
        store, prefix = self._store, self._prefix(request.group)
        self._ensure_retryable(lambda: store.delete_entries(store.client.kv.list(prefix)))

    def _add_part(self, request: Any, state: str, result: Any) -> list[Entry]:
        """Returns all parts if this one has completed the header."""
        prefix, name, kv = self._prefix(request.group), f"parts/{request.id}", self._store.client.kv

        def store(state: str, result: Any) -> None:
            part = [request.group_index, request.id, state, self.encode_result(result, state)]
            data = ensure_bytes(self.encode(part))
            self._update(request.group, name, lambda old: None if old else data)

        try:
            store(state, result)
        except ProblemError as error:
            store(states.FAILURE, too_large(request.id, error))
        # A task adds to its chord before it stores its part, so the count must be read first.
        count = kv.count(f"{prefix}parts/")
        size, added = self.mget([f"{prefix}size", f"{prefix}added"]).values()
        if size is None or count < (total := int(size) + int(added or 0)):
            return []
        parts = sorted(kv.list(f"{prefix}parts/"), key=lambda it: it.mod_revision)[:total]
        return parts if 0 < len(parts) == total and parts[-1].key == prefix + name else []

    def _join(self, group_id: str, entries: list[Entry]) -> Any:
        if shape := self._ensure_retryable(self.get, f"{self._prefix(group_id)}shape"):
            with allow_join_result():
                header = result_from_tuple(json.loads(shape), self.app)
                return header.join_native(timeout=self.app.conf.result_chord_join_timeout)
        parts = [self.decode(unexpired(it.value)) for it in entries]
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
        ttl = self.chord_expires and max(self.chord_expires, _MIN_CHORD_TTL)
        self._store.update(self._prefix(group_id) + name, change, ttl)
