"""The stored form of a value that expires: `HEADER DATA`, in a key with that deadline.

A header is the deadline, which a reference to chunks may follow.
"""

import time

from ..txn import Txn
from ..value import Value

_NEVER = "never"
_MIN_TTL, _MAX_TTL = 1.0, 100 * 365 * 86400.0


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


def _time_left(header: str) -> float | None:
    """A duration does not depend on the difference between the client's and server's clocks."""
    if header.startswith(_NEVER):
        return None
    return min(max(float(header.partition("+")[0]) - time.time(), _MIN_TTL), _MAX_TTL)


def put_expiring(txn: Txn, key: str, header: str, data: bytes) -> Txn:
    """Adds the write of a key to a transaction. Every key that expires is written here."""
    return txn.put(key, b"%s %s" % (header.encode(), data), expires_in=_time_left(header))
