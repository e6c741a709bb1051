"""The parameters that give a key a deadline."""

from datetime import datetime

from .duration import Duration, milliseconds
from .errors import InvalidError
from .transport.request import timestamp


def expiry_fields(expires_in: Duration | None, expires_at: datetime | None) -> dict[str, object]:
    if expires_at is None:
        return {"expires_in": milliseconds(expires_in, "expires_in")}
    if expires_in is not None:
        raise InvalidError("pass either expires_in or expires_at")
    if not isinstance(expires_at, datetime):
        raise InvalidError(f"expires_at must be a datetime, not {type(expires_at).__name__}")
    return {"expires_at": timestamp(expires_at)}
