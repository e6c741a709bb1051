"""Starts the API server, the scheduler, the controllers and CoreDNS, and calls the API."""

import contextlib
import json
import os
import secrets
import ssl
import urllib.error
import urllib.request
from collections.abc import Iterator
from http.client import HTTPResponse
from pathlib import Path

from commands import PATIENCE, Object, run, soon, start

# The address of the control plane, which also routes between the machines.
GATEWAY = "192.0.2.1"
URL = f"https://{GATEWAY}:6443"
SERVICES = "198.51.100.0/24"
# As with kubeadm, answers are cached for 30 s, also those for names that do not exist.
COREFILE = f"""
cluster.local {{
    bind {GATEWAY}
    kubernetes {{
        kubeconfig kubeconfig
        ttl 30
    }}
    cache 30
}}
. {{
    bind {GATEWAY}
    template ANY ANY {{
        rcode NXDOMAIN
    }}
}}
"""


class ControlPlane:
    """Keeps its files in the working directory, and points kubectl and Helm at itself."""

    def __init__(self) -> None:
        self.token = secrets.token_hex()
        self.ca = Path("certs/apiserver.crt").resolve()
        self.start_api_server()
        self.write_kubeconfig()

        flags = "--kubeconfig kubeconfig --leader-elect=false --secure-port 0"
        start(f"kube-scheduler {flags}")
        start(f"""kube-controller-manager {flags} --root-ca-file {self.ca}
            --flex-volume-plugin-dir plugins --pvclaimbinder-sync-period 2s""")
        Path("Corefile").write_text(COREFILE)
        start("coredns")

    def start_api_server(self) -> None:
        Path("tokens.csv").write_text(f"{self.token},admin,admin,system:masters\n")
        run("openssl", "genrsa", "-out", "sa.key", 2048)

        start("etcd --unsafe-no-fsync")
        start(f"""kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir certs
            --advertise-address {GATEWAY} --service-cluster-ip-range {SERVICES}
            --token-auth-file tokens.csv --authorization-mode RBAC --service-account-issuer {URL}
            --service-account-key-file sa.key --service-account-signing-key-file sa.key
            --kubelet-preferred-address-types InternalIP""")
        soon("the API server is ready", self.is_ready)

    def write_kubeconfig(self) -> None:
        os.environ["KUBECONFIG"] = str(Path("kubeconfig").resolve())
        for line in (
            f"set-cluster check --server {URL} --certificate-authority {self.ca}",
            f"set-credentials admin --token {self.token}",
            "set-context check --cluster check --user admin",
            "use-context check",
        ):
            run("kubectl", "config", *line.split())

    def is_ready(self) -> bool:
        with contextlib.suppress(OSError):
            self.tls = ssl.create_default_context(cafile=self.ca)
            return bool(self.get("namespaces/default/services/kubernetes"))
        return False

    def open(self, path: str, body: Object | None, timeout: float | None) -> HTTPResponse:
        """Send a GET, or a POST if there is a body, to a path in /api/v1."""
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": "application/json"}
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(f"{URL}/api/v1/{path}", data, headers)
        try:
            response: HTTPResponse = urllib.request.urlopen(
                request, None, timeout, context=self.tls
            )
        except urllib.error.HTTPError as error:
            raise OSError(f"{path}: {error.read().decode()}") from error
        return response

    def get(self, path: str) -> Object:
        with self.open(path, None, PATIENCE) as response:
            return dict(json.load(response))

    def create(self, path: str, body: Object) -> None:
        self.open(path, body, PATIENCE).close()

    def watch(self, path: str) -> Iterator[Object]:
        """Yield the events of a collection, for a day."""
        query = "watch=true&resourceVersion=0&timeoutSeconds=86400"
        with self.open(f"{path}?{query}", None, None) as response:
            for event in map(json.loads, response):
                assert event["type"] != "ERROR", event
                yield event
        raise OSError(f"the watch of {path} has ended")
