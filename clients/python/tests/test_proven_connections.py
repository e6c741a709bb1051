"""The connections that renewals keep, also while a node behind a single URL is silent."""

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

RENEWAL = "/v1/renewals"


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


@pytest.mark.parametrize("other", ["call", "failover"])
def test_renewals_keep_their_proven_connections(server, monkeypatch, other):
    for name in "_PROOF_LIFETIME", "SEARCH_INTERVAL":
        monkeypatch.setattr(balancer, name, DEADLINE)
    wire = BackgroundWire()

    def attempt(target):
        return Attempt(routes.current, "GET", target, {"Host": "a"}, None, DEADLINE, DEADLINE, ())

    async def interfere():
        if other == "call":
            await routes.exchange(wire, attempt("/other"))
        else:
            routes.fail_over(routes.current)

    async def main():
        routes.balancer.note_silence(now())
        await routes.exchange(wire, attempt(RENEWAL))
        for _ in range(2):
            await interfere()
            await routes.exchange(wire, attempt(RENEWAL))
        await wire.close()

    with Coracle(f"http://127.0.0.1:{server.server_port}") as client:
        routes = client._core.engine.keepalive.routes
        asyncio.run(main())

    paths = [path for path, _ in server.requests]
    assert paths.count("/livez") == 1
    assert paths.count(RENEWAL) == 3
    assert len({connection for _, connection in server.requests}) == 1
