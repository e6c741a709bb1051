"""Runs three-node clusters from the image, with the settings and probes of the compose file and the StatefulSet.

    unshare --mount --net --pid --fork --mount-proc python3 deploy/checks/clusters.py PROGRAM EMPTY-FOLDER
"""

import json
import os
import re
import shutil
import sys
from pathlib import Path

import yaml
from engine import PATIENCE, Container, Engine, run, soon

DEPLOY = Path(__file__).resolve().parent.parent
NAMESPACE = "shop"


def voters(container):
    members = json.loads(container.coracle("cluster", "members", "-o", "json"))
    return sorted(member["name"] for member in members if member["role"] == "voter")


def stop(containers):
    for container in containers:
        container.terminate()
    for container in containers:
        container.ended()


def is_healthy(container):
    form, *words = container.engine.image["Healthcheck"]["Test"]
    assert form == "CMD", "the image has no shell"
    return container.execute(*words).returncode == 0


def open_doors(container):
    return re.findall(r'^coracle_open{door="(\w+)"} 1$', container.answer(7072, "/metrics")[1], re.MULTILINE)


def assert_closed(containers):
    for container in containers:
        assert container.status_of(7070, "/v1/kv/color") == 401
        assert open_doors(container) == [] and "authentication is disabled" not in container.log.read_text()


def token_in(file):
    assert file.stat().st_mode & 0o007 == 0
    return file.read_text().strip()


def start_from_image(engine, name, variables, volumes, arguments=None):
    """Start a container. A new volume is initialized from the directory in the image."""
    for path, volume in volumes.items():
        if not volume.exists():
            run("cp", "-a", f"{engine.root}{path}", volume)
    user = engine.image["User"].split(":")
    assert int(user[0]) != 0
    return Container(engine, names=[name], variables=variables, arguments=arguments, volumes=volumes, user=user)


def alone(engine):
    print("--- the image without any setting")
    node = start_from_image(engine, "alone", {}, {path: engine.folder / "alone" for path in engine.image["Volumes"]})
    soon("it is healthy", lambda: is_healthy(node))
    assert node.status_of(7070, "/v1/cluster", "localhost:7070", token_in(engine.folder / "alone/admin.token")) == 200
    assert_closed([node])
    assert node.coracle("whoami", "-o", "raw") == "token:admin"
    stop([node])


def upgraded(engine):
    print("--- the image on data without authentication: it stays disabled, with warnings, until it is enabled")
    volumes = {path: engine.folder / "older" for path in engine.image["Volumes"]}

    def start(variables):
        node = start_from_image(engine, "older", variables, volumes)
        soon("it is healthy", lambda: is_healthy(node))
        return node

    def places_that_say_it(node):
        return ["coracle init" in node.answer(7070, path)[1] for path in ("/", "/readyz?verbose")]

    node = start({"CORACLE_ADMIN_TOKEN_FILE": "", "CORACLE_DEFAULT_PEER_SECRET_FILE": ""})
    node.coracle("kv", "put", "color", "blue")
    stop([node])
    node = start({})
    assert node.coracle("kv", "get", "color") == "blue" and node.status_of(7070, "/v1/kv/color") == 200
    assert sorted(open_doors(node)) == ["clients", "peers"] and all(places_that_say_it(node))
    soon("the log has the warning", lambda: "coracle init" in node.log.read_text())
    node.coracle("init", "/var/lib/coracle/admin.token")
    assert open_doors(node) == ["peers"] and not any(places_that_say_it(node))
    assert node.coracle("kv", "get", "color") == "blue" and node.status_of(7070, "/v1/kv/color") == 401
    stop([node])


def compose(engine):
    print("--- compose: bootstrap, healthy only with a majority, stop and restart")
    file = DEPLOY / "container/compose.yaml"
    run("docker-compose", "--file", file, "config", "--quiet")
    services = yaml.safe_load(file.read_text())["services"]

    secret = services.pop("secret")

    def run_service(name, service):
        volumes = {path: engine.folder / volume for volume, path, *_ in (text.split(":") for text in service["volumes"])}
        return start_from_image(engine, name, service.get("environment", {}), volumes, service.get("command"))

    def start(name):
        assert services[name]["depends_on"] == {"secret": {"condition": "service_completed_successfully"}}
        return run_service(name, services[name])

    def is_published(name, node):
        _, outside, inside = services[name]["ports"][0].split(":")
        return node.status_of(int(inside), "/v1/kv/color", f"localhost:{outside}", token) == 200

    first, *others = services
    run_service("secret", secret).ended()
    nodes = [start(first)]
    soon("the first one listens", lambda: nodes[0].status_of(7070, "/livez") == 200)
    assert not is_healthy(nodes[0])
    nodes += map(start, others)
    soon("all are healthy", lambda: all(map(is_healthy, nodes)))
    assert voters(nodes[0]) == sorted(services)
    assert_closed(nodes)
    token = token_in(engine.folder / first / "admin.token")
    elsewhere = ("--url", f"http://{others[0]}:7070", "--token-file", "/var/lib/coracle/admin.token")
    nodes[0].coracle("kv", "put", "color", "blue", *elsewhere)
    stop(nodes)
    run_service("secret", secret).ended()
    nodes = [start(name) for name in services]
    soon("all have the key", lambda: all(map(is_published, services, nodes)))
    assert_closed(nodes)
    stop(nodes)


