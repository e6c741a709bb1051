"""The tests that `check` runs in an empty directory, against the installed wheel."""

import os
import subprocess
import sys
from pathlib import Path

import coracle_client

WITHOUT_DEPENDENCIES = """
import coracle_client

with coracle_client.Coracle() as c, c.lock("a") as held:
    c.kv.put("key", "value", fence=held)
try:
    coracle_client.AsyncCoracle()
except ModuleNotFoundError as error:
    print(error)
try:
    import coracle_client.celery
except ModuleNotFoundError as error:
    print(error)
"""


UNRELATED_TEST = """
import sys

def test_unrelated(request):
    assert request.config.pluginmanager.has_plugin("pytest_coracle_client")
    assert "coracle_client" not in sys.modules
"""


def test_the_plugin_does_not_import_the_client_for_other_projects():
    Path("test_unrelated.py").write_text(UNRELATED_TEST)
    subprocess.run([sys.executable, "-m", "pytest", "-q", "test_unrelated.py"], check=True)


def test_undoing_patches_keeps_the_url_of_the_fixture(coracle_server, monkeypatch):
    monkeypatch.undo()
    assert os.environ["CORACLE_URL"] == coracle_server.url


def test_the_package_is_installed_and_typed():
    folder = Path(coracle_client.__file__).parent
    assert folder == Path("site/coracle_client").resolve()
    assert (folder / "py.typed").exists()


def test_the_sync_client_needs_only_the_standard_library(coracle):
    command = [sys.executable, "-S", "-c", WITHOUT_DEPENDENCIES]
    output = subprocess.check_output(command, text=True)
    assert "[async]" in output
    assert "[celery]" in output
    assert coracle.kv.get("key").value.text() == "value"
