"""Operates one installation as the manual describes, and runs clients against it."""

import contextlib
import itertools
import json
import os
import re
import shlex
import subprocess
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import yaml
from engine import Container, request, run, soon

from .control_plane import Object
from .kubelet import Kubelet, Pod

ROOT = Path(__file__).resolve().parents[3]
# Only a server with this value in a variable may crash.
INVALID = "invalid-on-purpose"


def blocks(heading: str, language: str) -> list[str]:
    """Return a section's code blocks in that language, from the Kubernetes pages or changelog."""
    files = [*ROOT.glob("docs/operations/kubernetes*.md"), ROOT / "CHANGELOG.md"]
    pages = "".join(it.read_text() for it in files)
    section = pages.split(f"## {heading}\n")[1].split("\n#")[0]
    found = [it.split("\n", 1) for it in section.split("```")[1::2]]
    return [text.rstrip() for tag, text in found if tag == language]


def manual(heading: str) -> list[str]:
    """Return the commands of a section."""
    return [line.strip() for block in blocks(heading, "") for line in block.splitlines()]


def values_of(heading: str) -> Object:
    return dict(yaml.safe_load(blocks(heading, "yaml")[0]))


def commit_of(version: str) -> str:
    return (ROOT / "tests/releases/table.txt").read_text().split(f"\n{version} ")[1].split()[0]


def assert_fails(line: str, message: str) -> None:
    done = subprocess.run(["bash", "-c", line], capture_output=True, text=True)
    assert done.returncode != 0 and message in done.stderr, done


