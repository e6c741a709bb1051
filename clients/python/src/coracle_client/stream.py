"""Reads a stream of JSON lines, and resumes it on any node when its connection fails."""

import json
import math
from collections import deque
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from typing import Any, Generic, Protocol, Self, TypeVar

from .buffering import Buffering
from .clock import now
from .duration import Duration, milliseconds, seconds
from .errors import (
    ClosedError,
    CoracleError,
    ProblemError,
    ProtocolError,
    TlsError,
    UnreachableError,
    has_code,
)
from .generated import codes
from .runtime.blocking import blocking, run
from .runtime.engine import Engine
from .runtime.log import log
from .runtime.signal import Signal, any_set
from .transport.credentials import ROTATION_POLL, RotationGrace
from .transport.endpoints import Route
from .transport.request import read
from .transport.retry import Backoff, Transport, is_transient
from .transport.wire import ATTEMPT_TIMEOUT, Body

U = TypeVar("U")


class FrameHandler[U](Protocol):
    """Converts the frames of one kind of stream to updates, and tracks where to resume."""

    def resume(self) -> Mapping[str, object]:
        """Returns the query parameters for a new connection."""

    def handle(self, frame: Mapping[str, Any]) -> Sequence[U]: ...

    def recover_from_restore(self) -> bool:
        """Prepares to resume from a position before a restore, if that is possible."""
        return False

    def start_over(self) -> Sequence[U]:
        """Forgets a position in another cluster, and returns the gap to report."""


