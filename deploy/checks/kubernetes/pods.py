"""Observes a pod, also after its deletion, and runs commands in its main container."""

import contextlib
import os
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

from commands import PATIENCE, Object, attempt, request


class Pod:
    """The last state that the API server has reported."""

    def __init__(self, cluster_folder: Path, state: Object) -> None:
        self.name: str = state["metadata"]["name"]
        self.namespace: str = state["metadata"]["namespace"]
        self.uid: str = state["metadata"]["uid"]
        self.kubelet_logs = cluster_folder / "logs"
        self.kept_logs = cluster_folder / "kept-logs" / self.uid
        self.kept_logs.mkdir(parents=True)

    def update(self, state: Object, *, is_gone: bool) -> None:
        self.state = state
        self.spec: Object = state["spec"]
        self.is_deleted = is_gone or "deletionTimestamp" in state["metadata"]

        # The kubelet removes a pod's logs with the pod. A second link keeps them.
        with contextlib.suppress(FileNotFoundError):
            for log in self.kubelet_logs.glob(f"*/{self.namespace}_{self.name}_{self.uid}/*/*.log"):
                with contextlib.suppress(FileExistsError):
                    os.link(log, self.kept_logs / f"{log.parent.name}.{log.name}")

    def log(self, container: str = "*") -> str:
        logs = sorted(self.kept_logs.glob(f"{container}.*.log"))
        return "".join(it.read_text(errors="replace") for it in logs)

    @property
    def address(self) -> str:
        """The pod's IP address, which is empty until the pod has started."""
        return str(self.state["status"].get("podIP", ""))

    @property
    def container(self) -> Object:
        """The status of the main container, which is empty until the pod is scheduled."""
        (status,) = self.state["status"].get("containerStatuses", [{}])
        return dict(status)

    @property
    def restarts(self) -> int:
        return int(self.container.get("restartCount", 0))

    @property
    def is_running(self) -> bool:
        return "running" in self.container.get("state", {}) and not self.is_deleted

    def execute(self, *words: str) -> subprocess.CompletedProcess[str]:
        target = ["--namespace", self.namespace, self.name, "--container=coracle"]
        return attempt("kubectl", "exec", *target, "--", *words)

    def coracle(self, *words: str) -> str:
        done = self.execute("coracle", "--timeout", f"{PATIENCE}s", *words)
        assert done.returncode == 0, done
        return done.stdout.strip()

    def status_of(self, port: int, path: str, token: str | None = None) -> int | None:
        return request(self.address, port, path, token=token)[0] if self.address else None

    def metrics(self) -> dict[str, float]:
        lines = request(self.address, 7072, "/metrics")[1].splitlines()
        samples = [it.rsplit(" ", 1) for it in lines if it.startswith("coracle_")]
        return {name: float(value) for name, value in samples}

    def process(self) -> Path:
        """Return the folder in /proc of the main container's first process."""
        container_id = self.container["containerID"].removeprefix("containerd://")
        for folder in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                is_inside = container_id in (folder / "cgroup").read_text()
                if is_inside and "\t1\nNSpgid:" in (folder / "status").read_text():
                    return folder
        raise ProcessLookupError(f"{self.name} has no process")

    @contextlib.contextmanager
    def frozen(self) -> Iterator[None]:
        """Stop the process. The kernel still accepts its connections, and nothing responds."""
        process_id = int(self.process().name)
        os.kill(process_id, signal.SIGSTOP)
        try:
            yield
        finally:
            os.kill(process_id, signal.SIGCONT)
