"""The wires of both clients and of the keep-alive thread, against servers that misbehave."""

import asyncio
import http.client
import socket
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import DEADLINE, until

import coracle_client as cc
from coracle_client.transport.request import read, write
from coracle_client.transport.response_parser import ResponseParser

BODY = b'{"previous":0,"value":1,"revision":1}'
OK = b"HTTP/1.1 200 OK\r\n"
COMPLETE = OK + b"Content-Length: %d\r\n\r\n%s" % (len(BODY), BODY)


def put(times=1):
    return [write("PUT", "/v1/counters/a").with_json(1) for _ in range(times)]


def with_sync_client(url, requests, **options):
    with cc.Coracle(url, **options) as client:
        return [cc.runtime.blocking.run(client._core.send(it)) for it in requests][-1]


def with_aiohttp(url, requests, **options):
    async def main():
        async with cc.AsyncCoracle(url, **options) as client:
            return [await client._core.send(it) for it in requests][-1]

    return asyncio.run(main())


def with_keepalive_thread(url, requests, **options):
    async def main():
        return [await engine.keepalive.send(it) for it in requests][-1]

    with cc.Coracle(url, **options) as client:
        engine = client._core.engine
        return cc.runtime.blocking.run(engine.join(engine.background.spawn(main)))


@pytest.fixture(params=[with_sync_client, with_aiohttp, with_keepalive_thread])
def send(request):
    return request.param


framings = pytest.mark.parametrize(
    "response",
    [
        b"HTTP/1.1 100 Continue\r\n\r\n" + COMPLETE,
        b"HTTP/1.0 200 OK\r\n\r\n" + BODY,
        OK
        + b"Transfer-Encoding: chunked\r\n\r\n5;a=b\r\n%s\r\n%x\r\n%s\r\n0\r\nTrailer: 1\r\n\r\n"
        % (BODY[:5], len(BODY) - 5, BODY[5:]),
    ],
    ids=["continue", "until-close", "chunked"],
)


def parse(parts):
    parser, parts, body = ResponseParser(), iter([*parts, b""]), b""
    while parser.head() is None:
        parser.feed(next(parts))
    while (part := parser.body_part()) != b"":
        if part is None:
            parser.feed(next(parts))
        else:
            body += part
    return body


@framings
def test_a_response_can_be_split_anywhere(response):
    for size in range(1, len(response) + 1):
        assert parse(response[at : at + size] for at in range(0, len(response), size)) == BODY


@framings
def test_a_truncated_response_is_rejected_unless_the_close_ends_it(response):
    end = response.index(BODY) if response.startswith(b"HTTP/1.0") else len(response)
    for length in range(1, end):
        with pytest.raises((EOFError, http.client.IncompleteRead)):
            parse([response[:length]])


@framings
def test_framing(scripted, send, response):
    server = scripted(lambda request, connection: connection.sendall(response))
    assert send(server.url, put()).body == BODY


def test_a_host_name_and_a_path_prefix(scripted, send):
    server = scripted(lambda request, connection: connection.sendall(COMPLETE))
    send(server.url.replace("127.0.0.1", "localhost") + "/proxy/", put())
    assert server.requests[0].startswith(b"PUT /proxy/v1/counters/a HTTP/1.1\r\n")


def test_a_trickling_response_cannot_pass_the_timeout(scripted, send):
    def trickle(request, connection):
        connection.sendall(OK + b"Content-Length: 1000000\r\n\r\n")
        while True:
            connection.sendall(b" ")
            time.sleep(0.05)

    with pytest.raises(cc.UnreachableError, match="timed out"):
        send(scripted(trickle).url, put(), timeout=0.5)


def test_a_write_on_a_reused_connection_that_breaks_has_an_unknown_effect(scripted, send):
    def respond_once(request, connection):
        connection.sendall(COMPLETE)
        while not server.read_request(connection).startswith((b"PUT", b"1PUT")):
            pass
        server.stop_listening()

    server = scripted(respond_once)
    with pytest.raises(cc.UnreachableError, match="cannot connect") as caught:
        send(server.url, put(times=2), timeout=3)
    assert caught.value.effect == "unknown"


def test_a_response_that_echoes_the_token_does_not_leak_it(scripted, send):
    server = scripted(lambda request, connection: connection.sendall(b"hunter2 " + request))
    with pytest.raises(cc.UnreachableError) as caught:
        send(server.url, put(), timeout=0.5, token="hunter2")
    error = caught.value
    while error:
        assert "hunter2" not in repr(error)
        error = error.__cause__ or error.__context__