class Reader[U]:
    def __init__(
        self,
        engine: Engine,
        transport: Transport,
        target: str,
        handler: FrameHandler[U],
        heartbeat: Duration | None,
        *,
        is_endless: bool = False,
        copy: str | None = None,
        has_worked: bool = False,
    ) -> None:
        """With `has_worked`, the stream outlasts an outage even before its first frame.

        With `is_endless`, it waits indefinitely for new credentials. `copy` describes the local
        copy that it feeds, for a warning at the start of each outage.
        """
        self._engine, self._transport = engine, transport
        self._target, self._handler = target, handler
        self._buffering = Buffering(seconds(15 if heartbeat is None else heartbeat, "heartbeat"))
        self.headers = {"Accept": "application/x-ndjson"}
        self.stopped = Signal()
        self._aborts = (self.stopped, engine.closed)
        self._connection: tuple[Route, Body] | None = None
        self._partial_line = bytearray()
        self._updates: deque[U] = deque()
        self._backoff = Backoff()
        self._error: CoracleError | None = None
        self._is_established, self._is_reading = has_worked, False
        self._tls_failures = 0
        self._copy = copy
        self.outage: CoracleError | None = None
        """Why the stream is reconnecting, until its next frame."""
        self._grace = RotationGrace(transport.credentials, is_endless=is_endless)
        self._affinity = transport.routes.affinity
        self._switched, self._cluster = self._affinity.switched, self._affinity.chosen
        """The cluster that the position and the connection belong to."""

    async def next(self) -> U | None:
        """Returns the next update, or `None` once the reader has been stopped."""
        while not self.stopped.is_set:
            if self._updates:
                return self._updates.popleft()
            await self._advance(math.inf)
        return None

    async def establish(self) -> None:
        """Waits for the first frame, which fixes the position at which the stream starts."""
        deadline = now() + self._transport.timeout
        while not (self._is_established or self.stopped.is_set):
            await self._advance(deadline)

    def stop(self) -> None:
        self.stopped.set()
        self.disconnect()

    def disconnect(self) -> None:
        """Closes an idle connection. A later read resumes from the same position."""
        if self._connection and not self._is_reading and not self._engine.is_orphaned:
            (_, body), self._connection = self._connection, None
            self._engine.closed.unsubscribe(self.disconnect)
            body.close()

    async def _advance(self, deadline: float) -> None:
        if not self._is_established and deadline == math.inf:
            await self.establish()
            return
        if self._error:
            raise self._error
        self._check_open()
        try:
            await self._read_frames(deadline)
        except CoracleError as error:
            error.effect = "none"
            if self.stopped.is_set:
                return
            self._check_open()
            is_redirected = self._switched.is_set or self._buffering.held_back.is_set
            if is_redirected and is_transient(error) and now() < deadline:
                return
            pause = self._backoff.next(error)
            if awaits_credentials := self._grace.covers(error):
                pause = min(pause, ROTATION_POLL)
            may_resume = awaits_credentials or self._may_resume(error)
            if may_resume and (self._is_established or now() + pause < deadline):
                if self._copy and self._is_established and not self.outage:
                    log.warning("%s may be out of date: %s", self._copy, error)
                self.outage = error
                log.info("reconnecting the stream %s: %s", self._target, error)
                await self._transport.wire.wait(self._aborts, pause)
            else:
                self._error = error  # The updates that arrived before it are returned first.

    def _check_open(self) -> None:
        if self._engine.closed.is_set:
            self._transport.has_reported_close = True
            raise ClosedError from None
        self._engine.check_open()

    def _follow_switch(self) -> None:
        self.disconnect()
        previous = self._cluster
        self._switched, self._cluster = self._affinity.switched, self._affinity.chosen
        # A restored cluster recognizes an old position. Any other would take it for its own.
        if self._cluster.conflicts_with(previous) and self._cluster.epoch <= previous.epoch:
            self._updates.extend(self._handler.start_over())

    def _may_resume(self, error: CoracleError) -> bool:
        if has_code(error, codes.EPOCH_CHANGED):
            return self._handler.recover_from_restore()
        if is_transient(error):
            return True
        if isinstance(error, TlsError):
            self._tls_failures += 1
            routes = self._transport.routes
            return self._is_established or not routes.has_tried_all(self._tls_failures)
        # The node may still count the broken connection toward its limit.
        return self._is_established and has_code(error, codes.LIMIT_REACHED)

    async def _read_frames(self, deadline: float) -> None:
        if self._switched is not self._affinity.switched:
            self._follow_switch()
        is_usable, self._is_reading = False, True
        try:
            try:
                route, body = self._connection or await self._connect(deadline)
            except ProtocolError as error:
                # A URL that has worked now leads to a proxy's error page, which is an outage.
                raise UnreachableError(str(error)) if self._is_established else error from None
            held_back = self._buffering.held_back
            try:
                chunk = await self._read_chunk(route, body, deadline)
                # Another request may have found that this node's cluster has been replaced.
                is_current = self._switched is self._affinity.switched
                is_usable = is_current and self._handle_lines(chunk) and not held_back.is_set
            except CoracleError as error:
                if is_transient(error) and not any_set((self.stopped, self._switched, held_back)):
                    self._transport.routes.fail_over(route)
                raise
        finally:
            self._is_reading = False
            if not is_usable or self.stopped.is_set or self._engine.closed.is_set:
                self.disconnect()

    async def _read_chunk(self, route: Route, body: Body, deadline: float) -> bytes:
        buffering, started = self._buffering, now()
        silence = buffering.silence
        if not self._is_established:
            silence = min(silence, deadline - started)
        aborts = (*self._aborts, self._switched, route.silenced, buffering.held_back)
        try:
            self._transport.routes.add_pending(route, self)
            chunk = await body.read(silence, aborts, buffering.reminders(route))
        finally:
            route.pending.discard(self)
        if not chunk:
            raise UnreachableError(f"{route.endpoint} closed the stream")
        self._transport.routes.note_frame(route)
        return chunk

    async def _connect(self, deadline: float) -> tuple[Route, Body]:
        buffering = self._buffering
        buffering.connect(is_first=not self._is_established)
        heartbeat = milliseconds(buffering.heartbeat)
        query = {"watch": True, "heartbeat": heartbeat, "limit": buffering.limit}
        request = read(self._target, {**query, **self._handler.resume()})
        request.headers.update(self.headers)
        if buffering.limit:
            request.headers["Coracle-Catch-Up"] = "true"
        route = self._transport.routes.current
        limit = min(ATTEMPT_TIMEOUT + buffering.head_delay, deadline - now())
        aborts = (*self._aborts, self._switched, buffering.held_back)
        response = await self._transport.attempt(
            route, request, limit, aborts, is_stream=True, reminders=buffering.reminders(route)
        )
        if response.stream:
            self._connection = (route, response.stream)
            chosen = self._affinity.chosen
            if self._switched is self._affinity.switched:
                self._cluster = chosen
            self._partial_line.clear()
            self._engine.closed.subscribe(self.disconnect)
        if not self._connection or "json" not in response.headers.get("content-type", ""):
            raise response.unexpected()
        return self._connection

    def _handle_lines(self, chunk: bytes) -> bool:
        """Returns whether the connection has more frames. Only the byte `\\n` ends a line."""
        *lines, rest = chunk.split(b"\n")
        if lines:
            lines[0] = bytes(self._partial_line) + lines[0]
            self._partial_line.clear()
        self._partial_line += rest
        return all(self._handle_frame(line) for line in lines if line.strip())

    def _handle_frame(self, line: bytes) -> bool:
        try:
            frame = json.loads(line)
            kind = frame["type"]
            if kind == "error":
                return self._handle_problem(ProblemError(frame["problem"]))
            self._updates.extend(self._handler.handle(frame))
        except ValueError, KeyError, TypeError, RecursionError:
            raise ProtocolError(f"the stream {self._target} has an invalid frame") from None
        self._is_established = True
        if self._buffering.ends_poll(frame):
            return False
        if kind == "bye":
            raise UnreachableError(f"the node ended the stream: {frame.get('reason')}")
        self._backoff, self.outage = Backoff(), None
        self._grace.reset()
        return bool(kind != "lagged")

    def _handle_problem(self, problem: ProblemError) -> bool:
        # Reconnecting replaces an expired token, and fails if the new one is rejected too.
        if problem.status == 401 and self._transport.credentials.is_replaceable:
            return False
        raise problem


