"""Keeps a worker's oversized task, such as the callback of a large chord, in chunks.

The queue has only the reference to the chunks. They never expire, because the task may wait for any
time. An ack deletes them.
"""

from collections.abc import Callable

from ..errors import ProblemError
from ..value import Value
from .callers import is_worker
from .chunks import MAX_VALUE, Chunks, is_reference
from .deadlines import deadline_after

_FIELD = "coracle_chunks"


def send_task(send: Callable[[Value], None], value: Value, chunks: Chunks) -> None:
    try:
        if len(value.data) <= MAX_VALUE or not is_worker():
            send(value)
            return
    except ProblemError as error:
        if error.status != 413 or not is_worker():
            raise
    with chunks.stored(value.data, deadline_after(None)) as reference:
        send(Value.from_json({_FIELD: reference}))


def reference_in(value: Value) -> str | None:
    if not value.data.startswith(b'{"%s"' % _FIELD.encode()):
        return None
    try:
        reference = str(value.json()[_FIELD])
    except ValueError:
        return None
    return reference if is_reference(reference) else None
