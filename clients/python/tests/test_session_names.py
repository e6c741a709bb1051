"""The default names of sessions."""

import os
import socket

import pytest


def names(coracle):
    return [it.name for it in coracle.api.sessions_list().items]


@pytest.mark.parametrize(
    ("script", "program"),
    [("/srv/billing/__main__.py", "billing"), ("-c", "python"), ("/a\n\udcff.py", "a??.py")],
)
def test_a_session_is_named_after_program_and_host(coracle, monkeypatch, script, program):
    monkeypatch.setattr("sys.argv", [script, "--password=secret"])
    process = f"{program}@{socket.gethostname()}/{os.getpid()}"

    with coracle.session(), coracle.session(name="own"), coracle.election("secret").campaign():
        assert set(names(coracle)) == {process, "own"}

    with coracle.lock("secret"):
        assert [it.owner for it in coracle.lock("secret").show().holders] == [process]
