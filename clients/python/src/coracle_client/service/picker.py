"""Chooses among instances without scanning them. A change affects only its own instance."""

import heapq
import random
from collections import Counter, OrderedDict
from collections.abc import Collection, Iterable

from ..generated.models import Instance

_RANDOM_TRIES = 8

_Turn = tuple[float, str]
"""A virtual time, and the ID of the instance whose turn it is then."""


class Pool:
    """Instances with a weight above 0, arranged for each strategy."""

    def __init__(self) -> None:
        self._rotation: OrderedDict[str, Instance] = OrderedDict()
        self._ids: list[str] = []
        self._places: dict[str, int] = {}
        self._weights = Counter[int]()
        self._turns: list[_Turn] = []
        """A heap. A turn that is not in `_next_turns` is outdated."""
        self._next_turns: dict[str, _Turn] = {}
        self._time = 0.0

    def __len__(self) -> int:
        return len(self._rotation)

    def put(self, instance: Instance) -> None:
        old = self._rotation.get(instance.id)
        self._rotation[instance.id] = instance
        self._weights[instance.weight] += 1
        if old:
            self._uncount(old)
        else:
            self._places[instance.id] = len(self._ids)
            self._ids.append(instance.id)
        if not old or old.weight != instance.weight:
            self._schedule(instance)

    def remove(self, id: str) -> None:
        del self._next_turns[id]
        place, last = self._places.pop(id), self._ids.pop()
        if last != id:
            self._ids[place], self._places[last] = last, place
        self._uncount(self._rotation.pop(id))

    def pick(self, strategy: str | None, excluded: Collection[str]) -> Instance | None:
        if strategy == "weighted" or (strategy is None and len(self._weights) > 1):
            return self._by_weight(excluded)

        # A retry that took a turn would give the next one back to the instance that has failed.
        id = self._at_random(excluded) if strategy == "random" or excluded else self._in_turn()
        return None if id is None else self._rotation[id]

    def _in_turn(self) -> str | None:
        if (id := next(iter(self._rotation), None)) is not None:
            self._rotation.move_to_end(id)
        return id

    def _at_random(self, excluded: Collection[str]) -> str | None:
        for _ in range(_RANDOM_TRIES if self._ids else 0):
            if (id := random.choice(self._ids)) not in excluded:
                return id
        rest = [it for it in self._ids if it not in excluded]  # Most instances are excluded.
        return random.choice(rest) if rest else None

    def _by_weight(self, excluded: Collection[str]) -> Instance | None:
        taken: list[Instance] = []
        try:
            while self._turns:
                self._time, id = turn = heapq.heappop(self._turns)
                if self._next_turns.get(id) is turn:
                    del self._next_turns[id]
                    taken.append(self._rotation[id])
                    if id not in excluded:
                        return taken[-1]
            return None
        finally:
            for instance in taken:
                self._schedule(instance)

    def _schedule(self, instance: Instance) -> None:
        # With exponential intervals, each turn is an independent draw in proportion to the weights.
        turn = (self._time + random.expovariate(instance.weight), instance.id)
        self._next_turns[instance.id] = turn
        heapq.heappush(self._turns, turn)
        if len(self._turns) > 2 * len(self._rotation):
            self._turns = sorted(self._next_turns.values())

    def _uncount(self, instance: Instance) -> None:
        self._weights[instance.weight] -= 1
        if not self._weights[instance.weight]:
            del self._weights[instance.weight]


class Picker:
    """A service's instances. The caller excludes other threads."""

    def __init__(self) -> None:
        self.strategy: str | None = None
        """The service's setting, which may be unknown to this client."""
        self._instances: dict[str, Instance] = {}
        self._sorted: tuple[Instance, ...] | None = None
        self._all = Pool()
        self._zones: dict[str | None, Pool] = {}

    @property
    def instances(self) -> tuple[Instance, ...]:
        if self._sorted is None:
            self._sorted = tuple(self._instances[it] for it in sorted(self._instances))
        return self._sorted

    def pools(self, zone: str | None) -> tuple[Pool, ...]:
        """Returns the pools to pick from, in the order of preference."""
        preferred = None if zone is None else self._zones.get(zone)
        return (preferred, self._all) if preferred else (self._all,)

    def replace(self, instances: Iterable[Instance], strategy: str | None) -> None:
        self.strategy = strategy
        listed = {it.id: it for it in instances}
        for id in self._instances.keys() - listed.keys():
            self.set(id, None)
        # Processes that start together must not all begin with the same instance.
        for id in random.sample(list(listed), len(listed)):
            self.set(id, listed[id])

    def set(self, id: str, instance: Instance | None) -> None:
        """Replaces one instance, or removes it."""
        old, self._sorted = self._instances.pop(id, None), None
        usable = instance if instance and instance.weight > 0 else None
        if old and old.weight > 0:
            if not usable:
                self._all.remove(id)
            if not usable or usable.zone != old.zone:
                self._zones[old.zone].remove(id)
                if not self._zones[old.zone]:
                    del self._zones[old.zone]
        if instance:
            self._instances[id] = instance
        if usable:
            self._all.put(usable)
            self._zones.setdefault(usable.zone, Pool()).put(usable)
