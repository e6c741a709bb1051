"""Converts certificates and keys from any layout that the CLI accepts to standard PEM.

The functions raise `ValueError` with the reason why a file is unusable.
"""

import base64
import re
from typing import NamedTuple

ENCRYPTED = "it is encrypted: remove the passphrase with `openssl pkey -in FILE -out plain.key`"
ENCRYPTED_LABEL = "ENCRYPTED PRIVATE KEY"

_BEGIN = "-----BEGIN "
_INTEGER, _BIT_STRING, _OCTET_STRING, _SEQUENCE = 0x02, 0x03, 0x04, 0x30
_KEY_LABELS = {
    _SEQUENCE: "PRIVATE KEY",
    _INTEGER: "RSA PRIVATE KEY",
    _OCTET_STRING: "EC PRIVATE KEY",
}
"""The format of a key, by the type of the field after its version."""
_CERTIFICATE_LABELS = ("CERTIFICATE", "X509 CERTIFICATE", "TRUSTED CERTIFICATE")
_REQUEST = "it is a certificate signing request: have a CA sign it first"
_OTHER_CONTENTS = {
    "PKCS7": "it is PKCS#7: extract the certificates with `openssl pkcs7 -in FILE -print_certs`",
    "CERTIFICATE REQUEST": _REQUEST,
    "NEW CERTIFICATE REQUEST": _REQUEST,
    ENCRYPTED_LABEL: ENCRYPTED,
}


class _Section(NamedTuple):
    label: str
    rest: str
    """The text after the label, up to the next section."""

    def decode(self) -> bytes:
        body, end, _ = self.rest.partition("-----END ")
        body = "".join(body.split()).rstrip("=")
        if not (end and re.fullmatch("[A-Za-z0-9+/]+", body)) or len(body) % 4 == 1:
            raise self.damaged()
        return base64.b64decode(body + "=" * (-len(body) % 4))

    def damaged(self) -> ValueError:
        return ValueError(f"its {self.label} is damaged or truncated")


def certificates(content: bytes) -> list[str]:
    """Returns at least one certificate."""
    text, found = _ascii(content), []
    for section in _sections(text):
        if section.label in _CERTIFICATE_LABELS:
            if not _is_certificate(der := section.decode()):
                raise section.damaged()
            found.append(_encode(section.label, der))
    if not found and _is_certificate(content):
        found.append(_encode("CERTIFICATE", content))
    if not found:
        raise ValueError(_describe_contents(text))
    return found


def private_key(content: bytes) -> str:
    """Returns the first key. An encrypted one works only if its passphrase is empty."""
    text = _ascii(content)
    for section in _sections(text):
        if section.label in _KEY_LABELS.values():
            if ",ENCRYPTED" in section.rest:
                raise ValueError(ENCRYPTED)
            # Some programs write one format under the label of another.
            if not (label := _key_label(der := section.decode())):
                raise section.damaged()
            return _encode(label, der)
    for section in _sections(text):
        if section.label == ENCRYPTED_LABEL and not _key_label(der := section.decode()):
            return _encode(section.label, der)
    if label := _key_label(content):
        return _encode(label, content)
    raise ValueError(_describe_contents(text))


def _ascii(content: bytes) -> str:
    """Keeps only ASCII, which handles UTF-16 and byte-order marks, and drops commented sections."""
    kept = []
    for line in re.sub(rb"[^\x01-\x7f]", b"", content).splitlines(keepends=True):
        before, begin, _ = line.decode().partition(_BEGIN)
        before = before.strip(" \t\"'")
        if not (begin and before) or before.startswith("-----END "):
            kept.append(line.decode())
    return "".join(kept).replace("\\n", "\n").replace("\\r", "\n")


def _sections(text: str) -> list[_Section]:
    parts = (part.partition("-----") for part in text.split(_BEGIN)[1:])
    return [_Section(label, rest) for label, dashes, rest in parts if dashes]


def _encode(label: str, der: bytes) -> str:
    lines = re.findall(".{1,64}", base64.b64encode(der).decode())
    return "\n".join([f"{_BEGIN}{label}-----", *lines, f"-----END {label}-----", ""])


def _elements(der: bytes) -> list[tuple[int, bytes]]:
    """Returns the tag and content of each DER element, up to the first incomplete one."""
    found, at = [], 0
    while at + 2 <= len(der):
        tag, length, at = der[at], der[at + 1], at + 2
        if length > 0x7F:
            size = length & 0x7F
            length, at = int.from_bytes(der[at : at + size]), at + size
        if at + length > len(der):
            break
        found.append((tag, der[at : at + length]))
        at += length
    return found


def _fields(der: bytes) -> list[tuple[int, bytes]]:
    outer = _elements(der) if der[:1] == bytes([_SEQUENCE]) else []
    return _elements(outer[0][1]) if outer else []


def _is_certificate(der: bytes) -> bool:
    return [tag for tag, _ in _fields(der)] == [_SEQUENCE, _SEQUENCE, _BIT_STRING]


def _key_label(der: bytes) -> str | None:
    fields = _fields(der)
    has_version = len(fields) > 1 and fields[0] in ((_INTEGER, b"\0"), (_INTEGER, b"\1"))
    return _KEY_LABELS.get(fields[1][0]) if has_version else None


def _describe_contents(text: str) -> str:
    if sections := _sections(text):
        label = sections[-1].label
        # The label of a damaged section may run into its content.
        shown = label if re.fullmatch("[A-Z0-9 ]{1,40}", label) else "an unknown section"
        return _OTHER_CONTENTS.get(label, f"the file does not contain one; it holds {shown}")
    if not text.strip():
        return "the file is empty"
    if text.startswith("LS0tLS1"):
        return "it is base64-encoded PEM: decode it with `base64 -d`"
    return (
        "it is neither PEM nor DER; "
        "convert a .p12 or .pfx file with `openssl pkcs12 -in FILE -nodes`"
    )
