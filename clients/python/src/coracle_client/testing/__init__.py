"""Runs a real Coracle node for tests. With pytest, use the fixtures in `plugin`."""

from .server import Server, find_binary

__all__ = ["Server", "find_binary"]