class StatefulSet:
    """Emulates the parts of the manifest that affect pods."""

    def __init__(self, engine):
        self.engine = engine
        objects = list(yaml.safe_load_all((DEPLOY / "kubernetes/coracle.yaml").read_text()))
        named = {(it["kind"], it["metadata"]["name"]): it["spec"] for it in objects}
        self.spec = named["StatefulSet", "coracle"]
        self.pod = self.spec["template"]["spec"]
        (self.container,) = self.pod["containers"]
        self.ports = {port["name"]: port["containerPort"] for port in self.container["ports"]}
        service, headless = named["Service", "coracle"], named["Service", self.spec["serviceName"]]
        self.client_port = self.ports[service["ports"][0]["targetPort"]]

        # An empty directory stands for an optional Secret that does not exist.
        self.secret = engine.folder / "kubernetes-secret"
        self.secret.mkdir()
        assert self.pod["volumes"][0]["secret"]["optional"]

        labels = self.spec["template"]["metadata"]["labels"]
        budget = named["PodDisruptionBudget", "coracle"]
        assert labels == service["selector"] == headless["selector"] == budget["selector"]["matchLabels"]
        assert budget["maxUnavailable"] * 2 < self.spec["replicas"]
        # `start` assumes these settings: pods run and have names before they are ready.
        assert self.spec["podManagementPolicy"] == "Parallel"
        assert headless["clusterIP"] == "None" and headless["publishNotReadyAddresses"]
        given = self.variables("any")
        seconds = sum(int(given[f"CORACLE_SHUTDOWN_{part}"].removesuffix("s")) for part in ("DELAY", "GRACE"))
        assert seconds < self.pod["terminationGracePeriodSeconds"]

    def variables(self, name):
        variables = {
            "CORACLE_PORT": "tcp://10.96.0.7:7070",
            "CORACLE_PORT_7070_TCP": "tcp://10.96.0.7:7070",
            "CORACLE_PORT_7070_TCP_ADDR": "10.96.0.7",
            "CORACLE_SERVICE_HOST": "10.96.0.7",
            "CORACLE_SERVICE_PORT_CLIENT": "7070",
        }
        fields = {"metadata.name": name, "metadata.namespace": NAMESPACE}
        for entry in self.container["env"]:
            if "valueFrom" in entry:
                variables[entry["name"]] = fields[entry["valueFrom"]["fieldRef"]["fieldPath"]]
            else:
                variables[entry["name"]] = re.sub(r"\$\((\w+)\)", lambda found: variables[found[1]], entry["value"])
        return variables

    def set_env(self, words):
        """Change variables like `kubectl set env`: NAME=VALUE or NAME-."""
        for word in words:
            name, is_set, value = word.partition("=")
            self.container["env"] = [entry for entry in self.container["env"] if entry["name"] != name.removesuffix("-")]
            self.container["env"] += [{"name": name, "value": value}] if is_set else []

    def create_secret(self):
        for name, words in {"admin.token": ("token", "draw"), "peer.secret": ("cert", "secret", "-")}.items():
            (self.secret / name).write_text(run(self.engine.root / "usr/bin/coracle", *words))
            os.chown(self.secret / name, 0, self.pod["securityContext"]["fsGroup"])
            (self.secret / name).chmod(self.pod["volumes"][0]["secret"]["defaultMode"])
        return token_in(self.secret / "admin.token")

    def claim(self, index):
        return self.engine.folder / f"claim{index}"

    def start(self, index):
        name, security = f"coracle-{index}", self.pod["securityContext"]
        mount, secrets = self.container["volumeMounts"]
        assert secrets["name"] == self.pod["volumes"][0]["name"]
        assert mount["name"] == self.spec["volumeClaimTemplates"][0]["metadata"]["name"]
        if not self.claim(index).exists():
            (self.claim(index) / "lost+found").mkdir(parents=True)
            os.chown(self.claim(index), 0, security["fsGroup"])
            self.claim(index).chmod(0o2775)
        return Container(
            self.engine,
            names=[f"{name}.{self.spec['serviceName']}.{NAMESPACE}.svc"],
            variables=self.variables(name),
            arguments=self.container["args"],
            volumes={mount["mountPath"]: self.claim(index), secrets["mountPath"]: self.secret},
            user=(security["runAsUser"], security["runAsGroup"]),
        )

    def probe(self, kind, pod):
        get = self.container[f"{kind}Probe"]["httpGet"]
        return pod.status_of(self.ports[get["port"]], get["path"])

    def are_ready(self, pods):
        soon("the pods are ready", lambda: all(self.probe("readiness", pod) == 200 for pod in pods))


