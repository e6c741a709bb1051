"""Operates one installation as the manual describes."""

import functools
import json
import os
import re
import subprocess
import time
from pathlib import Path

import yaml
from commands import ROOT, Object, request, run, soon

from .cluster import MACHINES, Cluster, is_ready
from .pods import Pod

CORDON = f"kubectl cordon {' '.join(MACHINES)}"
UNCORDON = f"kubectl uncordon {' '.join(MACHINES)}"
# Only a server with this value in a variable may crash.
INVALID = "invalid-on-purpose"


def blocks(heading: str, language: str) -> list[str]:
    """Return the code blocks in that language of a section of the Kubernetes page."""
    page = (ROOT / "docs/operations/kubernetes.md").read_text()
    section = page.split(f"## {heading}\n")[1].split("\n#")[0]
    found = [it.split("\n", 1) for it in section.split("```")[1::2]]
    return [text.rstrip() for tag, text in found if tag == language]


def manual(heading: str) -> list[str]:
    """Return the commands of a section."""
    return [line.strip() for block in blocks(heading, "") for line in block.splitlines()]


def values_of(heading: str) -> Object:
    return dict(yaml.safe_load(blocks(heading, "yaml")[0]))


def released_commit() -> str:
    return (ROOT / "tests/releases/table.txt").read_text().splitlines()[-1].split()[1]


def assert_fails(line: str, message: str) -> None:
    done = subprocess.run(["bash", "-c", line], capture_output=True, text=True)
    assert done.returncode != 0 and message in done.stderr, done


class Installation:
    """A namespace and a working directory, which both become the current ones."""

    def __init__(self, cluster: Cluster, namespace: str) -> None:
        self.cluster = cluster
        self.api = cluster.api
        self.namespace = namespace
        self.values: Object = {"image": "coracle:new"}
        self.acknowledged: list[str] = []
        self.began = time.monotonic()

        (cluster.folder / namespace).mkdir()
        os.chdir(cluster.folder / namespace)
        run("cp", "--recursive", ROOT / "deploy", ".")

        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        self.api.create("namespaces", {"metadata": {"name": namespace, "labels": labels}})
        run("kubectl", "config", "set-context", "--current", "--namespace", namespace)
        cluster.create_volumes(namespace)

        self.shell(*manual("Deploy")[:-1])
        self.token = Path("admin.token").read_text().strip()

    def remove(self) -> None:
        self.shell("kubectl delete statefulsets,cronjobs,jobs,pods --all --timeout 4m", UNCORDON)
        self.cluster.delete_volumes()

    def step(self, text: str) -> None:
        print(f"--- {self.namespace}, after {time.monotonic() - self.began:.0f} s: {text}")

    def pods(self, pattern: str = r"coracle-\d") -> list[Pod]:
        """Return all pods that have ever had such a name, oldest first."""
        own = [it for it in self.cluster.pods.values() if it.namespace == self.namespace]
        return [it for it in own if re.fullmatch(pattern, it.name)]

    def server(self, ordinal: int) -> Pod:
        return self.pods(f"coracle-{ordinal}")[-1]

    def volume(self, ordinal: int) -> Path:
        path = f"namespaces/{self.namespace}/persistentvolumeclaims/data-coracle-{ordinal}"
        return self.cluster.volume(self.api.get(path)["spec"]["volumeName"])

    def shell(self, *lines: str) -> str:
        Path("values.yaml").write_text(json.dumps(self.values))
        return "".join(run("bash", "-ec", line) for line in lines)

    def deploy(self, flags: str = "", **values: object) -> None:
        self.values |= values
        self.shell(f"{manual('Deploy')[-1]} --timeout 10m {flags}")
        self.settle()

    def members(self) -> dict[str, Object]:
        listed = self.server(0).execute("coracle", "cluster", "members").stdout
        return {it["name"]: it for it in json.loads(listed or "[]")}

    def leader(self) -> str:
        return next(name for name, it in self.members().items() if it["leader"])

    def settle(self) -> None:
        """Wait until exactly the expected pods are ready and vote. None may have crashed."""
        voters = {f"coracle-{it}": "voter" for it in range(self.values.get("replicas", 3))}

        def is_settled() -> bool:
            pods = self.api.get(f"namespaces/{self.namespace}/pods")["items"]
            names = [it["metadata"]["name"] for it in pods if is_ready(it)]
            ready = {it for it in names if re.fullmatch(r"coracle-\d", it)}
            members = self.members() if ready == set(voters) else {}
            return {name: it["role"] for name, it in members.items()} == voters

        soon("all pods are ready and vote", is_settled)
        for pod in self.pods():
            if INVALID not in str(pod.spec):
                assert pod.restarts == 0, f"{pod.name} has restarted: {pod.container['lastState']}"
            assert "is not a setting" not in pod.log()

    def lose_volumes(self, *ordinals: int) -> None:
        # The volumes are lost together, so no new pod may meet an old one that is still stopping.
        self.shell(CORDON)
        for line in manual("Replace a lost volume")[:2]:
            name = re.findall(r"\S*coracle-0", line)[0]
            self.shell(line.replace(name, " ".join(f"{name[:-1]}{it}" for it in ordinals)))
        self.shell(UNCORDON)
        for ordinal in ordinals:
            self.wait_for_new_pod(ordinal)

    def wait_for_new_pod(self, ordinal: int) -> None:
        def is_alive() -> bool:
            pod = self.server(ordinal)
            return pod.is_running and pod.status_of(7072, "/livez") == 200

        soon("the new pod is alive", is_alive)

    @functools.cached_property
    def address(self) -> str:
        """The address of the clients' Service."""
        service = self.api.get(f"namespaces/{self.namespace}/services/coracle")
        return str(service["spec"]["clusterIP"])

    def write(self) -> bool:
        key = f"written/{time.monotonic_ns()}"
        status, _ = request(self.address, 7070, f"/v1/kv/{key}", token=self.token, put="yes")
        if status == 201:
            self.acknowledged.append(key)
        return status == 201

    def assert_no_write_is_lost(self) -> None:
        stored = self.server(0).coracle("kv", "ls", "written/", "-o", "raw")
        assert self.acknowledged and not set(self.acknowledged) - set(stored.split())
