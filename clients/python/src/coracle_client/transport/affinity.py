"""Keeps a client on one cluster when its endpoints lead to several.

The first response chooses the cluster. Later requests name it, so a node of another cluster rejects
them without executing them. The client switches to that cluster immediately if it has a newer
epoch, and otherwise only if it has replaced the chosen one at all endpoints.
"""

from collections import deque
from typing import NamedTuple

from ..runtime.log import log
from ..runtime.signal import Signal
from ..runtime.threads import Mutex

_SWITCH_DELAY = 5.0
"""How long the chosen cluster must be gone before the client returns to one that it has left, or
goes to an older epoch. Behind a load balancer, one endpoint can lead to both."""
_UNDONE_RESTORE_DELAY = 60.0
"""The corresponding time for a cluster that the chosen one replaced by a restore."""


class Cluster(NamedTuple):
    """A `Coracle-Cluster` header. Its fields are empty if unknown."""

    header: str = ""
    id: str = ""
    incarnation: str = ""
    epoch: int = 0

    @classmethod
    def parse(cls, header: str) -> Cluster:
        if not (header.isascii() and header.isprintable()):
            return cls()
        id, *parameters = (it.strip() for it in header.split(";"))
        fields = dict(it.partition("=")[::2] for it in parameters)
        epoch = fields.get("epoch", "")[:20]
        return cls(header, id, fields.get("incarnation", ""), int(epoch) if epoch.isdigit() else 0)

    def conflicts_with(self, other: Cluster) -> bool:
        """Returns whether the two certainly differ. A node that is joining knows only its ID."""
        pairs = ((self.id, other.id), (self.incarnation, other.incarnation))
        return any(ours and theirs and ours != theirs for ours, theirs in pairs)


class Affinity:
    """The choice of cluster, which all transports of a client share."""

    def __init__(self, endpoints: list[str]) -> None:
        self._endpoints = endpoints
        self.chosen = Cluster()
        self.switched = Signal()
        """Set when the client leaves the chosen cluster, and then replaced for the next one."""
        self.conflict = ""
        """Why an endpoint is avoided, until the chosen cluster responds again."""
        self._mutex = Mutex()
        self._chosen_at: set[int] = set()
        """The endpoints whose last response came from the chosen cluster."""
        self._other_at: dict[int, int] = {}
        """The number of the route on which another cluster first responded, by endpoint."""
        self._missing_since: float | None = None
        self._left: deque[Cluster] = deque(maxlen=8)

    def is_settled(self, route: int, header: str) -> bool:
        """Returns whether a response with this header would change nothing."""
        return (
            header == self.chosen.header
            and self._missing_since is None
            and route % len(self._endpoints) in self._chosen_at
        )

    def leaving(self, header: str) -> Signal:
        """Returns a signal that is set once the client has left the cluster of a response."""
        switched = self.switched
        if self.chosen.conflicts_with(Cluster.parse(header)):
            switched = Signal()
            switched.set()
        return switched

    def accepts(self, route: int, seen: Cluster, time: float) -> bool:
        """Records a response on a route. Returns whether it is from the chosen cluster now."""
        index, warning = route % len(self._endpoints), ""
        with self._mutex:
            chosen, switched, is_accepted = self.chosen, self.switched, True
            if not chosen.conflicts_with(seen):
                if not chosen.incarnation and (seen.incarnation or seen.epoch >= chosen.epoch):
                    self.chosen = seen
            elif self._should_switch(route, index, seen, time):
                warning = (
                    f"the client switches from cluster {chosen.header} to {seen.header} at "
                    f"{self._endpoints[index]}"
                )
                self._left.append(chosen)
                self.chosen, self.switched = seen, Signal()
                self._chosen_at.clear()
            else:
                is_accepted = False
                if not self.conflict:
                    warning = self.conflict = self.describe_conflict(route, seen)
            if is_accepted:
                self._chosen_at.add(index)
                self._other_at.clear()
                self._missing_since, self.conflict = None, ""
        if switched is not self.switched:
            switched.set()
        if warning:
            log.warning("%s", warning)
        return is_accepted

    def describe_conflict(self, route: int, seen: Cluster) -> str:
        return (
            f"{self._endpoints[route % len(self._endpoints)]} belongs to a different cluster "
            f"({seen.header}) than the one in use: remove it from the URLs, or stop that cluster"
        )

    def _should_switch(self, route: int, index: int, other: Cluster, time: float) -> bool:
        if other.epoch > self.chosen.epoch:
            return True
        if self._missing_since is None:
            self._missing_since = time
        self._chosen_at.discard(index)
        # Routes take the endpoints in turn, so a second route to this one has tried all others.
        is_second_route = self._other_at.setdefault(index, route) != route
        if self._chosen_at or not (is_second_route or len(self._endpoints) == 1):
            return False
        is_older = other.epoch < self.chosen.epoch
        was_left = any(not it.conflicts_with(other) for it in self._left)
        delay = (0.0, _SWITCH_DELAY, _UNDONE_RESTORE_DELAY)[is_older + was_left]
        return time - self._missing_since >= delay
