"""Provides the bearer token, and replaces it by reading its file or logging in again."""

import copy
import math
from collections.abc import Sequence

from ..clock import now
from ..config import Config
from ..errors import CoracleError, InvalidError, ProblemError, TlsError, UnreachableError, has_code
from ..generated import codes
from ..generated.models import LoggedIn
from ..runtime.background import Background, Task
from ..runtime.log import log
from ..runtime.signal import Signal
from ..runtime.threads import Mutex
from .credential_files import is_token, read_password, read_token
from .endpoints import Route
from .request import Request
from .routes import Routes
from .wire import Attempt, Wire

_LOGIN_TIMEOUT = 6.0
_REJECTED_PASSWORD_DELAY = 30.0
"""Repeating a wrong password would make the cluster throttle all logins of the user."""
_ROTATION_GRACE = 10.0
ROTATION_POLL = 1.0


class Credentials:
    def __init__(
        self, config: Config, routes: Routes, background: Background, background_wire: Wire
    ) -> None:
        self._config, self._background, self._wire = config, background, background_wire
        self._token = (config.token, math.inf)
        self._routes, self._password = routes, config.password
        self.were_accepted = False
        self._mutex = Mutex()
        self._login: Task[str] | None = None
        self._rejection: tuple[str, float, CoracleError] | None = None

    @property
    def is_replaceable(self) -> bool:
        """Whether rejected credentials can be followed by ones that are accepted."""
        config = self._config
        return not config.token and bool(config.token_file or config.user or config.cert)

    def inherit(self, parent: Credentials) -> None:
        """Continues with the secrets of a parent process, whose files may be pipes."""
        self._token, self._password = parent._token, parent._password
        self.were_accepted = parent.were_accepted

    async def token(
        self, wire: Wire, route: Route, timeout: float, aborts: Sequence[Signal]
    ) -> str | None:
        """Returns the token to send, or `None` for an anonymous client."""
        token, refresh_at = self._token
        if not (self._config.token_file or self._config.user) or (token and now() < refresh_at):
            return token
        if path := self._config.token_file:
            token = read_token(path)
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
                self._token = (read_token(path), math.inf)
            except InvalidError:
                return False  # The file may be in the middle of a rotation.
        elif self._config.user:
            self._token = (None, 0.0)
        return self._token[0] != rejected

    async def _log_in(self, route: Route) -> str:
        config, password = self._config, self._read_password()
        if self._rejection and self._rejection[0] == password and now() < self._rejection[1]:
            raise self._rejection[2].with_traceback(None)
        request = Request("POST", "").with_json({"user": config.user, "password": password})
        assert request.body
        endpoint, sent = route.endpoint, now()
        headers = {"Host": endpoint.authority, "Content-Length": str(len(request.body))}
        response = await self._routes.exchange(
            self._wire,
            Attempt(
                route,
                "POST",
                f"{endpoint.prefix}/v1/auth/login",
                request.headers | headers,
                request.body,
                _LOGIN_TIMEOUT,
                _LOGIN_TIMEOUT,
                (),
            ),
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

    def _read_password(self) -> str | None:
        if path := self._config.password_file:
            try:
                self._password = read_password(path)
            except InvalidError:
                # The file may be in the middle of a rotation, or a pipe that has been read.
                if self._password is None:
                    raise
        return self._password


class RotationGrace:
    """Lets a worker or stream wait for the replacement of credentials that have been revoked."""

    def __init__(self, credentials: Credentials, *, is_endless: bool = False) -> None:
        self._credentials = credentials
        self._length = math.inf if is_endless else _ROTATION_GRACE
        self._end: float | None = None

    def reset(self) -> None:
        self._end = None

    def covers(self, error: CoracleError) -> bool:
        """Returns whether `error` is a rejection to retry, after at most `ROTATION_POLL`."""
        credentials = self._credentials
        is_unauthenticated = isinstance(error, ProblemError) and error.status == 401
        may_pass = isinstance(error, TlsError) or (
            is_unauthenticated and credentials.is_replaceable
        )
        if not (may_pass and credentials.were_accepted):
            return False
        if self._end is None:
            self._end = now() + self._length
            log.warning("the credentials were rejected; waiting for new ones: %s", error)
        return now() < self._end
