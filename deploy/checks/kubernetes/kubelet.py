"""Emulates the kubelets and a storage provisioner. A real kubelet changes machine-wide settings."""

import base64
import os
import re
import shutil
import signal
import subprocess
import threading
import time
from pathlib import Path

from engine import GATEWAY, Container, Engine, Network, run

from .control_plane import ControlPlane, Object
from .services import Services, start_sidecar

# The ID of pods that name no user, as OpenShift assigns it.
ASSIGNED_ID = 1_000_620_000


def expand(text: str, variables: dict[str, str]) -> str:
    return re.sub(r"\$\((\w+)\)", lambda name: variables.get(name[1], name[0]), text)


def claims(spec: Object) -> set[str]:
    sources = [it.get("persistentVolumeClaim") for it in spec.get("volumes", [])]
    return {it["claimName"] for it in sources if it}


class Kubelet:
    """Runs the pods of all machines. `images` has the command name and binary of each image."""

    def __init__(self, engine: Engine, images: dict[str, tuple[str, Path]]) -> None:
        self.engine, self.images, self.api = engine, images, ControlPlane()
        self.services = Services(self.api)
        self.pods: dict[str, Pod] = {}
        self.volumes = engine.folder / "volumes"
        self.volumes.mkdir()
        for number, name in enumerate([f"machine-{it}" for it in range(6)] + ["clients"]):
            labels = {
                "kubernetes.io/hostname": name,
                "topology.kubernetes.io/zone": str(number % 3),
            }
            node = {
                "metadata": {"name": name, "labels": labels},
                "spec": {"unschedulable": name == "clients"},
                "status": {
                    "capacity": {"cpu": "8", "memory": "32Gi", "pods": "50"},
                    "conditions": [{"type": "Ready", "status": "True"}],
                },
            }
            self.api.call("POST", "nodes", node)
        threading.Thread(target=self.sync, daemon=True).start()

    def sync(self) -> None:
        while True:
            self.services.sync()
            self.provision()
            listed = {it["metadata"]["uid"]: it for it in self.api.items("pods")}
            for uid, it in listed.items():
                if (
                    uid not in self.pods
                    and "nodeName" in it["spec"]
                    and self.can_attach(it["spec"])
                ):
                    self.pods = self.pods | {uid: Pod(self, it)}
            for uid, pod in self.pods.items():
                if uid not in listed or "deletionTimestamp" in listed[uid]["metadata"]:
                    pod.deleted.set()
            time.sleep(1)

    def can_attach(self, spec: Object) -> bool:
        """A volume is attached to one machine at a time."""
        others = [it.spec for it in self.pods.values() if not it.has_ended]
        return not any(
            claims(it) & claims(spec) for it in others if it["nodeName"] != spec["nodeName"]
        )

    def provision(self) -> None:
        for claim in self.api.items("persistentvolumeclaims"):
            folder = self.volumes / claim["metadata"]["uid"]
            if not folder.exists():
                (folder / "lost+found").mkdir(parents=True)
                spec = {
                    "capacity": claim["spec"]["resources"]["requests"],
                    "accessModes": claim["spec"]["accessModes"],
                    "claimRef": {it: claim["metadata"][it] for it in ("namespace", "name", "uid")},
                    "hostPath": {"path": str(folder)},
                }
                volume = {"metadata": {"name": folder.name}, "spec": spec}
                self.api.call("POST", "persistentvolumes", volume)


