"""Keys that expire, for results, chords and revocations.

A key's own TTL does not fit: it is at most a day, and starts again with each new leader. Instead, a
value starts with its deadline, and the same transaction writes one entry in an index by deadline.
Readers ignore expired values, and every process that writes also deletes them.
"""

from __future__ import annotations

import os
import random
import threading
import time
import weakref
from collections.abc import Callable, Iterator, Sequence
from typing import TypeVar

from ..client import Coracle
from ..errors import ClosedError, CoracleError
from ..generated.models import Entry
from ..runtime.background import log
from ..txn import Txn
from ..value import Value

T = TypeVar("T")

_BATCH = 30
"""Keys per transaction. That many of the largest values fit into its response."""
_NEVER = "never"
_SWEEP_INTERVAL = 60.0


def _batches(items: Sequence[T]) -> Iterator[Sequence[T]]:
    return (items[at : at + _BATCH] for at in range(0, len(items), _BATCH))


def _timestamp(after: float = 0) -> str:
    """Returns text that sorts by time, and before `_NEVER`."""
    return f"{time.time() + after:016.3f}"


def unexpired(value: Value | None) -> bytes | None:
    deadline, _, data = (value.data if value else b"").partition(b" ")
    return data if deadline.decode() > _timestamp() else None


class Store:
    def __init__(self, client: Coracle, namespace: str) -> None:
        self.client, self._index = client, f"{namespace}.expiry/"
        self._sweeping_pid = 0

    def get(self, key: str) -> bytes | None:
        entry = self.client.kv.get(key)
        return unexpired(entry.value) if entry else None

    def get_many(self, keys: Sequence[str]) -> tuple[dict[str, bytes | None], int]:
        """Also returns a revision from which a watch misses no change."""
        # A transaction is a log entry, even if it only reads.
        if len(keys) == 1 and (page := self.client.api.kv_list(start=keys[0], end=f"{keys[0]}\0")):
            return {keys[0]: unexpired(page.items[0].value) if page.items else None}, page.revision
        values, revisions = {}, []
        for batch in _batches(keys):
            txn = self.client.txn()
            for key in batch:
                txn.get(key)
            response = txn.commit()
            revisions.append(response.revision)
            for key, it in zip(batch, response.results, strict=True):
                values[key] = unexpired(it.entry.value) if it.entry else None
        return values, min(revisions, default=0)

    def update(
        self, key: str, change: Callable[[bytes | None], bytes | None], ttl: float | None
    ) -> None:
        """Atomically replaces a value, unless `change` returns `None`. It first assumes none."""
        entry: Entry | None = None
        while (data := change(unexpired(entry.value) if entry else None)) is not None:
            txn = self._put(self.client.txn(), key, data, ttl, entry)
            response = txn.otherwise().get(key).commit()
            if response.succeeded:
                return
            entry = response.results[0].entry

    def put_many(self, keys: Sequence[str], data: bytes, ttl: float) -> None:
        for batch in _batches(keys):
            txn = self.client.txn()
            for key in batch:
                self._put(txn, key, data, ttl, None)
            if not txn.commit().succeeded:
                for key in batch:
                    self.update(key, lambda _: data, ttl)

    def delete(self, key: str) -> None:
        while (entry := self.client.kv.get(key)) and not self.delete_entries([entry]):
            pass

    def delete_entries(self, entries: Sequence[Entry]) -> bool:
        """Returns `False` if some remain, because one has changed since it was read."""
        return self._delete([(it.key, it.mod_revision, self._index_key(it)) for it in entries])

    def sweep(self) -> None:
        """Deletes the expired keys. It yields to another process that does the same."""
        end = self._index + _timestamp()
        while page := self.client.api.kv_list(start=self._index, end=end, limit=_BATCH):
            # A value has the revision of its index entry, unless an operator has changed either.
            due = {it.key.split("/", 2)[2]: it for it in page.items}
            if not due:
                return
            if self._delete([(key, it.mod_revision, it.key) for key, it in due.items()]):
                continue
            for key, indexed in due.items():
                entry = self.client.kv.get(key)
                if entry and self._index_key(entry) == indexed.key:
                    self.delete_entries([entry])
                elif not self.client.kv.delete(indexed.key):
                    return

    def keep_sweeping(self, interval: float = _SWEEP_INTERVAL) -> None:
        if self._sweeping_pid != os.getpid():
            self._sweeping_pid = os.getpid()
            arguments = (weakref.ref(self), min(max(interval, 1), _SWEEP_INTERVAL))
            threading.Thread(None, _sweep, "coracle-expiry", arguments, daemon=True).start()

    def _put(self, txn: Txn, key: str, data: bytes, ttl: float | None, old: Entry | None) -> Txn:
        deadline = _timestamp(ttl) if ttl else _NEVER
        index_key = f"{self._index}{deadline}/{key}"
        if old is None:
            txn.when_exists(key, False)
        else:
            txn.when_revision(key, old.mod_revision)
            if self._index_key(old) != index_key:
                txn.delete(self._index_key(old))
        if ttl:
            self.keep_sweeping(ttl)
            txn.put(index_key, b"")
        return txn.put(key, b"%s %s" % (deadline.encode(), data))

    def _index_key(self, entry: Entry) -> str:
        return f"{self._index}{entry.value.data.partition(b' ')[0].decode()}/{entry.key}"

    def _delete(self, values: Sequence[tuple[str, int, str]]) -> bool:
        for batch in _batches(values):
            txn = self.client.txn()
            for key, revision, index_key in batch:
                txn.when_revision(key, revision).delete(key).delete(index_key)
            if not txn.commit().succeeded:
                return False
        return True


def _sweep(reference: weakref.ref[Store], interval: float) -> None:
    while store := reference():
        try:
            store.sweep()
        except ClosedError:
            return
        except CoracleError as error:
            log.warning("deleting expired Celery results failed, and is retried: %s", error)
        del store
        time.sleep(interval * random.uniform(0.5, 1))
