"""The result of `mget`, which is a list as with Redis, because Airflow iterates over it.

Release 0.1.4 returned a dict, so the list can also be read by key.
"""

from collections.abc import Iterable
from typing import Any


class ValueList(list[bytes | None]):
    def __init__(self, keys: Iterable[str], by_key: dict[str, bytes | None]) -> None:
        super().__init__(by_key[it] for it in keys)
        self._by_key = by_key
        self.get, self.keys = by_key.get, by_key.keys
        self.items, self.values = by_key.items, by_key.values

    def __getitem__(self, at: Any) -> Any:
        return self._by_key[at] if isinstance(at, str) else super().__getitem__(at)

    def __contains__(self, it: object) -> bool:
        return it in self._by_key if isinstance(it, str) else super().__contains__(it)
