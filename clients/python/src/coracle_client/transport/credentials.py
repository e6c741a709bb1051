"""Provides the bearer token, and replaces it by reading its file or logging in again."""

from __future__ import annotations

import copy
import math
import threading
from collections.abc import Sequence

from ..clock import now
from ..config import Config, is_token
from ..errors import CoracleError, InvalidError, UnreachableError, has_code
from ..generated import codes
from ..generated.models import LoggedIn
from ..runtime.background import Background, Task
from ..runtime.signal import Signal
from .endpoints import Route
from .request import Request
from .wire import Attempt, Wire

_LOGIN_TIMEOUT = 6.0
_REJECTED_PASSWORD_DELAY = 30.0
"""Repeating a wrong password would make the cluster throttle all logins of the user."""
_MAX_SECRET_BYTES = 16 * 1024


class Credentials:
    def __init__(self, config: Config, background: Background, background_wire: Wire) -> None:
        self._config, self._background, self._wire = config, background, background_wire
        self._token = (config.token, math.inf)
        self._mutex = threading.RLock()
        self._login: Task[str] | None = None
        self._rejection: tuple[str, float, CoracleError] | None = None

    @property
    def is_replaceable(self) -> bool:
        """Whether a rejected token can be followed by one that is accepted."""
        return bool(self._config.token_file or self._config.user)

    async def token(
        self, wire: Wire, route: Route, timeout: float, aborts: Sequence[Signal]
    ) -> str | None:
        """Returns the token to send, or `None` for an anonymous client."""
        token, refresh_at = self._token
        if not self.is_replaceable or (token and now() < refresh_at):
            return token
        if path := self._config.token_file:
            token = _read_token(path)
            self._token = (token, math.inf)
            return token
        # Concurrent calls share one login, which none of them can cancel or block.
        with self._mutex:
            if self._login is None or self._login.done.is_set:
                self._login = self._background.spawn(lambda: self._log_in(route))
            login = self._login
        await wire.wait((login.done, *aborts), timeout)
        if not login.done.is_set:
            raise UnreachableError(f"the login at {route.endpoint} timed out")
        if isinstance(login.error, CoracleError):
            error = copy.copy(login.error)
            error.effect = "none"  # The call that needed the login has not been sent.
            raise error
        return login.result()

    def replace(self, rejected: str | None) -> bool:
        """Discards a rejected token. Returns whether the next one will differ."""
        if self._token[0] != rejected:
            return True
        if path := self._config.token_file:
            try:
                self._token = (_read_token(path), math.inf)
            except InvalidError:
                return False  # The file may be in the middle of a rotation.
        elif self._config.user:
            self._token = (None, 0.0)
        return self._token[0] != rejected

    async def _log_in(self, route: Route) -> str:
        config = self._config
        password = _read_secret(config.password_file) if config.password_file else config.password
        if self._rejection and self._rejection[0] == password and now() < self._rejection[1]:
            raise self._rejection[2]
        request = Request("POST", "").with_json({"user": config.user, "password": password})
        assert request.body
        endpoint, sent = route.endpoint, now()
        headers = {"Host": endpoint.authority, "Content-Length": str(len(request.body))}
        response = await self._wire.exchange(
            Attempt(
                route,
                "POST",
                f"{endpoint.prefix}/v1/auth/login",
                request.headers | headers,
                request.body,
                _LOGIN_TIMEOUT,
                _LOGIN_TIMEOUT,
                (),
            )
        )
        if response.status >= 300:
            error = response.error(endpoint)
            if has_code(error, codes.UNAUTHENTICATED):
                self._rejection = (password or "", now() + _REJECTED_PASSWORD_DELAY, error)
            raise error
        login = response.decode(LoggedIn)
        if not is_token(login.token):
            raise response.unexpected()
        # Log in again early, so that a wait does not start with a token that is about to expire.
        self._token = (login.token, sent + 0.9 * login.valid_for.total_seconds())
        return login.token


def _read_secret(path: str) -> str:
    try:
        with open(path, "rb") as file:
            content = file.read(_MAX_SECRET_BYTES + 1)
    except OSError as error:
        raise InvalidError(f"cannot read the credentials file {path}: {error.strerror}") from None
    text = content.decode("utf-8-sig", errors="surrogateescape").strip("\r\n")
    is_binary = any(it in "\r\n\0" or "\udc80" <= it <= "\udcff" for it in text)
    if not text or is_binary or len(content) > _MAX_SECRET_BYTES:
        raise InvalidError(f"the credentials file {path} must have one line of UTF-8 under 16 KiB")
    return text


def _read_token(path: str) -> str:
    token = _read_secret(path).strip()
    if not is_token(token):
        raise InvalidError(f"the token file {path} must contain one word of printable ASCII")
    return token
