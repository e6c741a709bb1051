"""Saves PEM text in the layouts that editors, shells and deployment tools produce."""

import base64
import re
import textwrap
from collections.abc import Callable

from .scenario import ScenarioError


def _der(pem: str) -> bytes:
    return base64.b64decode(re.sub(r"-----[^-]+-----", "", pem))


_LAYOUTS: dict[str, Callable[[str], bytes]] = {
    "plain": str.encode,
    "joined": lambda pem: pem.replace("-----\n-----", "-" * 10).encode(),
    "indented": lambda pem: textwrap.indent(pem, "    ").encode(),
    "one-line": lambda pem: pem.replace("\n", " ").encode(),
    "escaped": lambda pem: pem.replace("\n", "\\n").encode(),
    "windows": lambda pem: pem.replace("\n", "\r\n").encode("utf-8-sig"),
    "utf-16": lambda pem: pem.replace("\n", "\r\n").encode("utf-16"),
    "latin-1-comment": lambda pem: f"# Zürich\n{pem}".encode("latin-1"),
    "der": _der,
    # No client can use the following layouts.
    "commented-out": lambda pem: textwrap.indent(pem, "# ").encode(),
    "base64": lambda pem: base64.b64encode(pem.encode()),
    "encrypted": lambda pem: pem.replace("PRIVATE KEY", "ENCRYPTED PRIVATE KEY").encode(),
    "truncated": lambda pem: pem[: len(pem) // 2].encode(),
}


def convert(pem: str, layout: str) -> bytes:
    if layout not in _LAYOUTS:
        raise ScenarioError(f"unknown layout {layout!r}")
    return _LAYOUTS[layout](pem)
