"""The stored form of a value that expires: `HEADER DATA`, in a key with that deadline.

A header is the deadline, which a reference to chunks may follow. It lets release 0.1.4 read the
value. That release, and a server without key deadlines, need one entry in an index by header
instead, which `Store.sweep` acts on.
"""

import math
import time
from collections.abc import Callable

from ..clock import now
from ..errors import ProblemError, has_code
from ..generated import codes
from ..transport.retry import is_unsupported
from ..txn import Txn
from ..value import Value

Put = Callable[[Txn, str, str, bytes], Txn]
"""Adds the write of a key, with its header and data, to a transaction."""

_NEVER = "never"
_MIN_TTL, _MAX_TTL = 1.0, 100 * 365 * 86400.0
_UPGRADE_CHECK_INTERVAL = 600.0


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


def _put_with_deadline(txn: Txn, key: str, header: str, data: bytes) -> Txn:
    return txn.put(key, b"%s %s" % (header.encode(), data), expires_in=_time_left(header))


def _lacks_deadlines(error: ProblemError) -> bool:
    is_unknown = has_code(error, codes.INVALID_ARGUMENT) and "expires_in" in error.detail
    return is_unknown or is_unsupported(error)


class Expiry:
    def __init__(self, namespace: str, start_sweeping: Callable[[float], None]) -> None:
        """`start_sweeping` receives the TTL of each key that is indexed."""
        self.index = f"{namespace}.expiry/"
        self._start_sweeping = start_sweeping
        self._indexes_until = -math.inf

    def index_key(self, header: str, key: str) -> str:
        return f"{self.index}{header}/{key}"

    def write[T](self, commit: Callable[[Put], T]) -> T:
        """Every key that expires is written here. `commit` runs again if the server is too old."""
        if now() >= self._indexes_until:
            try:
                return commit(_put_with_deadline)
            except ProblemError as error:
                if not _lacks_deadlines(error):
                    raise
            self._indexes_until = now() + _UPGRADE_CHECK_INTERVAL
        return commit(self._put_with_index)

    def _put_with_index(self, txn: Txn, key: str, header: str, data: bytes) -> Txn:
        if ttl := _time_left(header):
            self._start_sweeping(ttl)
            txn.put(self.index_key(header, key), b"")
        return txn.put(key, b"%s %s" % (header.encode(), data))
