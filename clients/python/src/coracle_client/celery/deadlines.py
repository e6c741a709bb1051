"""The stored form of a value that expires: `HEADER DATA`, and one entry in an index by header.

A header is the deadline, which a reference to chunks may follow. Release 0.1.4 compares and indexes
the whole header as if it were the deadline, so it expires such a value correctly.
"""

from __future__ import annotations

import time

from ..txn import Txn
from ..value import Value

_NEVER = "never"


def timestamp(after: float = 0) -> str:
    """Returns text that sorts by time, and before `_NEVER`."""
    return f"{time.time() + after:016.3f}"


def deadline_after(ttl: float | None) -> str:
    return timestamp(ttl) if ttl else _NEVER


def header_of(value: Value) -> str:
    return value.data.partition(b" ")[0].decode()


def unexpired(value: Value | None) -> bytes | None:
    header, _, data = (value.data if value else b"").partition(b" ")
    return data if header.decode() > timestamp() else None


class Index:
    def __init__(self, namespace: str) -> None:
        self.prefix = f"{namespace}.expiry/"

    def key(self, header: str, key: str) -> str:
        return f"{self.prefix}{header}/{key}"

    def put(self, txn: Txn, key: str, header: str, data: bytes) -> Txn:
        """Writes a value with its index entry. Every key that expires is written here."""
        if not header.startswith(_NEVER):
            txn.put(self.key(header, key), b"")
        return txn.put(key, b"%s %s" % (header.encode(), data))
