"""Runs real Celery workers against real nodes."""

import contextlib
import json
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from celery import Celery
from cluster import DEADLINE, Cluster, wait_for
from kombu import Connection
from workload import make_app

VISIBILITY = 6
"""Short enough to outlast in a test, and long enough for renewals on a busy machine."""


class Worker:
    def __init__(self, command, log, **options):
        self._log = log
        with log.open("w") as output:
            self.process = subprocess.Popen(
                command, stdout=output, stderr=output, start_new_session=True, **options
            )

    def log(self):
        return self._log.read_text()

    def wait_until_ready(self):
        wait_for(lambda: " ready." in self.log() or self.process.poll() is not None)
        assert self.process.poll() is None
        return self

    def stop(self):
        """Makes a warm shutdown."""
        self.process.terminate()
        assert self.process.wait(DEADLINE) == 0

    def kill(self):
        """Kills the worker together with its pool."""
        if self.process.poll() is None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()


class Deployment:
    """An application with its workers. Call `configure` first."""

    def __init__(self, directory):
        self.directory, self.workers = directory, []
        self.module, self.cwd = "workload", Path(__file__).parent
        self._journal = directory / "journal"
        self._journal.touch()

    def configure(self, url, options=None, **settings):
        options = {"visibility_timeout": VISIBILITY, **(options or {})}
        self._settings = {"broker_url": url, "broker_transport_options": options, **settings}
        self.app = make_app(self._settings)

    def send(self, task, *arguments, **options):
        return self.app.tasks[f"workload.{task}"].apply_async(arguments, **options)

    def start(self, *arguments):
        name = f"w{len(self.workers) + 1}"
        command = self._command("worker", "-n", f"{name}@test", "-l", "info", "-c", "2", *arguments)
        self.workers.append(Worker(command, self.directory / f"{name}.log", **self._options()))
        return self.workers[-1]

    def worker(self, *arguments):
        return self.start(*arguments).wait_until_ready()

    def celery(self, *arguments):
        command = self._command(*arguments)
        return subprocess.check_output(command, text=True, timeout=DEADLINE, **self._options())

    def journal(self):
        return self._journal.read_text().splitlines()

    def wait_for_lines(self, *lines):
        wait_for(lambda: set(lines) <= set(self.journal()))

    def finish(self, name):
        """Lets the task `hold(name)` end."""
        (self.directory / name).touch()

    def _command(self, *arguments):
        return [sys.executable, "-m", "celery", "-A", self.module, *arguments]

    def _options(self):
        variables = {"SETTINGS": json.dumps(self._settings), "JOURNAL": str(self._journal)}
        return {"cwd": self.cwd, "env": {**os.environ, **variables, "C_FORCE_ROOT": "1"}}


@pytest.fixture(autouse=True)
def _no_inherited_settings(monkeypatch):
    for name in [it for it in os.environ if it.startswith(("CORACLE_", "CELERY_"))]:
        if name != "CORACLE_BIN":
            monkeypatch.delenv(name)


@pytest.fixture
def deployment(tmp_path):
    deployment = Deployment(tmp_path)
    yield deployment
    for worker in deployment.workers:
        worker.kill()
        print(worker.log())


@pytest.fixture
def broker_url(coracle_server):
    return coracle_server.url.replace("http", "coracle", 1)


@pytest.fixture
def connect(broker_url):
    with contextlib.ExitStack() as stack:
        yield lambda path="": stack.enter_context(Connection(broker_url + path))


@pytest.fixture
def site(broker_url, deployment):
    """A deployment on one node."""
    deployment.configure(broker_url)
    return deployment


@pytest.fixture
def app(deployment: Deployment, broker_url: str) -> Celery:
    """An application on one node, which also keeps its results."""
    deployment.configure(broker_url, result_backend="coracle://")
    return deployment.app


@pytest.fixture
def cluster(tmp_path):
    with contextlib.closing(Cluster(tmp_path)) as cluster:
        yield cluster
