"""Checks that a batch or broadcast has all the items of its generation."""

from ..errors import UPGRADE_ADVICE, ProtocolError


def check_whole(received: int, size: int | None, generation: int | None) -> None:
    """Raises `ProtocolError` if fewer than `size` items were received."""
    if received < (size or 0):
        raise ProtocolError(
            f"the response lacks items of the generation; {UPGRADE_ADVICE} "
            f"generation={generation} size={size} received={received}"
        )
