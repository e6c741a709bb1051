"""Starts a single node on a free port, which stops when this process ends in any way."""

import contextlib
import importlib
import json
import os
import shutil
import subprocess
import tempfile
import threading
from typing import Self

from ..errors import InvalidError, UnreachableError

_START_TIMEOUT = 60.0
_STOP_TIMEOUT = 10.0


def find_binary() -> str:
    """Returns `CORACLE_BIN`, the binary of the package `coracle-server`, or the one on `PATH`."""
    if configured := os.environ.get("CORACLE_BIN"):
        if found := shutil.which(configured):
            return found
        raise InvalidError(f"CORACLE_BIN is not an executable file: {configured}")
    with contextlib.suppress(ImportError):
        return str(importlib.import_module("coracle_server").binary_path())
    if found := shutil.which("coracle"):
        return found
    raise InvalidError(
        "the Coracle server was not found; set CORACLE_BIN, install the package coracle-server, "
        "or put coracle on PATH"
    )


class Server:
    """A node with an empty temporary data directory. It is ready when the constructor returns."""

    def __init__(self, binary: str | os.PathLike[str] | None = None) -> None:
        command = [os.fspath(binary or find_binary()), "dev", "--fixture"]
        environment = {k: v for k, v in os.environ.items() if not k.startswith("CORACLE_")}
        with tempfile.TemporaryFile() as log:
            # The node stops when its stdin closes, which also happens if this process is killed.
            self._process = subprocess.Popen(
                command,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                env=environment,
                start_new_session=True,  # After Ctrl-C, the clients still need it to clean up.
            )
            self.pid = self._process.pid
            self._owner = os.getpid()
            try:
                self.url: str = json.loads(self._first_line())["url"]
            except BaseException as error:
                self.close()
                if not isinstance(error, ValueError | KeyError | TypeError):
                    raise
                log.seek(0)
                output = log.read()[-2000:].decode(errors="replace")
                raise UnreachableError(f"`{' '.join(command)}` did not start:\n{output}") from None

    def close(self) -> None:
        """Stops the node and removes its data."""
        process = self._process
        assert process.stdin
        assert process.stdout
        process.stdin.close()
        process.stdout.close()
        if self._owner == os.getpid():
            process.terminate()  # A forked child may still have the pipe open.
            try:
                process.wait(_STOP_TIMEOUT)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()

    def _first_line(self) -> bytes:
        assert self._process.stdout
        watchdog = threading.Timer(_START_TIMEOUT, self._process.kill)
        watchdog.start()
        try:
            return self._process.stdout.readline()
        finally:
            watchdog.cancel()
            watchdog.join()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exc_info: object) -> None:
        self.close()
