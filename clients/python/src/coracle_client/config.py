"""The client's settings, from arguments and from the `CORACLE_*` environment variables."""

import os
import ssl
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, TypedDict

from .duration import Duration, seconds
from .errors import InvalidError
from .transport.credential_files import absolute_path, is_token
from .transport.endpoints import Endpoint

Path = str | os.PathLike[str]

_IDENTITY = ("token", "token_file", "user", "password", "password_file")
_FILES = ("token_file", "password_file", "cacert", "cert", "key")


class Options(TypedDict, total=False):
    """The keyword arguments of a client.

    Each of `token`, `token_file`, `user`, `password_file`, `cacert`, `cert`, `key` and `timeout`
    defaults to its environment variable, such as `CORACLE_TOKEN_FILE`. Credentials in the
    arguments replace all credentials in the environment, except that `user` and the password can
    come from different places. Of several credentials, the first of `token`, `user` and
    `token_file` is used.
    """

    token: str | None
    token_file: Path | None
    """A file with the access token. It is read again when the token is rejected."""
    user: str | None
    password: str | None
    password_file: Path | None
    cacert: Path | None
    """The CA that signed the nodes' certificates. The default is the system's trust store."""
    cert: Path | None
    """The client certificate for mTLS."""
    key: Path | None
    ssl_context: ssl.SSLContext | None
    """Used instead of `cacert`, `cert` and `key`."""
    timeout: Duration | None
    """The limit for a call with all its retries, not counting its `wait`. The default is 30 s."""
    traceparent: Callable[[], str | None] | None
    """Returns the caller's W3C `traceparent`. It runs in the context of each call."""
    combine_sends: bool | None
    """Whether concurrent sends and publishes share requests under load. The default is true."""


@dataclass(frozen=True)
class Config:
    """Validated settings. See `Options` for their meaning."""

    endpoints: tuple[Endpoint, ...]
    timeout: float = 30.0
    token: str | None = field(default=None, repr=False)
    token_file: str | None = None
    user: str | None = None
    password: str | None = field(default=None, repr=False)
    password_file: str | None = None
    cacert: str | None = None
    cert: str | None = None
    key: str | None = None
    ssl_context: ssl.SSLContext | None = None
    traceparent: Callable[[], str | None] | None = None
    combine_sends: bool = True

    def __post_init__(self) -> None:
        for name in ("token", "user", "password"):
            if not isinstance(getattr(self, name), str | None):
                raise InvalidError(f"{name} must be a str")
        if self.token is not None and not is_token(self.token):
            raise InvalidError("the token must be one word of printable ASCII")
        if sum(it is not None for it in (self.token, self.token_file, self.user)) > 1:
            raise InvalidError("set only one of token, token_file and user")
        passwords = sum(it is not None for it in (self.password, self.password_file))
        if passwords != (self.user is not None):
            raise InvalidError("set user together with exactly one of password and password_file")
        if self.key and not self.cert:
            raise InvalidError("key is set without cert; set both")
        if not isinstance(self.ssl_context, ssl.SSLContext | None):
            raise InvalidError("ssl_context must be an ssl.SSLContext")
        if self.traceparent is not None and not callable(self.traceparent):
            raise InvalidError("traceparent must be a function that returns the header's value")
        if not isinstance(self.combine_sends, bool):
            raise InvalidError("combine_sends must be a bool")
        if self.timeout <= 0:
            raise InvalidError("timeout must be greater than zero")


def load_config(url: str | Sequence[str] | None, options: Options) -> Config:
    """Combines the arguments with the environment. It opens no file and no connection."""
    if unknown := options.keys() - Options.__annotations__.keys():
        raise InvalidError(f"unknown option {min(unknown)!r}; see coracle_client.Options")
    values: dict[str, Any] = {name: it for name, it in options.items() if it is not None}
    inherited = ["cacert", "cert", "key", "timeout"]
    if not values.keys() & _IDENTITY:
        inherited += ["token", "token_file", "user", "password_file"]
    elif not values.keys() & {"token", "token_file"}:
        inherited += ["user"] if "password" in values else ["user", "password_file"]
    for name in inherited:
        if text := _environment(name):
            values.setdefault(name, text)
    _apply_precedence(values)
    if isinstance(values.get("token"), str):
        values["token"] = values["token"].strip()
    for name in values.keys() & _FILES:
        if not isinstance(values[name], str | os.PathLike):
            raise InvalidError(f"{name} must be a path, not {type(values[name]).__name__}")
        values[name] = absolute_path(os.fsdecode(values[name]), holds_secret=name in _IDENTITY)
    if "timeout" in values:
        values["timeout"] = seconds(values["timeout"], "timeout")
    if url is None:
        url = _environment("url") or "http://127.0.0.1:7070"
    urls = [it for it in url.split(",") if it.strip()] if isinstance(url, str) else url
    if not (isinstance(urls, Sequence) and urls and all(isinstance(it, str) for it in urls)):
        raise InvalidError("url must be one or more URLs such as http://127.0.0.1:7070")
    if any("@" in it for it in urls):
        # No URL is quoted, because a comma may have split the password.
        raise InvalidError("a URL must not contain a user or password; set user and password")
    return Config(tuple(Endpoint.parse(it.strip()) for it in urls), **values)


def _apply_precedence(values: dict[str, Any]) -> None:
    """Keeps only the credentials that the CLI would use."""
    for group in (("token",), ("user", "password", "password_file"), ("token_file",)):
        if group[0] in values:
            for name in set(_IDENTITY).difference(group):
                values.pop(name, None)
            return


def _environment(name: str) -> str:
    variable = f"CORACLE_{name.upper()}"
    text = os.environ.get(variable, "")
    if text.isspace():
        # Ignoring it would connect anonymously, or to another cluster.
        raise InvalidError(f"{variable} contains only whitespace; set it to a value, or unset it")
    return text.strip()
