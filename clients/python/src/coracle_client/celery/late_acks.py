"""Acknowledges a finished task together with its result, if only that makes space for the result.

A role's limit has no reserve. With `acks_late`, a backlog that fills it would never drain: each
result would wait for space, and each ack for its result. Celery's own ack then finds a stale
receipt, which is only logged.
"""

from typing import Any

from ..errors import ProblemError
from ..generated.models import TxnResult
from ..queue.inbox import Delivery
from ..txn import Txn
from .callers import has_task_returned
from .settings import Settings
from .space import is_full

_PROPERTY = "coracle_delivery"


def attach_receipt(properties: dict[str, Any], delivery: Delivery, settings: Settings) -> None:
    """Celery passes a message's properties to the pool process, and to no other task."""
    ack = {"op": "ack", **delivery.inbox.source.identity, "receipt": delivery.receipt}
    properties[_PROPERTY] = {"broker": settings.uri, "ack": ack}


def commit_success(txn: Txn, task_id: str, request: Any, settings: Settings) -> TxnResult:
    """Celery has sent the next steps of a chain by now, but a chord's part is yet to be stored."""
    try:
        return txn.commit()
    except ProblemError as error:
        delivery = (getattr(request, "properties", None) or {}).get(_PROPERTY, {})
        if not is_full(error) or delivery.get("broker") != settings.uri:
            raise
        if request.id != task_id or request.chord or not has_task_returned():
            raise
        txn._body["then"].append(delivery["ack"])
        try:
            return txn.commit()
        except ProblemError as second:
            raise (error if second.effect == "none" else second) from None
