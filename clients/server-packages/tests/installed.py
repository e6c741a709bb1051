"""Runs commands as a user of the installed packages would."""

import json
import os
import signal
import subprocess
import threading
from contextlib import contextmanager, suppress
from pathlib import Path

PACKAGES = Path(os.environ["PACKAGES"])
BINARY = Path(os.environ["PACKAGED_BINARY"])
ENV = {name: value for name, value in os.environ.items() if not name.startswith("CORACLE_")}
DEADLINE = 120


def run(*command, cwd=None, env=None, check=True, input=""):
    options = {"capture_output": True, "text": True, "timeout": DEADLINE}
    done = subprocess.run(command, cwd=cwd, env=ENV | (env or {}), input=input, **options)
    if check and done.returncode:
        raise AssertionError(f"{command} exited with {done.returncode}: {done.stderr}")
    return done


@contextmanager
def started(*command, env=None, stdin=subprocess.PIPE):
    """Starts a process group, and kills it at the end of the block or at the deadline."""
    options = {"stdout": subprocess.PIPE, "text": True, "start_new_session": True}
    with subprocess.Popen(command, env=ENV | (env or {}), stdin=stdin, **options) as process:

        def kill():
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)

        watchdog = threading.Timer(DEADLINE, kill)
        watchdog.start()
        try:
            yield process
        finally:
            watchdog.cancel()
            kill()


def use_a_node(test, coracle):
    """Starts a node with the command `coracle`, stores a key with it, and stops the node."""
    with started(coracle, "dev", "--fixture") as node:
        env = {"CORACLE_URL": json.loads(node.stdout.readline())["url"]}
        run(coracle, "kv", "put", "color", "dark blue", env=env)
        value = run(coracle, "kv", "get", "color", "-o", "raw", env=env).stdout
        test.assertEqual(value.strip(), "dark blue")
        node.terminate()
        test.assertEqual(node.wait(), 0)
