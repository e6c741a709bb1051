"""Two Kubernetes API servers on one store: the first with its watch cache, the second without, and compacting."""

import json
import secrets
import subprocess
from collections.abc import Callable, Iterator
from itertools import islice
from pathlib import Path
from typing import Any

import pytest
import requests

from cluster import PATIENCE, Cluster, reserve_port, soon
from foreign import INSTALLED

BOATS = "/apis/example.com/v1/namespaces/default/boats"
SCHEMA = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
DEFINITION = {
    "metadata": {"name": "boats.example.com"},
    "spec": {
        "group": "example.com",
        "scope": "Namespaced",
        "names": {"plural": "boats", "kind": "Boat"},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": SCHEMA}],
    },
}


class ApiServer:
    def __init__(self, cluster: Cluster, home: Path, flags: tuple[str, ...]) -> None:
        home.mkdir()
        self.port = reserve_port()
        self.certificate = home / "apiserver.crt"
        self.token = secrets.token_hex()
        (home / "tokens").write_text(f"{self.token},admin,1,system:masters\n")
        subprocess.run(["openssl", "ecparam", "-genkey", "-name", "prime256v1", "-out", home / "key"], check=True)
        line = [
            str(INSTALLED / "kubernetes/bin/kube-apiserver"),
            f"--etcd-servers={cluster.urls()}",
            f"--secure-port={self.port}",
            "--bind-address=127.0.0.1",
            "--advertise-address=127.0.0.1",
            # The other options reject a loopback address.
            "--endpoint-reconciler-type=none",
            "--service-cluster-ip-range=10.0.0.0/24",
            "--cert-dir=.",
            "--token-auth-file=tokens",
            "--service-account-issuer=test",
            "--service-account-key-file=key",
            "--service-account-signing-key-file=key",
            *flags,
        ]
        with home.with_suffix(".log").open("ab") as log:
            self.process = subprocess.Popen(line, cwd=home, stdout=log, stderr=log)

    def ask(self, method: str, path: str, body: Any = None, **query: str | int) -> requests.Response:
        assert self.process.poll() is None, "the API server has ended"
        return requests.request(
            method,
            f"https://127.0.0.1:{self.port}{path}",
            params=query,
            json=body,
            headers={"Authorization": f"Bearer {self.token}"},
            verify=str(self.certificate),
            stream="watch" in query,
            timeout=PATIENCE,
        )

    def expect(self, status: int, method: str, path: str, body: Any = None, **query: str | int) -> Any:
        answer = self.ask(method, path, body, **query)
        assert answer.status_code == status, answer.text
        return answer.json()

    def watch(self, version: str) -> Iterator[Any]:
        return map(json.loads, self.ask("GET", BOATS, watch="true", resourceVersion=version).iter_lines(None))

    def rest(self, page: Any) -> list[Any]:
        """The items of this page and of all that follow."""
        if token := page["metadata"].get("continue"):
            return [*page["items"], *self.rest(self.expect(200, "GET", BOATS, limit=7, **{"continue": token}))]
        return list(page["items"])


@pytest.fixture
def start(cluster: Cluster, folder: Path) -> Iterator[Callable[..., ApiServer]]:
    servers: list[ApiServer] = []

    def one_more(*flags: str) -> ApiServer:
        servers.append(server := ApiServer(cluster, folder / f"apiserver-{len(servers)}", flags))
        soon("the API server is ready", lambda: server.ask("GET", "/readyz").ok)
        return server

    yield one_more
    for server in servers:
        server.process.kill()
        server.process.wait()


def boat(name: str) -> dict[str, Any]:
    return {"apiVersion": "example.com/v1", "kind": "Boat", "metadata": {"name": name}, "oars": 1}


def told(events: Iterator[Any], count: int) -> list[tuple[str, Any]]:
    return [(event["type"], event["object"]) for event in islice(events, count)]


def test_custom_resources(cluster: Cluster, start: Callable[..., ApiServer]) -> None:
    cached = start("--etcd-compaction-interval=0")
    cached.expect(201, "POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", DEFINITION)
    soon("boats are served", lambda: cached.ask("GET", BOATS).ok)
    beginning = cached.expect(200, "GET", BOATS)["metadata"]["resourceVersion"]
    events = cached.watch(beginning)
    boats = [cached.expect(201, "POST", BOATS, boat(f"boat-{number:02}")) for number in range(30)]
    assert cached.expect(409, "POST", BOATS, boat("boat-00"))["reason"] == "AlreadyExists"
    assert told(events, 30) == [("ADDED", each) for each in boats]
    page = cached.expect(200, "GET", BOATS, limit=7)
    assert (len(page["items"]), page["metadata"]["remainingItemCount"]) == (7, 23)

    cluster.kill_leader()

    soon("the API server reaches the store", lambda: cached.ask("GET", f"{BOATS}/boat-20").ok)
    updated = cached.expect(200, "PUT", f"{BOATS}/boat-20", boats[20] | {"oars": 2})
    assert cached.expect(409, "PUT", f"{BOATS}/boat-20", boats[20] | {"oars": 3})["reason"] == "Conflict"
    stale = {"preconditions": {"resourceVersion": boats[20]["metadata"]["resourceVersion"]}}
    assert cached.expect(409, "DELETE", f"{BOATS}/boat-20", stale)["reason"] == "Conflict"
    cached.expect(200, "DELETE", f"{BOATS}/boat-29")
    cached.expect(404, "GET", f"{BOATS}/boat-29")
    modified, (kind, last_state) = told(events, 2)
    assert modified == ("MODIFIED", updated)
    assert (kind, last_state["metadata"]["uid"]) == ("DELETED", boats[29]["metadata"]["uid"])
    # Later pages are read at the revision of the first.
    assert cached.rest(page) == boats
    boats = [*boats[:20], updated, *boats[21:29]]

    # The metrics of an API server wait 20 s for each node that is down.
    cluster.start()
    direct = start("--watch-cache=false", "--etcd-compaction-interval=1s")
    old_page = {"continue": page["metadata"]["continue"]}
    soon("it has compacted", lambda: direct.ask("GET", BOATS, limit=7, **old_page).status_code == 410)
    [(kind, status)] = told(direct.watch(beginning), 1)
    assert (kind, status["reason"]) == ("ERROR", "Expired")
    assert direct.expect(200, "GET", BOATS)["items"] == boats

    boats.append(direct.expect(201, "POST", BOATS, boat("boat-30")))
    assert told(events, 1) == [("ADDED", boats[-1])]
    # After a write to another resource type, only a progress notification tells the cache that it is fresh.
    direct.expect(201, "POST", "/api/v1/namespaces/default/configmaps", {"metadata": {"name": "other"}})
    before = lists_from_the_cache(cached)
    soon("the cache serves a list", lambda: cached.ask("GET", BOATS).ok and lists_from_the_cache(cached) > before)
    assert cached.expect(200, "GET", BOATS)["items"] == boats

    cached.expect(200, "DELETE", BOATS)
    gone = sorted((kind, each["metadata"]["name"]) for kind, each in told(events, 30))
    assert gone == [("DELETED", each["metadata"]["name"]) for each in boats]
    assert direct.expect(200, "GET", BOATS)["items"] == []


def lists_from_the_cache(server: ApiServer) -> int:
    words = ["apiserver_watch_cache_consistent_read_total{", 'fallback="false"', "boats", 'success="true"']
    lines = server.ask("GET", "/metrics").text.splitlines()
    return sum(int(line.split()[-1]) for line in lines if all(word in line for word in words))
