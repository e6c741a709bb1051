"""Broker URLs, transport options, TLS and tokens."""

import secrets

import pytest
from cluster import DEADLINE
from kombu import Connection
from kombu.exceptions import OperationalError

from coracle_client import Coracle, InvalidError, ProblemError, TlsError
from coracle_client.celery import Transport


@pytest.mark.parametrize(
    ("url", "expected"),
    [
        (None, "coracle://127.0.0.1:1/celery"),
        ("coracle:///shop", "coracle://127.0.0.1:1/shop"),
        ("coracles://[::1]", "coracles://[::1]:7070/celery"),
        ("coracle://a:1;coracle://b:2/shop", "coracle://a:1/shop;coracle://b:2/shop"),
    ],
)
def test_urls(monkeypatch, url, expected):
    monkeypatch.setenv("CORACLE_URL", "http://127.0.0.1:1")
    connection = Connection(url, transport=Transport)
    assert connection.as_uri() == expected
    connection.maybe_switch_next()
    assert connection.clone().as_uri() == expected


@pytest.mark.parametrize(
    ("url", "settings", "message"),
    [
        ("pyamqp://guest@localhost//", {}, "must be coracle://"),
        ("coracle://ann:hunter2@a", {}, "credentials"),
        ("coracle://a:1,b:2", {}, "semicolons"),
        ("coracle://a/x.y", {}, "namespace"),
        ("coracle://a/x;coracle://b/y", {}, "different namespaces"),
        ("coracles://", {}, "ask for TLS"),
        ("coracle://a", {"transport_options": {"cacert": "ca.pem"}}, "ask for TLS"),
        ("coracle://a", {"ssl": True}, "broker_use_ssl"),
        ("coracle://a", {"password": "hunter2"}, "broker_password"),
        ("coracle://a", {"transport_options": {"priority_steps": [0]}}, "priority_steps"),
        ("coracle://a", {"transport_options": {"visibility_timeout": 0}}, "visibility_timeout"),
    ],
)
def test_invalid_settings(monkeypatch, url, settings, message):
    monkeypatch.setenv("CORACLE_URL", "http://127.0.0.1:1")
    with pytest.raises(InvalidError, match=message) as caught:
        Connection(url, transport=Transport, **settings).as_uri()
    assert "hunter2" not in str(caught.value)


def test_an_unreachable_cluster_is_an_operational_error(cluster, deployment):
    urls = ";".join(f"coracle://{cluster.reserve_address()}" for _ in range(2))
    deployment.configure(urls, {"timeout": 0.2})
    with pytest.raises(OperationalError):
        deployment.send("note", "never")


def test_tls_with_a_token_that_is_limited_to_the_namespace(cluster, deployment, tmp_path):
    admin, cacert = tmp_path / "admin.token", str(tmp_path / "nodes-ca.pem")
    admin.touch(0o600)
    admin.write_text(f"cor_{secrets.token_hex(32)}")
    cluster.command("cert", "ca", "--dir", ".")
    cluster.command("cert", "node", "n1", "127.0.0.1", "--dir", ".")
    cluster.start(1, "--tls-cert", "n1.pem", "--tls-key", "n1.key", "--admin-token-file", admin)
    (node,) = cluster.nodes
    with Coracle(f"https://{node}", cacert=cacert, token_file=admin, timeout=DEADLINE) as client:
        client.kv.get("ready")
    flags = ["--url", f"https://{node}", "--cacert", cacert, "--token-file", admin]
    cluster.command(*flags, "role", "set", "shop", "--allow", "admin */shop.*")
    cluster.command(*flags, "token", "new", "shop", "--role", "shop", "--save", "shop.token")

    options = {"cacert": cacert, "token_file": str(tmp_path / "shop.token")}
    deployment.configure(f"coracles://{node}/shop", options)
    deployment.worker()
    assert deployment.send("echo", "secure").get(DEADLINE) == "secure"
    assert deployment.app.control.inspect(["w1@test"], timeout=DEADLINE).stats()

    with pytest.raises(TlsError):
        Connection(f"coracles://{node}/shop").connect()
    with pytest.raises(ProblemError, match="unauthenticated"):
        Connection(f"coracles://{node}/shop", transport_options={"cacert": cacert}).connect()
    deployment.configure(f"coracles://{node}/other", options)
    denied = deployment.start()
    assert denied.process.wait(DEADLINE) != 0
    assert "permission_denied" in denied.log()
