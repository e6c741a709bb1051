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
from ..runtime.log import log
from .deadlines import put_expiring, unexpired
from .space import check_size

MAX_VALUE = 1024 * 1024
"""The server's limit, unless `--max-value` lowers it."""
_MAX_DATA = 64 * MAX_VALUE
_CHUNK = MAX_VALUE // 2
_REFERENCE = re.compile(r"[\w.]+\+[0-9a-f]+\+[0-9]+")


def is_reference(text: str) -> bool:
    return bool(_REFERENCE.fullmatch(text))


class Chunks:
    def __init__(self, client: Coracle, namespace: str) -> None:
        self._client, self._namespace = client, namespace

    @contextlib.contextmanager
    def stored(self, data: bytes, deadline: str) -> Iterator[str]:
        """Yields the reference for the block to store.

        A rejection deletes the chunks. Writers that kept a part could block each other forever.
        """
        check_size(len(data), _MAX_DATA, "the limit of the Celery adapter")
        reference = f"{deadline}+{secrets.token_hex(12)}+{len(data)}"
        try:
            self._write(self.prefix(reference), data, deadline)
            yield reference
        except ProblemError as error:
            if error.effect == "none":
                self.discard(reference)
            raise

    def read(self, reference: str) -> bytes | None:
        """Returns `None` if any chunk has expired or was deleted."""
        entries = self._client.kv.list(self.prefix(reference))
        data = b"".join(unexpired(it.value) or b"" for it in entries)
        return data if len(data) == int(reference.split("+")[2]) else None

    def discard(self, header: str) -> None:
        """Deletes the chunks that a value's header refers to, if any."""
        try:
            if is_reference(header):
                self._client.kv.delete_range(prefix=self.prefix(header))
        except CoracleError as error:
            log.warning("the keys %s* stay until they expire: %s", self.prefix(header), error)

    def _write(self, prefix: str, data: bytes, deadline: str) -> None:
        at, size = 0, _CHUNK
        while chunk := data[at : at + size]:
            try:
                put_expiring(self._client.txn(), f"{prefix}{at:010}", deadline, chunk).commit()
                at += size
            except ProblemError as error:
                size = error.members.get("max", 0) - len(deadline) - 1
                if error.members.get("limit") != "value_bytes" or not 0 < size < len(chunk):
                    raise

    def prefix(self, reference: str) -> str:
        """Returns the common prefix of a reference's chunks."""
        return f"{self._namespace}.chunks/{reference.split('+')[1]}/"
