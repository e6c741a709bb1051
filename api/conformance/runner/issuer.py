"""Signs the JWTs that a `jwt` cluster accepts, with RS256 and no packages."""

import base64
import hashlib
import json
import time
from pathlib import Path

# Two Mersenne primes make an RSA key that is valid, and obviously no secret.
_P, _Q, _E = 2**1279 - 1, 2**2203 - 1, 65537
_N = _P * _Q
_SIZE = (_N.bit_length() + 7) // 8
# The DER prefix of a SHA-256 digest in PKCS #1.
_SHA256 = bytes.fromhex("3031300d060960864801650304020105000420")


def trust(directory: Path) -> list[str]:
    """Writes the public key, and returns the flags with which a node accepts the tokens."""
    key = {"kty": "RSA", "n": _encode(_N.to_bytes(_SIZE)), "e": _encode(_E.to_bytes(3))}
    (directory / "jwks.json").write_text(json.dumps({"keys": [key]}))
    return ["--jwt-issuer", "runner", "--jwt-audience", "coracle", "--jwt-keys", "jwks.json"]


def sign(subject: str, seconds: int) -> str:
    claims = {"iss": "runner", "aud": "coracle", "sub": subject, "exp": int(time.time()) + seconds}
    text = ".".join(_encode(json.dumps(part).encode()) for part in ({"alg": "RS256"}, claims))
    digest = b"\0" + _SHA256 + hashlib.sha256(text.encode()).digest()
    padded = int.from_bytes(b"\0\1" + digest.rjust(_SIZE - 2, b"\xff"))
    signature = pow(padded, pow(_E, -1, (_P - 1) * (_Q - 1)), _N)
    return f"{text}.{_encode(signature.to_bytes(_SIZE))}"


def _encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")
