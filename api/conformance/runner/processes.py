"""Starts and stops the child processes of a scenario."""

import asyncio
import contextlib
import os
import shutil
import signal
from typing import Any

# With setpriv, the kernel kills the children if the runner itself is killed.
DIE_WITH_PARENT = ["setpriv", "--pdeathsig", "KILL"] if shutil.which("setpriv") else []


def environment(settings: dict[str, str]) -> dict[str, str]:
    """Returns this process's environment, with `settings` in place of its `CORACLE_*` variables.

    `CORACLE_DRIVER_BIN` is kept, because the script that starts a driver reads it.
    """
    inherited = {
        name: value
        for name, value in os.environ.items()
        if not name.startswith("CORACLE_") or name == "CORACLE_DRIVER_BIN"
    }
    return inherited | settings


async def spawn(
    command: list[str], settings: dict[str, str], **streams: Any
) -> asyncio.subprocess.Process:
    """Starts a command in a new process group, with the variables that `environment` returns."""
    return await asyncio.create_subprocess_exec(
        *DIE_WITH_PARENT, *command, env=environment(settings), start_new_session=True, **streams
    )


async def kill(process: asyncio.subprocess.Process) -> None:
    """Kills a process that `spawn` started, and its children."""
    if process.returncode is None:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
    await process.wait()
