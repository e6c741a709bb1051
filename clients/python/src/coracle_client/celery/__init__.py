"""A broker transport for Celery, which needs the extra `[celery]`.

Set `broker_transport = "coracle_client.celery:Transport"`. kombu has no plugin mechanism for URL
schemes, so `coracle://` and `coracles://` work without that setting only after this import.
"""

try:
    from kombu.transport import TRANSPORT_ALIASES
except ModuleNotFoundError as error:
    message = "the Celery transport needs kombu; install this package with the extra [celery]"
    raise ModuleNotFoundError(message, name=error.name) from error

from .settings import SCHEMES
from .transport import Transport

__all__ = ["Transport"]

TRANSPORT_ALIASES.update(dict.fromkeys(SCHEMES, f"{__name__}:Transport"))
