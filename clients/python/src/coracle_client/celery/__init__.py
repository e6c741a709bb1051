"""A broker transport and a result backend for Celery, which need the extra `[celery]`.

Set `broker_transport = "coracle_client.celery:Transport"`. kombu has no plugin mechanism for URL
schemes, so `coracle://` and `coracles://` work without that setting only after this import.
"""

try:
    from celery import signals
    from kombu.transport import TRANSPORT_ALIASES
except ModuleNotFoundError as error:
    message = "the Celery transport needs Celery; install this package with the extra [celery]"
    raise ModuleNotFoundError(message, name=error.name) from error

from .advice import check_worker
from .backend import Backend
from .settings import SCHEMES
from .transport import Transport

__all__ = ["Backend", "Transport"]

TRANSPORT_ALIASES.update(dict.fromkeys(SCHEMES, f"{__name__}:Transport"))
signals.worker_ready.connect(check_worker)
