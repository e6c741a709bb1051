"""The pytest plugin. Installing the package makes its fixtures available.

pytest loads this module for every project in the environment. It is therefore outside the package,
and imports the client only for a test that uses a fixture. An early import would slow down each
run, and would load `ssl` before a `conftest.py` can apply gevent's patches.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from coracle_client import Coracle
    from coracle_client.testing import Server


@pytest.fixture
def coracle_server() -> Iterator[Server]:
    """A new, empty node. Clients that are created without arguments connect to it."""
    from coracle_client.testing import Server

    # With the shared `monkeypatch`, a test's `undo()` would restore the URL of a real cluster.
    with Server() as server, pytest.MonkeyPatch.context() as patch:
        for name in [it for it in os.environ if it.startswith("CORACLE_") and it != "CORACLE_BIN"]:
            patch.delenv(name)
        patch.setenv("CORACLE_URL", server.url)
        yield server


@pytest.fixture
def coracle(coracle_server: Server) -> Iterator[Coracle]:
    """A sync client of `coracle_server`."""
    from coracle_client import Coracle

    with Coracle(coracle_server.url) as client:
        yield client
