"""Describes the queue or subscription that messages are received from."""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from ..clock import now
from ..errors import ProblemError
from ..generated import models
from ..runtime.engine import Engine
from ..runtime.signal import Signal
from ..transport.request import read
from ..transport.response import Response
from ..watch import Gap

Message = models.QueueMessage | models.TopicDelivery

MAX_MESSAGES = 100
"""The server's limit for the messages of a receive, and the receipts of one request."""
_DEFAULT_VISIBILITY = 30.0
_SETTINGS_MAX_AGE = 60.0


@dataclass(slots=True)
class Received:
    messages: Sequence[Message]
    gap: Gap | None
    session: str | None
    """The ID of the session that the deliveries are attached to."""
    acks: Sequence[models.Settled]


@dataclass
class Source:
    """A queue or subscription, with the settings that its consumers need."""

    path: str
    identity: Mapping[str, str]
    """The fields that name it in a transaction."""
    visibility: float = _DEFAULT_VISIBILITY
    has_retry: bool = False
    """Whether the server delays a failed message by itself."""
    _loaded_at: float = field(default=-math.inf, repr=False)

    def __str__(self) -> str:
        return " ".join(f"{kind} {name!r}" for kind, name in self.identity.items())

    @property
    def has_current_settings(self) -> bool:
        return now() < self._loaded_at + _SETTINGS_MAX_AGE

    def forget_settings(self) -> None:
        self._loaded_at = -math.inf

    async def load_settings(
        self, engine: Engine, aborts: Sequence[Signal], timeout: float | None = None
    ) -> None:
        """Reads the settings if they are old. Without permission to do so, defaults apply."""
        if self.has_current_settings:
            return
        try:
            response = await engine.keepalive.send(read(self.path), timeout=timeout, aborts=aborts)
        except ProblemError as error:
            if error.status not in (403, 404):
                raise
            if error.status == 404:  # It may be created at any moment.
                self.visibility, self.has_retry = _DEFAULT_VISIBILITY, False
                return
        else:
            if "queue" in self.identity:
                config = response.decode(models.Queue).config
                visibility, self.has_retry = config.visibility, config.retry is not None
            else:
                visibility = response.decode(models.Subscription).visibility
            self.visibility = visibility.total_seconds() if visibility else _DEFAULT_VISIBILITY
        self._loaded_at = now()

    def decode(self, response: Response) -> Received:
        if "queue" in self.identity:
            batch = response.decode(models.QueueReceived)
            return Received(batch.items, None, batch.session, batch.acks or ())
        received = response.decode(models.TopicReceived)
        gap = Gap(received.gap.from_, received.gap.to) if received.gap else None
        return Received(received.items, gap, received.session, received.acks or ())
