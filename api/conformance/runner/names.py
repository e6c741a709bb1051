"""Gives a driver a host name with several addresses, in a mount namespace of its own."""

from pathlib import Path

HOST = "nodes.test"
# The resolver keeps this order, because they share equally long prefixes with 127.0.0.1.
ADDRESSES = {"a": "127.0.0.4", "b": "127.0.0.5", "c": "127.0.0.6"}

_MOUNT = 'mount --bind "$0/hosts" /etc/hosts && exec "$@"'


def publish(directory: Path, endpoints: list[str]) -> None:
    """Sets the name's addresses. The file is rewritten in place, because it may be mounted."""
    records = "".join(f"{ADDRESSES[endpoint]} {HOST}\n" for endpoint in endpoints)
    (directory / "hosts").write_text(f"127.0.0.1 localhost\n{records}")


def resolving(directory: Path, command: list[str]) -> list[str]:
    """Returns a command that sees the published addresses."""
    return ["unshare", "--map-root-user", "--mount", "sh", "-c", _MOUNT, str(directory), *command]
