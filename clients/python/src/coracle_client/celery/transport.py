"""The kombu transport: one client, and the channels that share it."""

import math
import os
import sys
import weakref
from typing import Any, Self

from amqp.exceptions import RecoverableConnectionError
from kombu.transport import virtual

from ..clock import now
from ..runtime.signal import wait_blocking
from .broker import Broker
from .channel import Channel
from .entities import EXCHANGE_TYPES, Declaration
from .outages import reports_outages
from .settings import load_settings
from .wakeup import Wakeup

_CHECK_TIMEOUT = 1.0
"""How many seconds a shorter `drain_events` waits for a `no_ack` consumer to check its queue."""


class Transport(virtual.Transport):  # type: ignore[misc]
    """Keeps Celery's tasks in Coracle queues, and sends its broadcasts through topics."""

    Channel = Channel
    driver_type = "coracle"
    driver_name = "coracle-client"
    can_parse_url = True
    implements = virtual.Transport.implements.extend(
        asynchronous=True, exchange_type=EXCHANGE_TYPES
    )
    recoverable_connection_errors = (RecoverableConnectionError,)
    broker: Broker

    def __init__(self, client: Any, **options: Any) -> None:
        super().__init__(client, **options)
        self.settings = load_settings(client)
        self.declared: dict[str, Declaration] = {}
        self._wakeups: dict[int, Wakeup] = {}
        self._turn = 0
        # Workers then exchange their event clocks, and the revocations that they have seen.
        if mingle := sys.modules.get("celery.worker.consumer.mingle"):
            mingle.Mingle.compatible_transports.add(self.driver_type)

    @property
    def wakeup(self) -> Wakeup:
        """A forked child has its own, because it shares the parent's `epoll` registrations."""
        pid = os.getpid()
        return self._wakeups.get(pid) or self._wakeups.setdefault(pid, Wakeup())

    @property
    def default_connection_params(self) -> dict[str, object]:
        return {}

    def as_uri(self, uri: str | None, include_password: bool = False, mask: str = "**") -> str:
        return self.settings.uri

    @reports_outages
    def establish_connection(self) -> Self:
        self.broker = Broker(self.settings)
        try:
            self.broker.check()
        except BaseException:
            self.broker.client.close()
            raise
        # `rpc://` never closes the connection of a thread that has ended.
        self._finalizer = weakref.finalize(self, self.broker.client._core.abandon)
        self._finalizer.atexit = False
        return self

    def close_connection(self, connection: object) -> None:
        try:
            super().close_connection(connection)
        finally:
            self.wakeup.detach()
            self.broker.client.close()
            self._finalizer.detach()

    def register_with_event_loop(self, connection: object, loop: Any) -> None:
        self.wakeup.attach(loop, self._on_wakeup, self._check_connection)

    def unregister_from_event_loop(self, connection: object, loop: Any) -> None:
        self.wakeup.detach()

    def drain_events(self, connection: object, timeout: float | None = None) -> None:
        """Passes one message to its consumer, or raises `socket.timeout`."""
        start, timeout = now(), math.inf if timeout is None else timeout
        self._set_drained(True)
        try:
            while True:
                changed = self.wakeup.signal
                # A `no_ack` consumer receives nothing between calls, so polling would starve it.
                is_checking = any(it.prefetch.is_checking for it in list(self.channels))
                if self._deliver_one():
                    return
                end = start + max(timeout, _CHECK_TIMEOUT if is_checking else 0)
                if now() >= end:
                    raise TimeoutError
                wait_blocking((changed,), end - now())
        finally:
            self._set_drained(False)

    def _on_wakeup(self) -> None:
        # One message at a time, so that the loop also serves its timers and its pool.
        if self._deliver_one():
            self.wakeup.notify()

    def _check_connection(self) -> None:
        # A worker's heartbeat blocks its loop throughout an outage, and overdue timers run first
        # after it. This one must precede those of the countdown tasks that went to other workers.
        for channel in self.channels:
            if isinstance(channel.failure, RecoverableConnectionError):
                raise channel.failure

    def _set_drained(self, is_drained: bool) -> None:
        for channel in list(self.channels):
            channel.prefetch.set_drained(is_drained)

    def _deliver_one(self) -> bool:
        channels = list(self.channels)
        for _ in channels:
            self._turn = (self._turn + 1) % len(channels)
            if channels[self._turn].deliver():
                return True
        return False