def kubernetes(engine):
    print("--- Kubernetes: bootstrap and probes")
    manifest = StatefulSet(engine)
    names = [f"coracle-{index}" for index in range(manifest.spec["replicas"])]
    early = manifest.start(0)
    assert early.process.wait(PATIENCE) == 1 and "the initial members need a shared peer secret" in early.log.read_text()
    token = manifest.create_secret()
    pods = [manifest.start(0)]
    soon("the first pod has started", lambda: manifest.probe("startup", pods[0]) == 200)
    assert (manifest.probe("liveness", pods[0]), manifest.probe("readiness", pods[0])) == (200, 503)
    pods += map(manifest.start, range(1, len(names)))
    manifest.are_ready(pods)
    assert voters(pods[0]) == names
    assert_closed(pods)
    assert pods[0].status_of(manifest.ports["metrics"], "/metrics") == 200
    pods[0].coracle("kv", "put", "color", "blue")
    for rest in ("", f".{NAMESPACE}", f".{NAMESPACE}.svc", f".{NAMESPACE}.svc.cluster.local"):
        assert pods[1].status_of(manifest.client_port, "/v1/kv/color", f"coracle{rest}:7070", token) == 200, rest

    print("--- Kubernetes: rolling update as in the manual, each pod at a new address")
    manual = (DEPLOY.parent / "docs/operations/kubernetes.md").read_text()
    manifest.set_env(re.search(r"^kubectl set env statefulset/coracle (.*)$", manual, re.MULTILINE)[1].split())
    for index in reversed(range(len(pods))):
        engine.call(pods[index - 1].address, "coracle")
        pods[index].terminate()
        soon("the pod reports that it is not ready", lambda: manifest.probe("readiness", pods[index]) == 503)
        assert pods[index].status_of(manifest.client_port, "/v1/kv/color", token=token) == 200
        pods[index].ended()
        pods[index] = manifest.start(index)
        manifest.are_ready(pods)
    pods[0].coracle("cluster", "health")

    print("--- Kubernetes: a lost volume")
    stop(pods[:1])
    shutil.rmtree(manifest.claim(0))
    pods[0] = manifest.start(0)
    pods[1].coracle("cluster", "replace", names[0])
    manifest.are_ready(pods)
    soon("it votes", lambda: voters(pods[0]) == names)
    assert pods[0].coracle("kv", "get", "color", "-o", "raw") == "blue"
    assert_closed(pods[1:])
    pods[0].coracle("snapshot", "save", "/var/lib/coracle/today.snap")
    pods[2].coracle("kv", "put", "color", "green")
    assert pods[2].coracle("kv", "get", "color", "-o", "raw") == "green"
    stop(pods)

    print("--- Kubernetes: a missing Secret")
    (manifest.secret / "peer.secret").rename(manifest.secret / "moved")
    early = manifest.start(0)
    assert early.process.wait(PATIENCE) == 1 and "has used peer authentication" in early.log.read_text()
    (manifest.secret / "moved").rename(manifest.secret / "peer.secret")
    kubernetes_disasters(manifest, manual, names)


def kubernetes_disasters(manifest: StatefulSet, manual: str, names: list[str]) -> None:
    """Follow the manual after only the last pod's volume has survived, and then restore the first pod's backup."""
    engine, backup = manifest.engine, manifest.engine.folder / "backup"
    manifest.claim(0).rename(backup)
    shutil.rmtree(manifest.claim(1))
    pod = yaml.safe_load((DEPLOY / "kubernetes/recover.yaml.in").read_text().replace("SURVIVOR", names[2]))["spec"]
    security, container = pod["securityContext"], pod["containers"][0]
    assert security == manifest.pod["securityContext"]
    recover, restore = container["args"], yaml.safe_load(re.search(r"^args: (.*)$", manual, re.MULTILINE)[1])
    variables = re.search(r"kubectl set env statefulset/coracle (CORACLE_DATA.*)", manual)[1]
    for index, arguments, color in [(2, recover, "green"), (0, restore, "blue")]:
        print("--- Kubernetes:", *arguments)
        volumes = {container["volumeMounts"][0]["mountPath"]: manifest.claim(index), "/backup": backup}
        user = (security["runAsUser"], security["runAsGroup"])
        Container(engine, names=[], variables={}, arguments=arguments, volumes=volumes, user=user).ended()
        manifest.set_env(variables.replace(recover[-1], arguments[-1]).split())
        pods = [manifest.start(number) for number in range(len(names))]
        manifest.are_ready([pods[index]])
        engine.call(pods[index].address, "coracle")
        manifest.are_ready(pods)
        soon("all pods vote", lambda: voters(pods[1]) == names)
        assert pods[1].coracle("kv", "get", "color", "-o", "raw") == color
        assert_closed(pods)
        stop(pods)


def main():
    assert os.getpid() == 1, __doc__
    engine = Engine(Path(sys.argv[1]), Path(sys.argv[2]).resolve())
    try:
        alone(engine)
        upgraded(engine)
        compose(engine)
        kubernetes(engine)
    except Exception:
        for container in engine.containers[-4:]:
            print(f"--- {container.address}", *container.log.read_text().splitlines()[-15:], sep="\n")
        raise


main()
