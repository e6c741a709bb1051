"""Runs a real Coracle node for tests. The pytest fixtures are in `pytest_coracle_client`."""

from .server import Server, find_binary

__all__ = ["Server", "find_binary"]
