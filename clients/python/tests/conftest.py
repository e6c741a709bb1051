import contextlib
import gc
import os
import socket
import subprocess
import sys
import threading
import time
from pathlib import Path

import pytest

DEADLINE = 60
SOURCE = Path(__file__).parents[1] / "src"


def until(condition):
    """Waits until `condition` returns something true, and returns that."""
    deadline = time.monotonic() + DEADLINE
    while not (result := condition()):
        assert time.monotonic() < deadline, "the condition did not become true"
        time.sleep(0.01)
    return result


def python(*arguments, **options):
    """Starts a Python process that can import the client."""
    environment = {**os.environ, "PYTHONPATH": str(SOURCE)}
    return subprocess.Popen([sys.executable, *arguments], env=environment, text=True, **options)


def run_python(*arguments):
    with python(*arguments, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        try:
            output, errors = process.communicate(timeout=5 * DEADLINE)
        finally:
            process.kill()
    assert process.returncode == 0, output + errors
    return output, errors


def open_sockets():
    links = set()
    for descriptor in Path("/proc/self/fd").iterdir():
        with contextlib.suppress(OSError):
            links.add(os.readlink(descriptor))
    return {link for link in links if link.startswith("socket:")}


@pytest.fixture(autouse=True)
def _no_leaks():
    """Fails any test that leaves a thread or socket behind."""
    threads, sockets = set(threading.enumerate()), open_sockets()
    yield
    until(lambda: set(threading.enumerate()) <= threads)
    gc.collect(1)
    assert open_sockets() <= sockets


class ScriptedServer:
    """Passes the head of each request, and its socket, to `respond`. Then it disconnects."""

    def __init__(self, respond):
        self._respond = respond
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.url = f"http://127.0.0.1:{self._listener.getsockname()[1]}"
        self.requests = []
        self._thread = threading.Thread(target=self._serve)
        self._thread.start()

    def read_request(self, connection):
        data = b""
        while b"\r\n\r\n" not in data and (part := connection.recv(1 << 16)):
            data += part
        self.requests.append(data)
        return data

    def stop_listening(self):
        with contextlib.suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)

    def _serve(self):
        with contextlib.suppress(OSError):
            while True:
                connection, _ = self._listener.accept()
                with connection, contextlib.suppress(OSError):
                    self._respond(self.read_request(connection), connection)

    def close(self):
        self.stop_listening()
        self._thread.join()
        self._listener.close()


@pytest.fixture
def scripted():
    with contextlib.ExitStack() as stack:
        yield lambda respond: stack.enter_context(contextlib.closing(ScriptedServer(respond)))
