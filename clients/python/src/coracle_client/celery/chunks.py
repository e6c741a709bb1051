"""Splits data that is too large for one value or message into keys.

Chunks never change, and are complete before their *reference* `DEADLINE+ID+SIZE` is stored. Each
expires by itself at that deadline, so nothing needs to follow references to free them.
"""

import contextlib
import re
import secrets
from collections.abc import Iterator

from ..client import Coracle
from ..errors import CoracleError, ProblemError
from ..runtime.background import log
from .deadlines import Expiry, Put, unexpired
from .space import check_size

MAX_VALUE = 1024 * 1024
"""The server's limit, unless `--max-value` lowers it."""
_MAX_DATA = 64 * MAX_VALUE
_CHUNK = MAX_VALUE // 2
_REFERENCE = re.compile(r"[\w.]+\+[0-9a-f]+\+[0-9]+")


def is_reference(text: str) -> bool:
    return bool(_REFERENCE.fullmatch(text))


class Chunks:
    def __init__(self, client: Coracle, namespace: str, expiry: Expiry) -> None:
        self._client, self._namespace, self._expiry = client, namespace, expiry

    @contextlib.contextmanager
    def stored(self, data: bytes, deadline: str) -> Iterator[str]:
        """Yields the reference for the block to store.

        A rejection deletes the chunks. Writers that kept a part could block each other forever.
        """
        check_size(len(data), _MAX_DATA, "the limit of the Celery adapter")
        reference = f"{deadline}+{secrets.token_hex(12)}+{len(data)}"
        try:
            self._write(self._prefix(reference), data, deadline)
            yield reference
        except ProblemError as error:
            if error.effect == "none":
                self.discard(reference)
            raise

    def read(self, reference: str) -> bytes | None:
        """Returns `None` if any chunk has expired or was deleted."""
        entries = self._client.kv.list(self._prefix(reference))
        data = b"".join(unexpired(it.value) or b"" for it in entries)
        return data if len(data) == int(reference.split("+")[2]) else None

    def discard(self, header: str) -> None:
        """Deletes the chunks that a value's header refers to, if any."""
        try:
            for prefix in self.prefixes(header) if is_reference(header) else ():
                self._client.kv.delete_range(prefix=prefix)
        except CoracleError as error:
            log.warning("the keys %s* stay until they expire: %s", self._prefix(header), error)

    def prefixes(self, reference: str) -> list[str]:
        """Returns the prefixes of the chunks and any index entries, to delete in that order."""
        prefix = self._prefix(reference)
        return [prefix, self._expiry.index_key(reference.split("+")[0], prefix)]

    def _write(self, prefix: str, data: bytes, deadline: str) -> None:
        def write(put: Put) -> None:
            put(self._client.txn(), f"{prefix}{at:010}", deadline, chunk).commit()

        at, size = 0, _CHUNK
        while chunk := data[at : at + size]:
            try:
                self._expiry.write(write)
                at += size
            except ProblemError as error:
                size = error.members.get("max", 0) - len(deadline) - 1
                if error.members.get("limit") != "value_bytes" or not 0 < size < len(chunk):
                    raise

    def _prefix(self, reference: str) -> str:
        return f"{self._namespace}.chunks/{reference.split('+')[1]}/"
