"""Loads certificates, and recognizes the TLS errors that a retry cannot fix."""

from __future__ import annotations

import base64
import contextlib
import os
import re
import ssl
import stat
import tempfile
from collections.abc import Iterator
from typing import TYPE_CHECKING

from ..errors import TlsError
from ..runtime.log import log
from ..runtime.threads import Mutex
from .credential_files import describe_failure, unusable

if TYPE_CHECKING:
    from ..config import Config

_FORMAT_HINT = (
    "use PEM in ASCII or DER, and a key without a passphrase; convert a file with "
    "`openssl x509`, `openssl pkey` or `openssl pkcs12 -nodes`"
)
_SKIPPED = re.compile(rb"(?m)^[ \t]+-----BEGIN |\0")
"""OpenSSL skips an indented section, and one in UTF-16 or DER, without an error."""
_KEY_LABELS = ("PRIVATE KEY", "EC PRIVATE KEY", "RSA PRIVATE KEY")
"""A DER key does not name its format, which is PKCS#8, SEC1 or PKCS#1."""


class TlsContexts:
    """Builds the TLS context on first use, and again when a certificate file has changed."""

    def __init__(self, config: Config) -> None:
        self._config = config
        self._mutex = Mutex()
        self._context: ssl.SSLContext | None = None
        self._versions: list[object] = []
        self._unusable_versions: list[object] = []
        self._pipes: dict[str, bytes] = {}
        """The contents of the files that can be read only once."""
        self.generation = 0
        """Counts the replacements of the context. A connection of an older one is not reused."""

    def inherit(self, parent: TlsContexts) -> None:
        self._pipes = parent._pipes.copy()

    def get(self) -> ssl.SSLContext:
        config = self._config
        if config.ssl_context is not None:
            return config.ssl_context
        versions = [_version(path) for path in (config.cacert, config.cert, config.key) if path]
        try:
            with self._mutex:
                if self._context is None or self._versions != versions:
                    self._versions, context = versions, self._load()
                    self.generation += self._context is not None
                    self._context = context
        except TlsError as error:
            if self._context is None:
                raise
            # A rotation may be halfway done.
            if self._unusable_versions != versions:
                self._unusable_versions = versions
                log.warning("the previous TLS files stay in use: %s", error)
        return self._context

    def is_newer_than(self, generation: int) -> bool:
        """Reloads the files if they are in use and have changed."""
        if self._context:
            self.get()
        return self.generation != generation

    def _load(self) -> ssl.SSLContext:
        config = self._config
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        # `cacert` may be a node's own certificate instead of its CA.
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
        if config.cacert:
            with self._pem_file("CA", config.cacert, "CERTIFICATE") as cacert:
                try:
                    context.load_verify_locations(cacert)
                except OSError as error:
                    reason = f"{error}; {_FORMAT_HINT}"
                    raise TlsError(unusable("CA", config.cacert, reason)) from None
        else:
            context.load_default_certs()
        if config.cert:
            self._load_identity(context, config.cert, config.key or config.cert)
        return context

    def _load_identity(self, context: ssl.SSLContext, cert_path: str, key_path: str) -> None:
        failures = []
        with self._pem_file("certificate", cert_path, "CERTIFICATE") as cert:
            for label in _KEY_LABELS:
                with self._pem_file("private key", key_path, label) as key:
                    try:
                        # Without a password, OpenSSL would prompt for that of an encrypted key.
                        context.load_cert_chain(cert, key, password="")
                        return
                    except OSError as error:
                        failures.append(str(error))

        raise TlsError(
            f"cannot use the certificate file {cert_path} with the private key file {key_path}: "
            f"{failures[0]}; {_FORMAT_HINT}"
        )

    def _pem_file(self, what: str, path: str, label: str) -> contextlib.AbstractContextManager[str]:
        """Provides the name of a file for `ssl`, which reads only PEM. DER gets the `label`."""
        try:
            content = self._read(path)
            if b"-----BEGIN " in content:
                if _SKIPPED.search(content):
                    raise ValueError(f"a section is indented or binary; {_FORMAT_HINT}")
                is_pipe = path in self._pipes
                return _private_file(content) if is_pipe else contextlib.nullcontext(path)
            body = base64.encodebytes(content).decode()
            return _private_file(f"-----BEGIN {label}-----\n{body}-----END {label}-----\n".encode())
        except (OSError, ValueError) as error:
            reason = describe_failure(error)
        # Raised here so that it does not refer to an error that shows the path, which may be a key.
        raise TlsError(unusable(what, path, reason))

    def _read(self, path: str) -> bytes:
        if path in self._pipes:
            return self._pipes[path]
        with open(path, "rb") as file:
            content = file.read()
            if not stat.S_ISREG(os.fstat(file.fileno()).st_mode):
                self._pipes[path] = content
        return content


def _version(path: str) -> object:
    with contextlib.suppress(OSError, ValueError):
        if stat.S_ISREG((status := os.stat(path)).st_mode):
            return status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns
    return None


@contextlib.contextmanager
def _private_file(content: bytes) -> Iterator[str]:
    """Provides a file, because `ssl` cannot load a key from memory. On Linux it is not on disk."""
    if hasattr(os, "memfd_create") and os.path.isdir("/proc/self/fd"):
        with open(os.memfd_create("coracle-tls"), "wb") as file:
            file.write(content)
            file.flush()
            yield f"/proc/self/fd/{file.fileno()}"
    else:
        with tempfile.TemporaryDirectory() as folder:
            with open(path := os.path.join(folder, "tls.pem"), "wb") as file:
                file.write(content)
            yield path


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
