"""Stores revocations, which Celery only broadcasts to the workers that are running."""

import hashlib
import sys
import time
from collections.abc import Iterable, Mapping
from functools import cached_property
from typing import Any

from kombu.utils.functional import maybe_list

from ..errors import ProblemError
from ..generated import codes
from ..value import Value
from .advice import warn_once
from .deadlines import unexpired
from .settings import Settings
from .space import warn_full
from .store import Store


class Revocations:
    def __init__(self, store: Store, settings: Settings) -> None:
        self._store, self._ttl = store, settings.revocation_ttl
        self._prefix = f"{settings.namespace}.revoked/"

    def record(self, command: Mapping[str, Any]) -> None:
        """Stores a remote control command if it revokes tasks."""
        method, arguments = command.get("method"), command.get("arguments") or {}
        if method in ("revoke", "terminate"):
            keys = self._keys([(None, arguments.get("task_id"))])
        elif method == "revoke_by_stamped_headers":
            stamps = arguments.get("headers") or {}
            if not isinstance(stamps, Mapping):  # The command line sends NAME=VALUE.
                stamps = dict(it.split("=")[:2] for it in stamps)
            keys = self._keys(stamps.items())
        else:
            return
        try:
            self._store.put_many(keys, b"%f" % time.time(), self._ttl)
        except ProblemError as error:
            self._tolerate_denial(error)

    def apply(self, message: Any, sent: float) -> None:
        """Tells this process's worker, if any, that the task in a message is revoked."""
        worker = sys.modules.get("celery.worker.state")
        task_id = message.headers.get("id") or message.properties.get("correlation_id")
        if not (worker and task_id):
            return
        stamps = message.headers.get("stamps")
        names = [(None, task_id), *(stamps.items() if isinstance(stamps, dict) else ())]
        for revoked_at in self._read(names):
            # As in Celery, an ID or a stamp can be used again after a while.
            if revoked_at and sent < float(revoked_at) + worker.REVOKE_EXPIRES:
                worker.revoked.add(task_id)

    def _read(self, stamps: Iterable[tuple[str | None, Any]]) -> Iterable[bytes | None]:
        try:
            mirror = self._mirror
        except ProblemError as error:
            if error.code != codes.LIMIT_REACHED:
                raise
            warn_full("the worker cannot watch revocations, and reads them for each task", error)
            return self._store.get_many(self._keys(stamps))[0].values()
        return [unexpired(mirror.get(it)) for it in self._keys(stamps)] if mirror else []

    @cached_property
    def _mirror(self) -> Mapping[str, Value]:
        try:
            return self._store.client.kv.mirror(self._prefix)
        except ProblemError as error:
            self._tolerate_denial(error)
            return {}

    def _keys(self, stamps: Iterable[tuple[str | None, Any]]) -> list[str]:
        """The stamp `None` is the task's ID. A stamp can be longer than a key."""
        names = {repr((name, str(it))) for name, given in stamps for it in maybe_list(given) or ()}
        return [self._prefix + hashlib.sha256(it.encode()).hexdigest()[:32] for it in names]

    def _tolerate_denial(self, error: ProblemError) -> None:
        if error.status != 403:
            raise error
        warn_once(f"revocations last only while a worker runs; allow the keys {self._prefix}*")
