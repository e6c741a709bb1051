"""The pytest plugin. Installing the package makes its fixtures available."""

import os
from collections.abc import Iterator

import pytest

from ..client import Coracle
from .server import Server


@pytest.fixture
def coracle_server(monkeypatch: pytest.MonkeyPatch) -> Iterator[Server]:
    """A new, empty node. Clients that are created without arguments connect to it."""
    with Server() as server:
        for name in [it for it in os.environ if it.startswith("CORACLE_") and it != "CORACLE_BIN"]:
            monkeypatch.delenv(name)
        monkeypatch.setenv("CORACLE_URL", server.url)
        yield server


@pytest.fixture
def coracle(coracle_server: Server) -> Iterator[Coracle]:
    """A sync client of `coracle_server`."""
    with Coracle(coracle_server.url) as client:
        yield client
