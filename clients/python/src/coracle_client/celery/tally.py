"""Tells whether a chord's header is complete, without counting its parts for each part.

Each part takes a revision, so if 600 parts are missing at revision 1,000, the header is not
complete before revision 1,600. The key `tally` has the revision of any earlier count minus that
count, and so gives this bound to all workers. The number of counts then grows with the logarithm
of the header's size.
"""

from ..errors import ProblemError
from .space import is_full
from .store import Store

_MIN_SIZE = 100
"""Counting fewer parts is cheaper than writing a tally."""


def complete_size(store: Store, prefix: str) -> int | None:
    """Returns the size of the chord under `prefix`, or `None` while parts are missing."""
    size, tally, revision = _read(store, prefix)
    if size is None or revision - tally < size:
        return None
    count = store.client.kv.count(f"{prefix}parts/")
    if count >= size:
        # A task adds to its chord before it stores its part, so the size must be read last.
        size = _read(store, prefix)[0]
        return size if size is not None and count >= size else None
    if size >= _MIN_SIZE:
        try:
            store.put_beside(f"{prefix}size", f"{prefix}tally", b"%d" % (revision - count))
        except ProblemError as error:
            if not is_full(error):
                raise
    return None


def _read(store: Store, prefix: str) -> tuple[int | None, int, int]:
    values, revision = store.get_many([prefix + it for it in ("size", "added", "tally")])
    size, added, tally = values.values()
    return None if size is None else int(size) + int(added or 0), int(tally or 0), revision
