"""An HTTP/1.1 proxy between the client and the nodes, which records requests and injects faults."""

import asyncio
import math
import re
from dataclasses import dataclass
from typing import Any
from urllib.parse import parse_qsl

from . import renewals, sends, wire
from .faults import Fault, Selector
from .timeline import Timeline
from .wire import Message

# Headers that are equivalent to a query parameter. Scenarios see both forms under `param`.
_HEADER_PARAMETERS = {
    "idempotency-key": "idempotency_key",
    "coracle-claim": "claim",
    "if-held": "if_held",
    "if-match": "if_match",
    "last-event-id": "after",
}
_UUID7 = re.compile(
    r"([0-9a-f]{8})-([0-9a-f]{4})-7[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}", re.IGNORECASE
)

_SPREAD_PARTS = 10
_SPREAD_PADDING = 12 << 20


@dataclass(eq=False)
class Exchange:
    """A request whose response is not complete yet."""

    request: dict[str, Any]
    client: asyncio.StreamWriter
    is_streaming: bool = False
    is_muted: bool = False
    task: asyncio.Task[None] | None = None

    def send(self, data: bytes) -> None:
        if not self.is_muted and not self.client.is_closing():
            self.client.write(data)

    def interrupt(self, how: str, last_text: str) -> None:
        if last_text:
            self.send(wire.chunk(last_text.encode()))
        if how == "end" and self.task:
            # The connection stays open, because the client may reuse it for its next request.
            self.send(wire.chunk(b""))
            self.task.cancel()
        elif how == "cut":
            self.client.close()
        self.is_muted = True


