"""Runs three-node clusters from the image, with the settings and probes of the compose file.

    unshare --mount --net --pid --fork --mount-proc python3 deploy/checks/clusters.py PROGRAM EMPTY-FOLDER
"""

import json
import os
import re
import sys
from pathlib import Path

import yaml
from engine import Container, Engine, Network, run, soon

DEPLOY = Path(__file__).resolve().parent.parent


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
    network, command = Network(engine), engine.image["Entrypoint"] + (arguments or engine.image["Cmd"])
    engine.call(network.address, name)
    return Container(engine, network, variables=variables, command=command, volumes=volumes, user=user)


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
    soon("the first one listens", lambda: nodes[0].status_of(7072, "/livez") == 200)
    assert not is_healthy(nodes[0])
    nodes += map(start, others)
    soon("all are healthy", lambda: all(map(is_healthy, nodes)))
    assert voters(nodes[0]) == sorted(services)
    assert_closed(nodes)
    token = token_in(engine.folder / "secret/admin.token")
    elsewhere = ("--url", f"http://{others[0]}:7070", "--token-file", "/etc/coracle/admin.token")
    nodes[0].coracle("kv", "put", "color", "blue", *elsewhere)
    stop(nodes)
    run_service("secret", secret).ended()
    nodes = [start(name) for name in services]
    soon("all have the key", lambda: all(map(is_published, services, nodes)))
    assert_closed(nodes)
    stop(nodes)


def main():
    assert os.getpid() == 1, __doc__
    engine = Engine(Path(sys.argv[1]), Path(sys.argv[2]).resolve())
    try:
        alone(engine)
        upgraded(engine)
        compose(engine)
    except Exception:
        for container in engine.containers[-4:]:
            print(f"--- {container.address}", *container.log.read_text().splitlines()[-15:], sep="\n")
        raise


main()