class Pod:
    """Runs a pod's init containers and its one container, and reports their status."""

    def __init__(self, kubelet: Kubelet, pod: Object) -> None:
        self.kubelet, self.api = kubelet, kubelet.api
        self.metadata, self.spec = pod["metadata"], pod["spec"]
        self.name, self.namespace = self.metadata["name"], self.metadata["namespace"]
        self.path = f"namespaces/{self.namespace}/pods/{self.name}"
        self.folder = kubelet.engine.folder / self.metadata["uid"]
        self.user = self.spec["securityContext"].get("runAsUser", ASSIGNED_ID)
        self.group = self.spec["securityContext"].get("fsGroup", ASSIGNED_ID)
        self.network, self.deleted = Network(kubelet.engine), threading.Event()
        self.containers: list[Container] = []
        self.restarts = 0
        self.has_ended = False
        threading.Thread(target=self.live, daemon=True).start()

    def live(self) -> None:
        self.folder.mkdir()
        domain = f"{self.namespace}.svc.cluster.local"
        host = self.spec.get("hostname", self.name)
        own = f"{self.network.address} {host}.{self.spec.get('subdomain')}.{domain}"
        (self.folder / "hosts").write_text(f"127.0.0.1 localhost\n{own} {host}\n")
        search = f"search {domain} svc.cluster.local cluster.local\noptions ndots:5"
        (self.folder / "resolv.conf").write_text(f"nameserver {GATEWAY}\n{search}\n")
        self.volumes = {it["name"]: self.volume(it) for it in self.spec.get("volumes", [])}
        has_sidecar = "sidecar" in self.metadata.get("annotations", {})
        sidecar = start_sidecar(self.network, self.folder) if has_sidecar else None
        self.report("Running")
        (main,) = self.spec["containers"]
        succeeded = all(self.run(it) for it in [*self.spec.get("initContainers", []), main])
        while self.spec["restartPolicy"] == "Always" and not self.deleted.is_set():
            self.restarts += 1
            self.report("Running")
            if not self.deleted.wait(10):
                self.run(main)
        if sidecar:
            sidecar.kill()
        self.network.disconnect()
        self.has_ended = True
        self.report("Succeeded" if succeeded else "Failed")
        self.deleted.wait()
        options = {"gracePeriodSeconds": 0, "preconditions": {"uid": self.metadata["uid"]}}
        self.api.call("DELETE", self.path, options)
        shutil.rmtree(self.folder)

    def report(self, phase: str, is_ready: bool = False) -> None:
        now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        ready = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": now}
        status = {"phase": phase, "podIP": self.network.address, "conditions": [ready]}
        self.api.call("PATCH", f"{self.path}/status", {"status": status})

    def get(self, kind: str, name: str) -> Object:
        return self.api.call("GET", f"namespaces/{self.namespace}/{kind}/{name}")

    def secret(self, name: str) -> dict[str, str]:
        data = self.get("secrets", name).get("data", {})
        return {key: base64.b64decode(value).decode() for key, value in data.items()}

    def files(self, source: Object) -> dict[str, str]:
        if it := source.get("projected"):
            return dict(file for part in it["sources"] for file in self.files(part).items())
        if it := source.get("serviceAccountToken"):
            account = self.spec["serviceAccountName"]
            token = run("kubectl", "-n", self.namespace, "create", "token", account)
            return {it["path"]: token}
        if it := source.get("secret"):
            data = self.secret(it["secretName"])
        elif it := source.get("configMap"):
            data = self.get("configmaps", it["name"])["data"]
        else:
            return {}
        return {item["path"]: data[item["key"]] for item in it["items"]} if "items" in it else data

    def volume(self, volume: Object) -> Path:
        folder: Path = self.folder / volume["name"]
        if claim := volume.get("persistentVolumeClaim"):
            uid = self.get("persistentvolumeclaims", claim["claimName"])["metadata"]["uid"]
            folder = self.kubelet.volumes / uid
        folder.mkdir(exist_ok=True)
        if (claim or "emptyDir" in volume) and folder.stat().st_gid != self.group:
            run("chgrp", "-R", self.group, folder)
            run("chmod", "-R", "g+rwX", folder)
        for name, text in self.files(volume).items():
            (folder / name).write_text(text)
            (folder / name).chmod(0o440)
            os.chown(folder / name, 0, self.group)
        return folder

    def variables(self, spec: Object) -> dict[str, str]:
        # Kubernetes sets such variables for each Service.
        found = {"CORACLE_PORT": "tcp://198.51.100.7:7070", "CORACLE_SERVICE_PORT_CLIENT": "7070"}
        for source in spec.get("envFrom", []):
            if it := source.get("configMapRef"):
                found |= self.get("configmaps", it["name"]).get("data", {})
            else:
                found |= self.secret(source["secretRef"]["name"])
        for entry in spec.get("env", []):
            if it := entry.get("valueFrom", {}).get("fieldRef"):
                field, _, key = it["fieldPath"].removeprefix("metadata.").partition("['")
                value = self.metadata[field][key[:-2]] if key else self.metadata[field]
            elif it := entry.get("valueFrom", {}).get("secretKeyRef"):
                value = self.secret(it["name"]).get(it["key"], "")
            else:
                value = expand(entry.get("value", ""), found)
            found[entry["name"]] = value
        return found

    def run(self, spec: Object) -> bool:
        name, binary = self.kubelet.images[spec["image"]]
        volumes = {it["mountPath"]: self.volumes[it["name"]] for it in spec.get("volumeMounts", [])}
        volumes |= {f"/etc/{file}": self.folder / file for file in ("hosts", "resolv.conf")}
        variables = self.variables(spec)
        container = Container(
            self.kubelet.engine,
            self.network,
            variables=variables,
            command=[name, *(expand(it, variables) for it in spec["args"])],
            volumes=volumes | {f"/usr/bin/{name}": binary},
            user=(self.user, self.group),
        )
        self.containers.append(container)
        self.probe(spec, container)
        if container.process.poll() is None:
            container.terminate()
        try:
            return container.process.wait(self.spec["terminationGracePeriodSeconds"]) == 0
        except subprocess.TimeoutExpired:
            container.terminate(signal.SIGKILL)
            return container.process.wait() == 0

    def probe(self, spec: Object, container: Container) -> None:
        """Probe the container until it ends or must be stopped."""
        ports = {it["name"]: it["containerPort"] for it in spec.get("ports", [])}
        due = {"startupProbe": 0.0} if "startupProbe" in spec else {}
        failures: dict[str, int] = {}
        is_ready = False
        while container.process.poll() is None and not self.deleted.wait(0.5):
            for kind in [kind for kind, at in due.items() if at <= time.monotonic()]:
                due[kind] = time.monotonic() + spec[kind]["periodSeconds"]
                get = spec[kind]["httpGet"]
                passed = container.status_of(ports[get["port"]], get["path"]) == 200
                failures[kind] = 0 if passed else failures.get(kind, 0) + 1
                failed = failures[kind] >= spec[kind]["failureThreshold"]
                if kind == "readinessProbe":
                    if failed if is_ready else passed:
                        is_ready = passed
                        self.report("Running", is_ready)
                elif failed:
                    return
                elif passed and kind == "startupProbe":
                    due = {"readinessProbe": 0.0, "livenessProbe": 0.0}