class Installation:
    """A namespace and a working directory, which both become the current ones."""

    def __init__(self, kubelet: Kubelet, namespace: str) -> None:
        self.kubelet, self.api, self.namespace = kubelet, kubelet.api, namespace
        self.values: Object = {"image": "coracle:new"}
        self.acknowledged: list[str] = []
        self.began = time.monotonic()
        (kubelet.engine.folder / namespace).mkdir()
        os.chdir(kubelet.engine.folder / namespace)
        run("cp", "--recursive", ROOT / "deploy", ".")
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        self.api.call("POST", "namespaces", {"metadata": {"name": namespace, "labels": labels}})
        run("kubectl", "config", "set-context", "--current", "--namespace", namespace)
        self.shell(*manual("Deploy")[:-1])
        self.token = Path("admin.token").read_text().strip()

    def step(self, text: str) -> None:
        print(f"--- {self.namespace}, after {time.monotonic() - self.began:.0f} s: {text}")

    def pods(self, pattern: str = r"coracle-\d") -> list[Pod]:
        """Return all pods that have ever had such a name, oldest first."""
        own = [it for it in self.kubelet.pods.values() if it.namespace == self.namespace]
        return [it for it in own if re.fullmatch(pattern, it.name)]

    def server(self, ordinal: int) -> Container:
        return self.pods(f"coracle-{ordinal}")[-1].containers[-1]

    def shell(self, *lines: str) -> str:
        """Run commands. `kubectl exec` and `kubectl logs` need a kubelet, and are emulated."""
        Path("values.yaml").write_text(json.dumps(self.values))
        output = ""
        for line in lines:
            if found := re.fullmatch(r"kubectl exec coracle-(\d) -- (.*)", line):
                server = self.server(int(found[1]))
                variables = map("=".join, server.variables.items())
                line = f"env -i {shlex.join([*variables, *server.line([])])} {found[2]}"
            elif found := re.fullmatch(r"kubectl logs job/(.*)", line):
                line = f"cat {self.pods(found[1] + '-.*')[-1].containers[-1].log}"
            output += run("bash", "-ec", line)
        return output

    def deploy(self, flags: str = "", **values: object) -> None:
        self.values |= values
        self.shell(f"{manual('Deploy')[-1]} --timeout 10m {flags}")
        self.settle()

    def members(self) -> dict[str, Object]:
        listed = self.server(0).execute("coracle", "cluster", "members").stdout
        return {it["name"]: it for it in json.loads(listed or "[]")}

    def settle(self) -> None:
        """Wait until exactly the expected pods are ready and vote. None may have crashed."""
        voters = {f"coracle-{it}": "voter" for it in range(self.values.get("replicas", 3))}

        def is_settled() -> bool:
            ready = {
                pod["metadata"]["name"]
                for pod in self.api.items(f"namespaces/{self.namespace}/pods")
                for it in pod["status"].get("conditions", [])
                if (it["type"], it["status"]) == ("Ready", "True")
            }
            members = self.members() if ready == set(voters) else {}
            return {name: it["role"] for name, it in members.items()} == voters

        soon("all pods are ready and vote", is_settled)
        for pod in self.pods():
            assert pod.restarts == 0 or INVALID in str(pod.spec), f"{pod.name} has restarted"
            # 0.1.3 warns about the chart's newer settings, and ignores them.
            if "coracle:released" not in str(pod.spec):
                assert all("is not a setting" not in it.log.read_text() for it in pod.containers)

    def lose_volumes(self, *ordinals: int) -> None:
        # The volumes are lost together, so no new pod may meet an old one that is still stopping.
        machines = "--selector kubernetes.io/hostname!=clients"
        self.shell(f"kubectl cordon {machines}")
        for line in manual("Replace a lost volume")[:2]:
            name = re.findall(r"\S*coracle-0", line)[0]
            self.shell(line.replace(name, " ".join(f"{name[:-1]}{it}" for it in ordinals)))
        self.shell(f"kubectl uncordon {machines}")
        for ordinal in ordinals:
            self.wait_for_new_pod(ordinal)

    def wait_for_new_pod(self, ordinal: int) -> None:
        def is_alive() -> bool:
            pod = self.pods(f"coracle-{ordinal}")[-1]
            return (
                not pod.deleted.is_set() and request(pod.network.address, 7072, "/livez")[0] == 200
            )

        soon("the new pod is alive", is_alive)

    def address(self) -> str:
        return self.kubelet.services.names[f"coracle.{self.namespace}.svc.cluster.local"][0]

    def write(self) -> bool:
        key = f"written/{time.monotonic_ns()}"
        status, _ = request(self.address(), 7070, f"/v1/kv/{key}", token=self.token, put="yes")
        if status == 201:
            self.acknowledged.append(key)
        return status == 201

    def assert_no_write_is_lost(self) -> None:
        stored = self.server(0).coracle("kv", "ls", "written/", "-o", "raw")
        assert self.acknowledged and not set(self.acknowledged) - set(stored.split())

    def start_holder(self, name: str) -> None:
        server = self.pods()[-1].spec
        container = {key: server["containers"][0][key] for key in ("name", "securityContext")}
        container["image"] = "coracle:released"
        container["args"] = ["lock", name, "--ttl=30s", "--url=http://coracle:7070"]
        container["env"] = [{"name": "CORACLE_TOKEN", "value": self.token}]
        spec = {"nodeName": "clients", "restartPolicy": "Never", "containers": [container]}
        spec["securityContext"] = server["securityContext"]
        pod = {"metadata": {"name": name}, "spec": spec}
        self.api.call("POST", f"namespaces/{self.namespace}/pods", pod)

    def fencing_tokens(self) -> list[str]:
        return re.findall(r'"token":\s*"?(\d+)', self.server(0).coracle("lock", "ls"))

    @contextlib.contextmanager
    def clients(self) -> Iterator[None]:
        """Write keys and hold locks through the Service, and check that none is lost."""
        names, stop = [f"holder-{number}" for number in range(4)], threading.Event()
        for name in names:
            self.start_holder(name)
        soon("the locks are held", lambda: len(self.fencing_tokens()) == len(names))
        tokens, times = self.fencing_tokens(), [time.monotonic()]

        def write() -> None:
            while not stop.wait(0.25):
                if self.write():
                    times.append(time.monotonic())

        writer = threading.Thread(target=write, daemon=True)
        writer.start()
        try:
            yield
        finally:
            stop.set()
            writer.join()
        soon("a last write succeeds", self.write)
        self.assert_no_write_is_lost()
        assert all(it.containers[0].process.poll() is None for it in self.pods("holder-.*"))
        assert self.fencing_tokens() == tokens
        pause = max(after - before for before, after in itertools.pairwise(times))
        self.step(f"kept all locks and {len(times)} writes; the longest pause was {pause:.1f} s")
