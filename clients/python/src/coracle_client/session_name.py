"""Builds the default names of sessions."""

import os
import re
import socket
import sys
from pathlib import PurePath

_INVALID = re.compile(r"[\x00-\x1f\x7f-\x9f\ud800-\udfff]")


def default_session_name() -> str:
    """Returns `PROGRAM@HOST/PID`. Others can read it, so it has no arguments and no lock names."""
    return _INVALID.sub("?", f"{_program():.32}@{socket.gethostname():.64}/{os.getpid()}")


def _program() -> str:
    script = PurePath(sys.argv[0] if sys.argv else "")
    name = script.parent.name if script.name == "__main__.py" else script.name
    return name if name and not name.startswith("-") else "python"