class AsyncStream(Generic[U]):  # noqa: UP046 (released with this base class)
    """An endless iterator that resumes after failures without skipping or repeating an update.

    It ends only when it is closed or cancelled, or with an error. It connects on first use.
    Entering it as a context manager waits until its starting position is fixed.
    """

    def __init__(self, reader: Reader[U]) -> None:
        self._reader = reader

    async def close(self) -> None:
        """Ends the stream, and any iteration that is waiting on it."""
        self._reader.stop()

    async def __aenter__(self) -> Self:
        await self._reader.establish()
        return self

    async def __aexit__(self, *exc_info: object) -> None:
        self._reader.stop()

    async def __anext__(self) -> U:
        if (update := await self._reader.next()) is None:
            raise StopAsyncIteration
        return update

    async def __aiter__(self) -> AsyncIterator[U]:
        try:
            while (update := await self._reader.next()) is not None:
                yield update
        finally:
            self._reader.disconnect()


class Stream(Generic[U]):  # noqa: UP046 (released with this base class)
    """The blocking form of `AsyncStream`. Another thread may call `close()`."""

    def __init__(self, reader: Reader[U]) -> None:
        self._reader = reader

    close = blocking(AsyncStream.close)
    __exit__ = blocking(AsyncStream.__aexit__)

    def __enter__(self) -> Self:
        run(self._reader.establish())
        return self

    def __next__(self) -> U:
        if (update := run(self._reader.next())) is None:
            raise StopIteration
        return update

    def __iter__(self) -> Iterator[U]:
        try:
            while (update := run(self._reader.next())) is not None:
                yield update
        finally:
            self._reader.disconnect()
