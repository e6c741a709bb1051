"""Keys that expire, for results, chords and revocations.

The server deletes them at their deadline. Only keys that release 0.1.4 wrote, or that were written
to a server without deadlines, are in an index. Every worker, and every process that writes such
keys, deletes the expired ones.
"""

import os
import random
import threading
import time
import weakref
from collections.abc import Callable, Sequence
from functools import partial
from itertools import batched

from ..client import Coracle
from ..errors import ClosedError, CoracleError, ProblemError
from ..generated.models import Entry, TxnResult
from ..runtime.background import log
from ..txn import Txn
from ..value import Value
from .chunks import MAX_VALUE, Chunks, is_reference
from .deadlines import Expiry, Put, deadline_after, header_of, timestamp, unexpired
from .headroom import Headroom
from .space import wait_for_space

_BATCH = 30
"""Keys per transaction. That many of the largest values fit into its response."""
_SWEEP_INTERVAL = 60.0


def is_chunked(value: Value | None) -> bool:
    return value is not None and is_reference(header_of(value))


def _unreadable() -> bytes:
    return b"this value is split into chunks; upgrade coracle-client to read it"


class Store:
    def __init__(self, client: Coracle, namespace: str) -> None:
        # A cycle would keep the store, and so its sweeper, alive until a garbage collection.
        store = weakref.proxy(self)
        self.client, self.expiry = client, Expiry(namespace, lambda ttl: store.keep_sweeping(ttl))
        self.chunks = Chunks(client, namespace, self.expiry)
        self.headroom = Headroom(client, namespace)
        self._sweeping_pid = 0

    def get(self, key: str) -> bytes | None:
        return self.read(self.client.kv.get(key))

    def read(self, entry: Entry | None) -> bytes | None:
        """Returns an entry's data, or its successor's if its chunks have been replaced since."""
        while entry and is_chunked(entry.value):
            if (data := self.chunks.read(header_of(entry.value))) is not None:
                return data
            current = self.client.kv.get(entry.key)
            entry = current if current and current.mod_revision != entry.mod_revision else None
        return unexpired(entry.value) if entry else None

    def get_many(self, keys: Sequence[str]) -> tuple[dict[str, bytes | None], int]:
        """Also returns a revision from which a watch misses no change."""
        # A transaction is a log entry, even if it only reads.
        if len(keys) == 1 and (page := self.client.api.kv_list(start=keys[0], end=f"{keys[0]}\0")):
            return {keys[0]: self.read(page.items[0]) if page.items else None}, page.revision
        values, revisions = {}, []
        for batch in batched(keys, _BATCH, strict=False):
            txn = self.client.txn()
            for key in batch:
                txn.get(key)
            response = txn.commit()
            revisions.append(response.revision)
            for key, it in zip(batch, response.results, strict=True):
                values[key] = self.read(it.entry)
        return values, min(revisions, default=0)

    def update(
        self,
        key: str,
        change: Callable[[bytes | None], bytes | None],
        ttl: float | None,
        stand_in: Callable[[], bytes] = _unreadable,
        commit: Callable[[Txn], TxnResult] = lambda txn: txn.commit(),
        waits: bool = True,
    ) -> None:
        """Atomically replaces a value, unless `change` returns `None`. It first assumes none.

        `stand_in` returns what release 0.1.4 reads in place of data that needs chunks. Without
        `waits`, a worker too gets the rejection if there is no space.
        """
        entry: Entry | None = None
        while (data := change(self.read(entry))) is not None:
            replace = partial(self._replace, key, data, ttl, entry, stand_in, commit)
            response = wait_for_space(replace, self.headroom, len(data)) if waits else replace()
            if response.succeeded:
                if entry:
                    self.chunks.discard(header_of(entry.value))
                return
            entry = response.results[0].entry

    def put_many(self, keys: Sequence[str], data: bytes, ttl: float) -> None:
        def create(batch: Sequence[str], put: Put) -> TxnResult:
            txn = self.client.txn()
            for key in batch:
                put(txn.when_exists(key, False), key, deadline_after(ttl), data)
            return txn.commit()

        for batch in batched(keys, _BATCH, strict=False):
            write = partial(self.expiry.write, partial(create, batch))
            if not wait_for_space(write, self.headroom).succeeded:
                for key in batch:
                    self.update(key, lambda _: data, ttl)

    def put_beside(self, anchor: str, key: str, data: bytes) -> None:
        """Writes a key with the deadline of the key `anchor`, if that exists. It never waits."""
        if entry := self.client.kv.get(anchor):
            header = header_of(entry.value)
            self.expiry.write(
                lambda put: put(self._if_unchanged(anchor, entry), key, header, data).commit()
            )

    def delete(self, key: str) -> None:
        while (entry := self.client.kv.get(key)) and not self.delete_entries([entry]):
            pass

    def delete_entries(self, entries: Sequence[Entry]) -> bool:
        """Returns `False` if some remain, because one has changed since it was read."""
        for batch in batched(entries, _BATCH, strict=False):
            if not self._delete([(it.key, it.mod_revision, self._index_key(it)) for it in batch]):
                return False
            for entry in batch:
                self.chunks.discard(header_of(entry.value))
        return True

    def sweep(self) -> None:
        """Deletes the index's expired keys. It yields to another process that does the same."""
        end = self.expiry.index + timestamp()
        read = partial(self.client.api.kv_list, start=self.expiry.index, end=end, limit=_BATCH)
        while page := read():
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

    def _replace(
        self,
        key: str,
        data: bytes,
        ttl: float | None,
        old: Entry | None,
        stand_in: Callable[[], bytes],
        commit: Callable[[Txn], TxnResult],
    ) -> TxnResult:
        def write(header: str, data: bytes) -> TxnResult:
            def write_with(put: Put) -> TxnResult:
                txn = self._if_unchanged(key, old)
                if old and not old.expires_at and header_of(old.value) != header:
                    txn.delete(self._index_key(old))
                return commit(put(txn, key, header, data).otherwise().get(key))

            return self.expiry.write(write_with)

        try:
            if len(data) < MAX_VALUE:
                return write(deadline_after(ttl), data)
        except ProblemError as error:
            if error.status != 413:
                raise
        with self.chunks.stored(data, deadline_after(ttl)) as reference:
            response = write(reference, stand_in())
        if not response.succeeded:
            self.chunks.discard(reference)
        return response

    def _if_unchanged(self, key: str, old: Entry | None) -> Txn:
        txn = self.client.txn()
        return txn.when_revision(key, old.mod_revision) if old else txn.when_exists(key, False)

    def _index_key(self, entry: Entry) -> str:
        return self.expiry.index_key(header_of(entry.value), entry.key)

    def _delete(self, batch: Sequence[tuple[str, int, str]]) -> bool:
        txn = self.client.txn()
        for key, revision, index_key in batch:
            txn.when_revision(key, revision).delete(key).delete(index_key)
        return txn.commit().succeeded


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