class Proxy:
    def __init__(self, timeline: Timeline) -> None:
        self.urls: dict[str, str] = {}
        self.requests: list[dict[str, Any]] = []
        self.faults: list[Fault] = []
        self.exchanges: list[Exchange] = []
        self.connections: dict[asyncio.StreamWriter, asyncio.Task[None]] = {}
        self.accepted = 0
        self._timeline = timeline
        self._servers: list[asyncio.Server] = []

    async def listen(self, endpoint: str, node_port: int) -> None:
        """Opens an endpoint that forwards to the node on `node_port`."""

        def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            self.accepted += 1
            self.connections[writer] = asyncio.create_task(
                self._serve(endpoint, node_port, reader, writer)
            )

        server = await asyncio.start_server(
            accept, "127.0.0.1", 0, backlog=512, limit=wire.LINE_LIMIT
        )
        self._servers.append(server)
        self.urls[endpoint] = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"

    def throttle(self, rate: float) -> None:
        """Makes all endpoints together serve that many requests per second from now on."""
        self.faults.append(Fault(Selector("*", "*", []), "pass", {"rate": rate}, math.inf))

    async def close(self) -> None:
        for server in self._servers:
            server.close()
        tasks = [*self.connections.values(), *(each.task for each in self.exchanges if each.task)]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def _serve(
        self,
        endpoint: str,
        node_port: int,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
    ) -> None:
        # Reading ahead detects a disconnect, which then cancels the request at the node too.
        responding: asyncio.Task[None] | None = None
        lingers = False
        try:
            while True:
                message = await wire.read_body(reader, await wire.read_head(reader))
                exchange = Exchange(self._record(endpoint, message), writer)
                fault = self._take_fault(exchange.request)
                responding = asyncio.create_task(self._handle(exchange, message, node_port, fault))
                exchange.task = responding
                self._register(exchange, responding)
                lingers = fault.options.get("linger", False)
        except wire.CONNECTION_ERRORS:
            pass
        except ValueError as error:
            self._timeline.abort(f"the client sent a request that is not valid HTTP/1.1: {error}")
        finally:
            if responding and not lingers:
                responding.cancel()
            writer.close()
            del self.connections[writer]
            self._timeline.notify()

    def _register(self, exchange: Exchange, responding: asyncio.Task[None]) -> None:
        """Lists an exchange as soon as it has its fault, so that `interrupt` cannot miss it."""
        self.exchanges.append(exchange)
        # A task that is cancelled before it starts runs none of its own code.
        responding.add_done_callback(lambda _: self.exchanges.remove(exchange))

    def _record(self, endpoint: str, message: Message) -> dict[str, Any]:
        method, target, _ = message.start.split(" ")
        path, _, query = target.partition("?")
        pairs = parse_qsl(query, keep_blank_values=True)
        param: dict[str, Any] = dict(pairs)
        param |= {
            name: message.headers[key]
            for key, name in _HEADER_PARAMETERS.items()
            if key in message.headers
        }
        body = message.json()
        key = _UUID7.fullmatch(param.get("idempotency_key", ""))
        listed = body.get("receipts") if isinstance(body, dict) else None
        carried = sends.carried_by(message, path, param) if method == "POST" else []
        request = {
            "number": len(self.requests) + 1,
            "time": self._timeline.now(),
            "endpoint": endpoint,
            "method": method,
            "path": path,
            "query": query,
            "param": param,
            "header": dict(message.headers),
            "body": body,
            "receipts": [param["receipt"]] if "receipt" in param else listed,
            "acks": [value for name, value in pairs if name == "acks"],
            "sends": carried,
            "texts": [send["text"] for send in carried],
            "renews": renewals.named_by(body) if path == renewals.PATH else [],
            "key_time": int(key[1] + key[2], 16) if key else None,
        }
        self.requests.append(request)
        shown = "".join(
            f" [{name}: {message.headers[name]}]"
            for name in _HEADER_PARAMETERS
            if name in message.headers
        )
        content = f" {message.body[:120]!r}" if message.body else ""
        self._timeline.record(
            "request", f"#{request['number']} at {endpoint}: {method} {target}{shown}{content}"
        )
        return request

    def _take_fault(self, request: dict[str, Any]) -> Fault:
        for fault in self.faults:
            if (
                fault.remaining > 0
                and not fault.cleared.is_set()
                and fault.selector.matches(request)
            ):
                fault.remaining -= 1
                fault.hits += 1
                request["fault"] = fault.action
                self._note(request, f"fault: {fault.action} {fault.options or ''}")
                return fault
        return Fault(Selector("*", "*", []), "pass", {}, 0)

    def _note(self, request: dict[str, Any], text: str) -> None:
        self._timeline.record("response", f"#{request['number']} {text}")

    async def _handle(
        self, exchange: Exchange, message: Message, node_port: int, fault: Fault
    ) -> None:
        try:
            if fault.action == "reset":
                exchange.client.close()
            elif fault.action == "silence":
                await asyncio.Future()
            elif fault.action in ("html", "problem") and not fault.options.get("forward"):
                await self._respond(exchange, fault.invented_response(), fault)
            else:
                await self._forward(exchange, message, node_port, fault)
        except wire.CONNECTION_ERRORS as error:
            self._note(
                exchange.request, f"the connection to the node failed: {type(error).__name__}"
            )
            if not exchange.is_muted:
                exchange.client.close()
        except asyncio.CancelledError:
            self._note(exchange.request, "interrupted" if exchange.is_muted else "disconnected")
            raise
        except Exception as error:
            self._timeline.abort(f"the proxy failed: {error!r}")

    async def _forward(
        self, exchange: Exchange, message: Message, node_port: int, fault: Fault
    ) -> None:
        await fault.wait_for_turn()
        reader, writer = await asyncio.open_connection(
            "127.0.0.1", node_port, limit=wire.LINE_LIMIT
        )
        try:
            writer.write(message.encode())
            response = await wire.read_head(reader)
            exchange.request["node_status"] = response.status
            is_stream = "ndjson" in response.headers.get("content-type", "")
            if fault.action == "pass" and is_stream and not fault.options.get("buffer"):
                await self._relay_stream(exchange, response, reader, fault)
                return
            await wire.read_body(reader, response)
        finally:
            writer.close()
        self._timeline.notify()
        await self._respond(
            exchange, fault.invented_response() if fault.action == "problem" else response, fault
        )

    async def _respond(self, exchange: Exchange, response: Message, fault: Fault) -> None:
        if fault.action == "lose_response":
            exchange.client.close()
            return
        await asyncio.sleep(fault.options.get("delay", 0))
        if fault.options.get("withhold"):
            await fault.cleared.wait()
        fault.rewrite_headers(response)
        if "json" in response.headers.get("content-type", ""):
            response.body = fault.rewrite_json(response.body)
        if fault.options.get("spread"):
            response.body += b" " * _SPREAD_PADDING
        data = response.encode()
        if fault.action in ("cut_body", "stall_body"):
            exchange.send(data[: len(data) - (len(response.body) + 1) // 2])
            if fault.action == "stall_body":
                await asyncio.Future()
            exchange.client.close()
            return
        if seconds := fault.options.get("spread"):
            size = len(data) // _SPREAD_PARTS + 1
            while len(data) > size:
                exchange.send(data[:size])
                data = data[size:]
                await asyncio.sleep(seconds / _SPREAD_PARTS)
        exchange.send(data)
        exchange.request["status"] = response.status
        if names := exchange.request["renews"]:
            exchange.request["result"] = renewals.statuses(names, response.json())
        self._note(
            exchange.request,
            f"{response.status} {response.body[:240].decode(errors='replace').strip()}",
        )
        if response.headers.get("connection") == "close":
            exchange.client.close()

    async def _relay_stream(
        self, exchange: Exchange, response: Message, reader: asyncio.StreamReader, fault: Fault
    ) -> None:
        fault.rewrite_headers(response)
        exchange.send(response.head())
        exchange.is_streaming = True
        exchange.request.update(status=response.status, frames=0)
        async for line in wire.read_lines(reader):
            for index, piece in enumerate(fault.rewrite_frame(line)):
                if index:
                    await asyncio.sleep(0.2)
                exchange.send(wire.chunk(piece))
            exchange.request["frames"] += 1
            state = "dropped" if exchange.is_muted else "frame"
            self._note(exchange.request, f"{state} {line[:160].decode(errors='replace')}")
            if exchange.request["frames"] == fault.options.get("cut_after"):
                exchange.client.close()
                return
        exchange.send(wire.chunk(b""))
