"""Decodes responses, and turns error responses into exceptions."""

from __future__ import annotations

import json
import time
from collections.abc import Mapping
from dataclasses import dataclass
from email.utils import parsedate_to_datetime
from typing import TYPE_CHECKING, Any

from ..duration import seconds
from ..errors import (
    CoracleError,
    Effect,
    InvalidError,
    ProblemError,
    ProtocolError,
    UnreachableError,
)
from ..model import Model

if TYPE_CHECKING:
    from .endpoints import Endpoint
    from .wire import Body


_PROXY_CODES = {401: "unauthenticated", 403: "permission_denied", 429: "rate_limited"}
_TOO_LARGE = (413, 414, 431)
"""A proxy returns these instead of forwarding a request."""


@dataclass(slots=True, repr=False)
class Response:
    status: int
    headers: Mapping[str, str]
    """Look names up in lower case."""
    body: bytes = b""
    stream: Body | None = None
    """The unread body, if a stream was requested and the status is 200."""
    sent: float = 0.0
    """When the successful attempt started, by `clock.now`."""
    effect: Effect = "none"
    """The effect to report if the body cannot be decoded."""

    @property
    def revision(self) -> int | None:
        text = self.headers.get("coracle-revision", "")
        return int(text) if text.isdecimal() else None

    @property
    def waited(self) -> float:
        """How long the server waited before it applied the request."""
        try:
            return seconds(self.headers.get("coracle-waited", 0), "Coracle-Waited")
        except InvalidError:
            return 0.0

    def json(self) -> Any:
        try:
            return json.loads(self.body.decode(errors="surrogatepass"))
        except ValueError, RecursionError:
            pass
        raise self.unexpected()

    def decode[M: Model](self, model: type[M]) -> M:
        try:
            return model.decode(self.json())
        except ProtocolError as error:
            error.effect = self.effect
            raise

    def unexpected(self) -> ProtocolError:
        # The body is not quoted, because a proxy may echo the request's credentials in it.
        return ProtocolError(
            f"the response is not from Coracle (status {self.status}, content type "
            f"{self.headers.get('content-type')!r}); check the URL and any proxy",
            self.effect,
        )

    def error(self, endpoint: Endpoint) -> CoracleError:
        """Converts a response that is not a success."""
        error = self._classify(endpoint)
        text = self.headers.get("retry-after", "").strip()
        try:
            is_number = text.isdecimal()
            delay = (
                int(text) if is_number else parsedate_to_datetime(text).timestamp() - time.time()
            )
            error.retry_after = max(float(delay), 0.0)
        except ValueError, OverflowError:
            pass
        return error

    def _classify(self, endpoint: Endpoint) -> CoracleError:
        status = self.status
        if status < 400:
            return ProtocolError(
                f"{endpoint} returned a redirect (status {status}), which the client never "
                "follows; use the final URL",
                self.effect,
            )
        try:
            document = self.json()
        except ProtocolError:
            document = None
        if isinstance(document, dict) and all(
            isinstance(document.get(name), str) for name in ("code", "retry")
        ):
            return ProblemError({**document, "status": status})
        detail = f"a proxy at {endpoint} returned status {status}"
        if 502 <= status <= 504:
            return UnreachableError(detail, self.effect)
        if code := _PROXY_CODES.get(status):
            retry = "same_request" if status == 429 else "never"
            return ProblemError(
                {"code": code, "status": status, "retry": retry, "effect": "none", "detail": detail}
            )
        error = self.unexpected()
        if status in _TOO_LARGE:
            error.effect = "none"
        return error
