"""Loads certificates, and recognizes the TLS errors that a retry cannot fix."""

from __future__ import annotations

import contextlib
import os
import ssl
import stat
import tempfile
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING

from ..errors import TlsError
from ..runtime.background import log
from ..runtime.threads import Mutex
from . import pem
from .credential_files import describe_failure, unusable

if TYPE_CHECKING:
    from ..config import Config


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
        with contextlib.ExitStack() as files:
            if config.cacert:
                cacert, _ = self._prepare(files, "CA", config.cacert, pem.certificates)
                try:
                    context.load_verify_locations(cacert)
                except OSError as error:
                    reason = f"a certificate is damaged or truncated ({error})"
                    raise TlsError(unusable("CA", config.cacert, reason)) from None
            else:
                context.load_default_certs()
            if config.cert:
                cert, _ = self._prepare(files, "certificate", config.cert, pem.certificates)
                key_path = config.key or config.cert
                key, text = self._prepare(
                    files, "private key", key_path, lambda content: [pem.private_key(content)]
                )
                try:
                    # Without a password, OpenSSL would prompt on the terminal for an encrypted key.
                    context.load_cert_chain(cert, key, password="")
                except OSError as error:
                    reason = f"it does not work with the certificate {config.cert} ({error})"
                    reason = pem.ENCRYPTED if pem.ENCRYPTED_LABEL in text else reason
                    raise TlsError(unusable("private key", key_path, reason)) from None
        return context

    def _prepare(
        self, files: contextlib.ExitStack, what: str, path: str, parse: Callable[[bytes], list[str]]
    ) -> tuple[str, str]:
        """Returns the name of a file that OpenSSL can read, and its PEM text."""
        try:
            content = self._read(path)
            sections = parse(content)
            text = "".join(sections)
            lines = b"\n" + content.replace(b"\r\n", b"\n") + b"\n"
            if path not in self._pipes and all(f"\n{it}".encode() in lines for it in sections):
                return path, text
            return files.enter_context(_private_file(text.encode())), text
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
