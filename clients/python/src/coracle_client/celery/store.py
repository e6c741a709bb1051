"""Keys that expire, for results, chords and revocations. The server deletes them."""

from collections.abc import Callable, Sequence
from functools import partial
from itertools import batched

from ..client import Coracle
from ..errors import ProblemError
from ..generated.models import Entry, TxnResult
from ..txn import Txn
from ..value import Value
from .chunks import MAX_VALUE, Chunks, is_reference
from .deadlines import deadline_after, header_of, put_expiring, unexpired
from .headroom import Headroom
from .space import wait_for_space

_BATCH = 30
"""Keys per transaction. That many of the largest values fit into its response."""


def is_chunked(value: Value | None) -> bool:
    return value is not None and is_reference(header_of(value))


class Store:
    def __init__(self, client: Coracle, namespace: str) -> None:
        self.client = client
        self.chunks = Chunks(client, namespace)
        self.headroom = Headroom(client, namespace)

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
        commit: Callable[[Txn], TxnResult] = lambda txn: txn.commit(),
        waits: bool = True,
    ) -> None:
        """Atomically replaces a value, unless `change` returns `None`. It first assumes none.

        Without `waits`, a worker too gets the rejection if there is no space.
        """
        entry: Entry | None = None
        while (data := change(self.read(entry))) is not None:
            replace = partial(self._replace, key, data, ttl, entry, commit)
            response = wait_for_space(replace, self.headroom, len(data)) if waits else replace()
            if response.succeeded:
                if entry:
                    self.chunks.discard(header_of(entry.value))
                return
            entry = response.results[0].entry

    def put_many(self, keys: Sequence[str], data: bytes, ttl: float) -> None:
        def create(batch: Sequence[str]) -> TxnResult:
            txn = self.client.txn()
            for key in batch:
                put_expiring(txn.when_exists(key, False), key, deadline_after(ttl), data)
            return txn.commit()

        for batch in batched(keys, _BATCH, strict=False):
            if not wait_for_space(partial(create, batch), self.headroom).succeeded:
                for key in batch:
                    self.update(key, lambda _: data, ttl)

    def put_beside(self, anchor: str, key: str, data: bytes) -> None:
        """Writes a key with the deadline of the key `anchor`, if that exists. It never waits."""
        if entry := self.client.kv.get(anchor):
            header = header_of(entry.value)
            put_expiring(self._if_unchanged(anchor, entry), key, header, data).commit()

    def delete(self, key: str) -> None:
        while (entry := self.client.kv.get(key)) and not self.delete_entries([entry]):
            pass

    def delete_entries(self, entries: Sequence[Entry]) -> bool:
        """Returns `False` if some remain, because one has changed since it was read."""
        for batch in batched(entries, _BATCH, strict=False):
            txn = self.client.txn()
            for entry in batch:
                txn.when_revision(entry.key, entry.mod_revision).delete(entry.key)
            if not txn.commit().succeeded:
                return False
            for entry in batch:
                self.chunks.discard(header_of(entry.value))
        return True

    def _replace(
        self,
        key: str,
        data: bytes,
        ttl: float | None,
        old: Entry | None,
        commit: Callable[[Txn], TxnResult],
    ) -> TxnResult:
        def write(header: str, data: bytes) -> TxnResult:
            txn = put_expiring(self._if_unchanged(key, old), key, header, data)
            return commit(txn.otherwise().get(key))

        try:
            if len(data) < MAX_VALUE:
                return write(deadline_after(ttl), data)
        except ProblemError as error:
            if error.status != 413:
                raise
        with self.chunks.stored(data, deadline_after(ttl)) as reference:
            response = write(reference, b"")
        if not response.succeeded:
            self.chunks.discard(reference)
        return response

    def _if_unchanged(self, key: str, old: Entry | None) -> Txn:
        txn = self.client.txn()
        return txn.when_revision(key, old.mod_revision) if old else txn.when_exists(key, False)
