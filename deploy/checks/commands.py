"""Runs programs, makes HTTP requests, and waits for conditions."""

import contextlib
import http.client
import os
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

Object = dict[str, Any]
ROOT = Path(__file__).resolve().parents[2]
# The seconds after which a wait fails.
PATIENCE = 300


def enter_sandbox_folder() -> Path:
    """Work in the sandbox's folder, without the caller's proxies, engines and credentials."""
    assert os.getppid() == 1, "use deploy/checks/run, which provides the sandbox"
    folder = os.environ["TMPDIR"]
    path = os.environ["PATH"]

    os.environ.clear()
    os.environ.update(PATH=path, HOME=folder, TMPDIR=folder)
    os.chdir(folder)
    return Path(folder)


def run(*words: object, stdin: str = "") -> str:
    """Return the output of a program, which must succeed."""
    return subprocess.check_output([str(word) for word in words], input=stdin, text=True)


def attempt(*words: object) -> subprocess.CompletedProcess[str]:
    """Run a program that may fail."""
    line = [str(word) for word in words]
    return subprocess.run(line, input="", capture_output=True, text=True, timeout=PATIENCE * 2)


def start(line: str, name: str = "") -> subprocess.Popen[bytes]:
    """Start a server. Its log file in the working directory has this name, or the program's."""
    words = line.split()
    with open(f"{name or words[0]}.log", "w") as log:
        return subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=log, stderr=log)


def print_tail(log: Path) -> None:
    print(f"--- {log}", *log.read_text(errors="replace").splitlines()[-15:], sep="\n")


def soon(what: str, condition: Callable[[], object]) -> None:
    end = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < end, f"timed out waiting until {what}"
        time.sleep(0.5)


def request(
    address: str,
    port: int,
    path: str,
    *,
    host: str | None = None,
    token: str | None = None,
    put: str | None = None,
) -> tuple[int | None, str]:
    """Return the HTTP status and body. The status is `None` if there is no response."""
    headers = {"Host": host} if host else {}
    headers |= {"Authorization": f"Bearer {token}"} if token else {}
    with contextlib.closing(http.client.HTTPConnection(address, port, timeout=10)) as connection:
        try:
            connection.request("GET" if put is None else "PUT", path, put, headers)
            response = connection.getresponse()
            return response.status, response.read().decode()
        except OSError, http.client.HTTPException:
            return None, ""
