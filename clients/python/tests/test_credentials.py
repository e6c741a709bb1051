"""Credential files and options, beyond the conformance suite's test vectors."""

import base64
import os

import pytest

import coracle_client as cc
from coracle_client.transport import pem


def test_options_have_the_precedence_of_the_variables():
    options = {"user": "ann", "password": "hunter2", "token_file": "/token"}
    config = cc.Coracle("node", token=" secret\n", **options).config
    assert (config.token, config.user, config.token_file) == ("secret", None, None)
    config = cc.Coracle("node", **options).config
    assert (config.user, config.token_file) == ("ann", None)


@pytest.mark.parametrize(
    "options",
    [
        {"token_file": "hunter2"},
        {"token_file": "hunter2\0"},
        {"user": "ann", "password_file": "hunter2"},
        {"cacert": "/-----BEGIN hunter2"},
        {"cert": "LS0tLS1hunter2"},
    ],
)
def test_a_secret_in_place_of_a_path_is_never_shown(scripted, options):
    url = scripted(lambda request, connection: None).url.replace("http", "https")
    with cc.Coracle(url, **options) as client, pytest.raises(cc.CoracleError) as caught:
        client.kv.get("a")
    assert "hunter2" not in repr(client.config)
    error = caught.value
    while error:
        assert "hunter2" not in f"{error} {error!r}"
        error = error.__cause__ or error.__context__


def test_a_password_from_a_pipe_serves_every_login():
    reader, writer = os.pipe()
    os.write(writer, b"hunter2\n")
    os.close(writer)
    client = cc.Coracle("node", user="ann", password_file=f"/dev/fd/{reader}")
    credentials = client._core.engine.caller.credentials
    assert [credentials._read_password() for _ in range(2)] == ["hunter2"] * 2
    os.close(reader)


def test_a_key_gets_the_label_of_its_format():
    ec_key = base64.b64encode(bytes.fromhex("3006020101040100")).decode()
    text = f"-----BEGIN PRIVATE KEY-----\n{ec_key}\n-----END PRIVATE KEY-----\n"
    assert pem.private_key(text.encode()) == text.replace("PRIVATE", "EC PRIVATE")
    with pytest.raises(ValueError, match="pkcs12"):
        pem.private_key(bytes.fromhex("30050201033000"))


def test_a_token_from_a_pipe_is_inherited_by_a_forked_child(scripted):
    server = scripted(lambda request, connection: connection.sendall(b"HTTP/1.0 204 OK\r\n\r\n"))
    reader, writer = os.pipe()
    os.write(writer, b"hunter2\n")
    os.close(writer)
    with cc.Coracle(server.url, token_file=f"/dev/fd/{reader}") as client:
        client.api.services_get("a")
        client._core.engine.pid = 0
        client.api.services_get("a")
    os.close(reader)
    assert [b"Bearer hunter2" in it for it in server.requests] == [True, True]
