"""Loads certificates, and recognizes the TLS errors that a retry cannot fix."""

from __future__ import annotations

import os
import ssl
from typing import TYPE_CHECKING

from ..errors import TlsError

if TYPE_CHECKING:
    from ..config import Config


class TlsContexts:
    """Builds the TLS context on first use, and again when a certificate file has changed."""

    def __init__(self, config: Config) -> None:
        self._config = config
        self._cached: tuple[list[int], ssl.SSLContext] | None = None

    def get(self) -> ssl.SSLContext:
        config, cached = self._config, self._cached
        if config.ssl_context is not None:
            return config.ssl_context
        files = [path for path in (config.cacert, config.cert, config.key) if path]
        try:
            versions = [os.stat(path).st_mtime_ns for path in files]
            if cached is None or cached[0] != versions:
                cached = self._cached = (versions, self._load())
        except OSError as error:
            # A rotation may be halfway done, so the previous certificates stay in use.
            if cached is None:
                raise TlsError(f"cannot load the TLS files {', '.join(files)}: {error}") from None
        return cached[1]

    def _load(self) -> ssl.SSLContext:
        config = self._config
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        # `cacert` may be a node's own certificate instead of its CA.
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
        if config.cacert:
            context.load_verify_locations(config.cacert)
        else:
            context.load_default_certs()
        if config.cert:
            # Without a password, OpenSSL would prompt on the terminal for an encrypted key.
            context.load_cert_chain(config.cert, config.key, password="")
        return context


def tls_rejection(error: BaseException | None) -> str | None:
    """Describes `error` if it or one of its causes is a rejected handshake."""
    while error is not None:
        reason = str(getattr(error, "reason", "")) if isinstance(error, ssl.SSLError) else ""
        if reason == "CERTIFICATE_VERIFY_FAILED":
            detail = getattr(error, "verify_message", reason)
            return f"its certificate is not trusted ({detail}); set cacert to the cluster's CA"
        if reason in ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE", "UNKNOWN_PROTOCOL"):
            return "it does not use TLS; use http://"
        if "ALERT" in reason and any(word in reason for word in _HANDSHAKE_ALERTS):
            return (
                f"it rejected the handshake ({reason}); set cert and key to a pair that it accepts"
            )
        error = error.__cause__
    return None


_HANDSHAKE_ALERTS = ("CERTIFICATE", "UNKNOWN_CA", "HANDSHAKE", "ACCESS_DENIED", "DECRYPT_ERROR")
