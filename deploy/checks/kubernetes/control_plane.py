"""Starts the real API server, scheduler and controllers, and calls the API."""

import contextlib
import json
import os
import secrets
import ssl
import subprocess
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any

from engine import GATEWAY, PATIENCE, run, soon

Object = dict[str, Any]
URL = f"https://{GATEWAY}:6443"
SERVICES = "198.51.100.0/24"


def start(line: str) -> subprocess.Popen[bytes]:
    """Start a server, with a log file in the working directory."""
    with open(f"{line.split()[0]}.log", "w") as log:
        return subprocess.Popen(line.split(), stdin=subprocess.DEVNULL, stdout=log, stderr=log)


class ControlPlane:
    """Keeps its files in the working directory, and points kubectl and Helm at itself."""

    def __init__(self) -> None:
        self.token, self.ca = secrets.token_hex(), Path("certs/apiserver.crt").resolve()
        os.environ["KUBECONFIG"] = str(Path("kubeconfig").resolve())
        Path("tokens.csv").write_text(f"{self.token},admin,admin,system:masters\n")
        run("ip", "link", "set", "dev", "lo", "up")
        run("ip", "route", "add", SERVICES, "dev", "switch")
        run("openssl", "genrsa", "-out", "sa.key", 2048)
        start("etcd")
        start(f"""kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir certs
            --advertise-address {GATEWAY} --service-cluster-ip-range {SERVICES}
            --token-auth-file tokens.csv --authorization-mode RBAC --service-account-issuer {URL}
            --service-account-key-file sa.key --service-account-signing-key-file sa.key
            --disable-admission-plugins TaintNodesByCondition""")
        soon("the API server is ready", self.is_ready)
        for line in (
            f"set-cluster check --server {URL} --certificate-authority {self.ca}",
            f"set-credentials admin --token {self.token}",
            "set-context check --cluster check --user admin",
            "use-context check",
        ):
            run("kubectl", "config", *line.split())
        flags = "--kubeconfig kubeconfig --leader-elect=false --secure-port 0"
        start(f"kube-scheduler {flags}")
        start(f"""kube-controller-manager {flags} --controllers *,-nodelifecycle
            --root-ca-file {self.ca} --flex-volume-plugin-dir plugins
            --pvclaimbinder-sync-period 2s""")

    def is_ready(self) -> bool:
        with contextlib.suppress(OSError):
            self.tls = ssl.create_default_context(cafile=self.ca)
            return bool(self.call("GET", "namespaces/default/services/kubernetes"))
        return False

    def call(self, method: str, path: str, body: Object | None = None) -> Object:
        """Call a path, by default in /api/v1. The result is empty after a 404 or 409."""
        kind = "strategic-merge-patch+json" if method == "PATCH" else "json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": f"application/{kind}"}
        url = URL + (path if path.startswith("/") else f"/api/v1/{path}")
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(url, data, headers, method=method)
        try:
            with urllib.request.urlopen(request, context=self.tls, timeout=PATIENCE) as response:
                return dict(json.load(response))
        except urllib.error.HTTPError as error:
            if error.code in (404, 409):
                return {}
            raise OSError(f"{method} {path}: {error.read().decode()}") from error

    def items(self, path: str) -> list[Object]:
        return list(self.call("GET", path)["items"] or [])
