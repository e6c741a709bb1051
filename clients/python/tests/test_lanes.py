"""The connections of a client that checks them, because a node behind its single URL is silent."""

import asyncio
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from conftest import DEADLINE

from coracle_client import Coracle
from coracle_client.clock import now
from coracle_client.transport import balancer
from coracle_client.transport.socket_wire import BackgroundWire
from coracle_client.transport.wire import Attempt

RENEWAL = "/v1/sessions/a/renew"


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        self.server.requests.append((self.path, self.client_address))
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_):
        pass


@pytest.fixture
def server():
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.requests = []
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        yield server
        server.shutdown()
        thread.join()


@pytest.mark.parametrize("other", ["checked", "unchecked", "failover"])
def test_renewals_keep_their_checked_connections(server, monkeypatch, other):
    monkeypatch.setattr(balancer, "_RENEWAL_PROOF", DEADLINE)
    monkeypatch.setattr(balancer, "_MIN_PATIENCE", DEADLINE)
    monkeypatch.setattr(balancer, "_MAX_PATIENCE", DEADLINE)
    wire = BackgroundWire()

    def attempt(target):
        return Attempt(routes.current, "GET", target, {"Host": "a"}, None, DEADLINE, DEADLINE, ())

    async def renew(count):
        attempts = [attempt(RENEWAL) for _ in range(count)]
        await asyncio.gather(*(routes.exchange(wire, it) for it in attempts))

    async def interfere():
        if other == "checked":
            await routes.exchange(wire, attempt("/other"))
        elif other == "unchecked":
            await wire.exchange(attempt("/other"))
        else:
            routes.fail_over(routes.current)

    async def main():
        routes.balancer.note_silence(now())
        await renew(4)
        for _ in range(2):
            await interfere()
            await renew(1)
        await renew(4)
        await wire.close()

    with Coracle(f"http://127.0.0.1:{server.server_port}") as client:
        routes = client._core.engine.keepalive.routes
        asyncio.run(main())

    checked = {connection for path, connection in server.requests if path == "/livez"}
    renewals = [connection for path, connection in server.requests if path == RENEWAL]
    assert len(renewals) == 10
    assert len(checked) <= 5
    assert set(renewals) <= checked
    assert set(renewals[4:]) == set(renewals[:4])