def test_an_oversized_value_is_rejected_by_name(coracle_server, send):
    request = write("PUT", "/v1/kv/a").with_value(bytes(1_500_000))
    with pytest.raises(cc.ProblemError, match="too_large"):
        send(coracle_server.url, [request])


def test_a_large_value_arrives_whole(coracle_server, send):
    value = bytes(range(256)) * 3900
    requests = [write("PUT", "/v1/kv/a").with_value(value), read("/v1/kv/a")]
    assert send(coracle_server.url, requests).body == value


@pytest.mark.parametrize("respond", [lambda request, connection: connection.recv(1), None])
def test_the_first_calls_warn_once_if_no_node_responds(scripted, send, respond, caplog):
    server = scripted(respond)
    if respond is None:
        server.stop_listening()
    with pytest.raises(cc.UnreachableError):
        send(server.url, put(), timeout=3)
    assert caplog.text.count("the URL may be wrong") == 1


def test_a_missing_certificate_file(scripted, send, tmp_path):
    url = scripted(lambda request, connection: None).url.replace("http", "https")
    with pytest.raises(cc.TlsError, match=r"missing\.pem"):
        send(url, put(), cacert=tmp_path / "missing.pem")


def test_a_mirror_outlasts_the_error_page_of_a_proxy(scripted):
    stream = OK + b"Content-Type: application/x-ndjson\r\n\r\n"
    responses = [
        stream + b'{"type":"snapshot","revision":1,"items":[]}\n',
        b"HTTP/1.1 500 Error\r\nContent-Type: text/html\r\n\r\n<html>",
        stream + b'{"type":"change","revision":2,"events":[]}\n',
    ]
    server = scripted(lambda _, connection: responses and connection.sendall(responses.pop(0)))
    with cc.Coracle(server.url) as client, client.kv.mirror("") as mirror:
        until(lambda: mirror.revision == 2)


def page(status, *headers):
    head = [b"HTTP/1.1 %d Page" % status, b"Content-Type: text/html", b"Content-Length: 0"]
    response = b"\r\n".join([*head, b"Connection: close", *headers, b"", b""])
    return lambda request, connection: connection.sendall(response)


@pytest.mark.parametrize("status", [200, 302, 404, 500])
def test_the_call_after_an_html_page_goes_to_the_next_endpoint(coracle_server, scripted, status):
    with cc.Coracle([scripted(page(status)).url, coracle_server.url]) as client:
        with pytest.raises(cc.ProtocolError):
            client.kv.get("a")
        assert client.kv.get("a") is None


def test_the_retry_after_of_a_proxy_applies_only_to_its_endpoint(coracle_server, scripted):
    first, second = (scripted(page(503, b"Retry-After: 3600")) for _ in range(2))
    with cc.Coracle([first.url, coracle_server.url]) as client:
        assert client.kv.get("a") is None
    with cc.Coracle([first.url, second.url]) as client, pytest.raises(cc.UnreachableError):
        client.kv.get("a")
    assert (len(first.requests), len(second.requests)) == (2, 1)


def reject_handshake(connection):
    connection.recv(1 << 16)
    connection.sendall(b"HTTP/1.1 400 Bad Request\r\n\r\n")


def test_a_call_tries_the_endpoint_that_another_call_has_left(scripted):
    def fail_once(request, connection):
        if len(good.requests) > 1:
            connection.sendall(OK + b"Connection: close\r\n" + COMPLETE.removeprefix(OK))

    good = scripted(fail_once)
    with socket.create_server(("127.0.0.1", 0)) as bad, ThreadPoolExecutor() as pool:
        bad.settimeout(DEADLINE)
        with cc.Coracle([f"https://127.0.0.1:{bad.getsockname()[1]}", good.url]) as client:
            slow = pool.submit(client.counter("a").add, 1)
            with bad.accept()[0] as held:
                pool.submit(client.counter("b").add, 1)
                with bad.accept()[0] as overtaking:
                    reject_handshake(overtaking)

                # The other call has failed at both endpoints, and is back at the first.
                with bad.accept()[0]:
                    reject_handshake(held)
                    with bad.accept()[0] as retried:
                        reject_handshake(retried)
                    slow.result()
