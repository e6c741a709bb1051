"""Generates the idempotency keys that make retries of a write safe."""

import os
import time
from datetime import datetime

from ..errors import ProblemError


class IdempotencyKeys:
    """Generates version 7 UUIDs, whose timestamp lets the cluster recognize a forgotten key."""

    def __init__(self) -> None:
        self._correction_ms = 0

    def generate(self) -> str:
        stamp = f"{time.time_ns() // 1_000_000 + self._correction_ms:012x}"
        bits = os.urandom(10).hex()
        variant = "89ab"[int(bits[3], 16) & 3]
        return f"{stamp[:8]}-{stamp[8:]}-7{bits[:3]}-{variant}{bits[4:7]}-{bits[7:19]}"

    def correct_clock(self, rejection: ProblemError) -> bool:
        """Dates all later keys after the rejection's `forgotten_until`, if it has one."""
        try:
            until = datetime.fromisoformat(rejection.members["forgotten_until"]).timestamp()
        except KeyError, TypeError, ValueError:
            return False
        # The margin keeps a key valid for its retries while the cluster forgets older ones.
        needed = int((until - time.time() + 60) * 1000)
        self._correction_ms = max(self._correction_ms, needed)
        return True
