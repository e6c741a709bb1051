"""Connects the control plane and the machines, and provides volumes."""

import json
import shutil
import threading
from pathlib import Path

from commands import ROOT, Object, run, soon, start

from .control_plane import GATEWAY, SERVICES, ControlPlane
from .pods import Pod

# Five servers and a spare for a drain, in three zones.
MACHINES = [f"machine-{it}" for it in range(6)]
# This machine runs only the pods that name it, so a drain never evicts a client.
CLIENTS = "clients"
# The address that the script `machine` gives the first machine, which is `CLIENTS`.
CLIENTS_ADDRESS = "192.0.2.10"
VOLUMES_PER_SCENARIO = 10


def is_ready(item: Object) -> bool:
    conditions = item["status"].get("conditions", [])
    return any(it["type"] == "Ready" and it["status"] == "True" for it in conditions)


class Cluster:
    """Starts in the working directory, which must have `images.tar`, and ends with the sandbox."""

    def __init__(self) -> None:
        self.folder = Path.cwd()
        self.create_network()
        self.api = ControlPlane()
        self.start_machines()

        # Every pod that has ever existed, by UID, oldest first.
        self.pods: dict[str, Pod] = {}
        threading.Thread(target=self.follow_pods, daemon=True).start()

        annotations = {"storageclass.kubernetes.io/is-default-class": "true"}
        storage_class = {
            "apiVersion": "storage.k8s.io/v1",
            "kind": "StorageClass",
            "metadata": {"name": "shared", "annotations": annotations},
            "provisioner": "kubernetes.io/no-provisioner",
        }
        run("kubectl", "create", "-f", "-", stdin=json.dumps(storage_class))

    def create_network(self) -> None:
        # Without its own MAC address, a bridge changes it as ports come and go.
        run("ip", "link", "add", "switch", "address", "02:00:00:00:00:01", "up", "type", "bridge")
        run("ip", "address", "add", f"{GATEWAY}/24", "dev", "switch")
        run("ip", "route", "add", SERVICES, "via", CLIENTS_ADDRESS)
        run("sysctl", "net.ipv4.ip_forward=1")

        # The machines connect themselves through this file.
        Path("network").touch()
        run("mount", "--bind", "/proc/self/ns/net", "network")

    def start_machines(self) -> None:
        flags = {CLIENTS: "--register-with-taints=clients:NoSchedule"}
        for number, name in enumerate(MACHINES):
            flags[name] = f"--node-labels=topology.kubernetes.io/zone={number % 3}"

        checks = ROOT / "deploy/checks"
        machines = [
            start(f"{checks}/sandbox {checks}/kubernetes/machine {name} {number} {flag}", name)
            for number, (name, flag) in enumerate(flags.items())
        ]

        def are_ready() -> bool:
            assert all(it.poll() is None for it in machines), "a machine has stopped"
            return sum(map(is_ready, self.api.get("nodes")["items"])) == len(machines)

        soon("all machines are ready", are_ready)

    def follow_pods(self) -> None:
        for event in self.api.watch("pods"):
            uid = event["object"]["metadata"]["uid"]
            pod = self.pods.get(uid) or Pod(self.folder, event["object"])
            pod.update(event["object"], is_gone=event["type"] == "DELETED")
            # Other threads iterate over the old dictionary.
            self.pods = self.pods | {uid: pod}

    def create_volumes(self, prefix: str) -> None:
        """Create volumes that every machine can mount, as on a shared file system."""
        anywhere = {"key": "kubernetes.io/hostname", "operator": "Exists"}
        for number in range(VOLUMES_PER_SCENARIO):
            folder = self.volume(f"{prefix}-{number}")
            (folder / "lost+found").mkdir(parents=True)
            spec = {
                "capacity": {"storage": "8Gi"},
                "accessModes": ["ReadWriteOnce"],
                "storageClassName": "shared",
                "local": {"path": str(folder)},
                "nodeAffinity": {
                    "required": {"nodeSelectorTerms": [{"matchExpressions": [anywhere]}]}
                },
            }
            self.api.create("persistentvolumes", {"metadata": {"name": folder.name}, "spec": spec})

    def volume(self, name: str) -> Path:
        return self.folder / "volumes" / name

    def delete_volumes(self) -> None:
        run("kubectl", "delete", "pvc,pv", "--all", "--timeout=4m")
        shutil.rmtree(self.folder / "volumes")
