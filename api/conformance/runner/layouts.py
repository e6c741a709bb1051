"""Saves PEM text in the layouts that a client must accept, and in some that it must reject."""

import base64
import re
import textwrap
from collections.abc import Callable

from .scenario import ScenarioError


def _der(pem: str) -> bytes:
    return base64.b64decode(re.sub(r"-----[^-]+-----", "", pem))


def _distrusted(pem: str) -> bytes:
    """Has the effect of `openssl x509 -addreject serverAuth`."""
    rejects_servers = bytes.fromhex("300ca00a06082b06010505070301")
    body = textwrap.fill(base64.b64encode(_der(pem) + rejects_servers).decode(), 64)
    label = "TRUSTED CERTIFICATE"
    return f"-----BEGIN {label}-----\n{body}\n-----END {label}-----\n".encode()


_LAYOUTS: dict[str, Callable[[str], bytes]] = {
    "plain": str.encode,
    "crlf": lambda pem: pem.replace("\n", "\r\n").encode(),
    "latin-1-comment": lambda pem: f"# Zürich\n{pem}".encode("latin-1"),
    "der": _der,
    # No client can use the following layouts.
    "commented-out": lambda pem: textwrap.indent(pem, "# ").encode(),
    "distrusted": _distrusted,
    "base64": lambda pem: base64.b64encode(pem.encode()),
    "indented-tail": lambda pem: (pem + textwrap.indent(pem, "  ")).encode(),
    "utf-16-tail": lambda pem: pem.encode() + pem.encode("utf-16"),
    "truncated": lambda pem: pem[: len(pem) // 2].encode(),
}


def convert(pem: str, layout: str) -> bytes:
    if layout not in _LAYOUTS:
        raise ScenarioError(f"unknown layout {layout!r}")
    return _LAYOUTS[layout](pem)
