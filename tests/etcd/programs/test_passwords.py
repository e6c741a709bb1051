"""Tests each client that supports passwords, with authentication enabled. The user `team` owns /team/."""

import os
from base64 import b64encode
from collections.abc import Iterator
from pathlib import Path

import etcd
import etcd3
import grpc
import pytest
import requests

from cluster import PATIENCE, Cluster, soon
from foreign import INSTALLED, junit, run
from test_patroni import Patroni

TEAM = {"name": "team", "password": "secret"}
ROOT = {"name": "root", "password": "of root"}


def ask(cluster: Cluster, path: str, body: object, token: str = "") -> dict[str, str]:
    url = f"{cluster.nodes[0].url}/v3/auth/{path}"
    answer = requests.post(url, json=body, headers={"Authorization": token} if token else {}, timeout=PATIENCE)
    answer.raise_for_status()
    return dict(answer.json())


@pytest.fixture(scope="module")
def closed(nodes: Cluster) -> Cluster:
    nodes.start()
    for user in (TEAM, ROOT):
        ask(nodes, "user/add", user)
        ask(nodes, "role/add", {"name": user["name"]})
        ask(nodes, "user/grant", {"user": user["name"], "role": user["name"]})
    keys = {"key": b64encode(b"/team/").decode(), "range_end": b64encode(b"/team0").decode()}
    ask(nodes, "role/grant", {"name": "team", "perm": keys | {"permType": "READWRITE"}})
    ask(nodes, "enable", {})
    return nodes


@pytest.fixture
def with_v2(closed: Cluster) -> Cluster:
    if os.environ.get("CORACLE_SUBJECT") == "etcd":
        pytest.skip("etcd has other users for version 2")
    rules = {"allow": ["read,write kv//team/*", "write v2/team/*"]}
    url, root = f"{closed.nodes[0].url}/v1/auth/roles/team", (ROOT["name"], ROOT["password"])
    requests.put(url, json=rules, auth=root, timeout=PATIENCE).raise_for_status()
    return closed


def test_python_etcd3(closed: Cluster) -> None:
    with etcd3.client("127.0.0.1", closed.nodes[1].port, timeout=PATIENCE, user="team", password="secret") as client:
        # The client sends its token twice: as metadata, and as call credentials, which gRPC sends only over TLS.
        client.call_credentials = None
        client.put("/team/etcd3", "1", lease=client.lease(600))
        assert client.get("/team/etcd3")[0] == b"1"
        with pytest.raises(grpc.RpcError, match="permission denied"):
            client.get("/other")


def test_python_etcd(with_v2: Cluster) -> None:
    port = with_v2.nodes[1].port
    client = etcd.Client("127.0.0.1", port, allow_reconnect=True, username="team", password="secret")
    written = client.write("/team/python", "1")
    assert client.watch("/team/python", index=written.modifiedIndex).value == "1"
    with pytest.raises(etcd.EtcdInsufficientPermissions):
        client.read("/other")


def test_java(with_v2: Cluster) -> None:
    junit(with_v2, "Passwords")


def test_npm_etcd3(closed: Cluster) -> None:
    run(closed, "node", INSTALLED / "node/password.mjs")


@pytest.fixture(params=["etcd3", "etcd"], ids=["v3", "v2"])
def patroni(request: pytest.FixtureRequest, closed: Cluster, folder: Path) -> Iterator[Patroni]:
    if request.param == "etcd":
        request.getfixturevalue("with_v2")
    one = Patroni("one", request.param, closed, folder, login=("team", "secret"))
    yield one
    one.crash()


def test_patroni(closed: Cluster, patroni: Patroni) -> None:
    patroni.start()
    soon("it is the primary", lambda: patroni.answers("primary"))
    # This ends the user's login without changing the password.
    ask(closed, "user/changepw", TEAM, ask(closed, "authenticate", ROOT)["token"])
    patroni.ctl("edit-config", "--force", "--quiet", "--pg", "work_mem=7MB")
    soon("it has the setting", lambda: patroni.sql("show work_mem") == "7MB")
    assert [row["Role"] for row in patroni.table("list")] == ["Leader"]
