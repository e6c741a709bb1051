"""Credential files and options, beyond the conformance suite's test vectors."""

import os
import ssl
import subprocess
from pathlib import Path

import pytest

import coracle_client as cc
from coracle_client.transport.tls import TlsContexts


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


def tls_context(folder: Path, encoding: str, newline: str = "\r\n") -> ssl.SSLContext:
    """Loads a bundle of two CAs, a certificate and a key that were saved in that way."""
    for arguments in (["authority"], ["client", "ann"]):
        command = [os.environ["CORACLE_BIN"], "cert", *arguments, "--dir", folder]
        subprocess.run(command, check=True, capture_output=True)
    options = {}
    sources = {"cacert": "*-ca.pem", "cert": "ann.pem", "key": "ann.key"}
    for option, pattern in sources.items():
        texts = [it.read_text().replace("\n", newline) for it in folder.glob(pattern)]
        options[option] = folder / option
        options[option].write_bytes(b"".join(it.encode(encoding) for it in texts))
    return TlsContexts(cc.Coracle("https://node", **options).config).get()


@pytest.mark.parametrize("encoding", ["ascii", "utf-8-sig"])
def test_tls_files_from_windows_are_read_whole(tmp_path: Path, encoding: str) -> None:
    context = tls_context(tmp_path, encoding)
    assert len(context.get_ca_certs()) == len(list(tmp_path.glob("*-ca.pem")))


@pytest.mark.parametrize(("encoding", "newline"), [("utf-16", "\r\n"), ("ascii", "\\n")])
def test_tls_files_in_another_form_get_a_hint(tmp_path: Path, encoding: str, newline: str) -> None:
    with pytest.raises(cc.TlsError, match="use PEM in ASCII or DER"):
        tls_context(tmp_path, encoding, newline)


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
