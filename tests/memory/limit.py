"""Gives a process a memory limit: in a real cgroup where one can be made, or else in mock files."""

import os
from dataclasses import dataclass
from pathlib import Path

_ENTER_CGROUP = 'echo $$ >"$0/cgroup.procs"; exec "$@"'
_MOCK_CGROUP = """
mount -t tmpfs tmpfs /sys/fs/cgroup
mkdir /sys/fs/cgroup/memory
echo "$0" | tee /sys/fs/cgroup/memory.max >/sys/fs/cgroup/memory/memory.limit_in_bytes
exec "$@"
"""


@dataclass(frozen=True)
class Limit:
    size: int
    # Each node gets a cgroup below this one. Without it, the limit kills no node.
    parent: Path | None

    def launcher(self, node: str) -> list[str]:
        """Returns the command that runs its further arguments under this limit."""
        cgroup = self._cgroup(node)
        if not cgroup:
            namespaces = ["unshare", "--map-root-user", "--mount"]
            return [*namespaces, "sh", "-ec", _MOCK_CGROUP, str(self.size)]

        cgroup.mkdir(exist_ok=True)
        (cgroup / "memory.limit_in_bytes").write_text(str(self.size))
        (cgroup / "memory.swappiness").write_text("0")
        return ["sh", "-ec", _ENTER_CGROUP, str(cgroup)]

    def release(self, node: str) -> None:
        """Removes the cgroup of a node that has exited."""
        cgroup = self._cgroup(node)
        if cgroup and cgroup.exists():
            cgroup.rmdir()

    def _cgroup(self, node: str) -> Path | None:
        return self.parent / f"coracle-{os.getpid()}-{node}" if self.parent else None


def own_cgroup() -> Path | None:
    """Returns this process's memory cgroup, if limits can be set below it.

    That needs version 1, because in version 2 a cgroup with processes cannot limit its children.
    """
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        _, controllers, name = line.split(":", 2)
        path = Path(f"/sys/fs/cgroup/memory{name}")
        if controllers == "memory" and os.access(path, os.W_OK):
            return path
    return None
