"""Reads token and password files as the CLI does, and keeps secrets out of error messages."""

import os
import re

from ..errors import InvalidError

_MAX_SECRET_BYTES = 16 * 1024


class _SuspectPath(str):
    """A path that may be the secret itself, given by mistake."""

    def __repr__(self) -> str:
        return "<hidden>"


def is_pem_data(path: str) -> bool:
    return "-----BEGIN " in path or path.startswith("LS0tLS1")


def is_token(text: str) -> bool:
    return bool(text) and text.isascii() and text.isprintable() and " " not in text


def absolute_path(path: str, *, holds_secret: bool) -> str:
    """Resolves the path of a credential file, and remembers whether errors may show it."""
    if is_pem_data(path):
        return _SuspectPath(path)
    absolute = os.path.abspath(os.path.expanduser(path))
    if holds_secret and not re.match(r"[/.~\\]|[A-Za-z]:[/\\]", path):
        return _SuspectPath(absolute)
    return absolute


def unusable(what: str, path: str, reason: str) -> str:
    """Returns the error message for a credential file."""
    if is_pem_data(path):
        return f"cannot use the {what} file: expected a file name, but got PEM data"
    if isinstance(path, _SuspectPath) and not os.path.exists(path):
        return f"cannot use the {what} file: {reason}; give its path, not the {what} itself"
    return f"cannot use the {what} file {path}: {reason}"


def describe_failure(error: OSError | ValueError) -> str:
    """Returns why a file is unusable, without the path that an `OSError` quotes."""
    return error.strerror or "it cannot be read" if isinstance(error, OSError) else str(error)


def read_password(path: str) -> str:
    return _read_line("password", path)


def read_token(path: str) -> str:
    token = _read_line("token", path).strip()
    if not is_token(token):
        raise InvalidError(unusable("token", path, "it is not one word of ASCII"))
    return token


def _read_line(what: str, path: str) -> str:
    try:
        with open(path, "rb") as file:
            return _only_line(file.read(_MAX_SECRET_BYTES + 1))
    except (OSError, ValueError) as error:
        reason = describe_failure(error)
    # Raised here so that it does not refer to an error that shows the path.
    raise InvalidError(unusable(what, path, reason))


def _only_line(content: bytes) -> str:
    if len(content) > _MAX_SECRET_BYTES:
        raise ValueError("it is longer than 16 KiB")
    text = content.decode(errors="surrogateescape").lstrip("\ufeff").strip("\r\n")
    if re.search("[\0\udc80-\udcff]", text):
        raise ValueError("it is not UTF-8")
    lines = re.split("[\r\n]", text)
    if len(lines) > 1:
        lines = [line for line in lines if line.strip()]
    if len(lines) > 1:
        raise ValueError("it has several lines")
    if not any(lines):
        raise ValueError("it is empty")
    return lines[0]
