"""Completes a batch or broadcast, of which a server before 0.1.6 sends only the first items."""

from collections.abc import Awaitable, Callable

from ..errors import ProtocolError
from ..generated.models import QueueMessage, QueueMessagePage
from ..transport.request import Request, read
from ..transport.response import Response


async def read_items(
    send: Callable[[Request], Awaitable[Response]], path: str, generation: int | None, size: int
) -> list[QueueMessage]:
    """Lists the items of a generation. Raises `ProtocolError` if there are fewer than `size`."""
    items: list[QueueMessage] = []
    query: dict[str, object] = {"generation": generation, "limit": 1000}
    while True:
        page = (await send(read(f"{path}/messages", query))).decode(QueueMessagePage)
        items += [it for it in page.items if it.role is None]
        if page.next_cursor is None:
            break
        query["cursor"] = page.next_cursor

    if len(items) < size:
        raise ProtocolError(
            "items of the generation have expired or were deleted since its release "
            f"generation={generation} size={size} left={len(items)}"
        )
    return items
