"""Runs the image and the Compose file on a Docker engine: PROGRAM [SCENARIO...].

Use deploy/checks/run.
"""

import json
import re
import sys
from pathlib import Path

from commands import PATIENCE, ROOT, Object, attempt, enter_sandbox_folder, request, run, soon
from images import DEPENDENCY_LICENSE, DOCKERFILE, build, import_rust_image, start_docker

IMAGE = "coracle:new"
BRIDGE = "192.0.2.1"
COMPOSE = ["docker-compose", "--progress=quiet", "-p", "coracle"]
COMPOSE += ["-f", str(ROOT / "deploy/container/compose.yaml")]
PUBLISHED_PORTS = {"n1": 7070, "n2": 7170, "n3": 7270}


class Container:
    def __init__(self, name: str) -> None:
        self.name = name

    def inspect(self) -> Object:
        return dict(json.loads(run("docker", "container", "inspect", self.name))[0])

    def health(self) -> Object:
        return dict(self.inspect()["State"]["Health"])

    def wait_until_healthy(self) -> None:
        soon(f"{self.name} is healthy", lambda: self.health()["Status"] == "healthy")

    def get(self, port: int, path: str) -> tuple[int | None, str]:
        (network,) = self.inspect()["NetworkSettings"]["Networks"].values()
        return request(network["IPAddress"], port, path)

    def coracle(self, *words: str) -> str:
        timeout = f"--timeout={PATIENCE}s"
        return run("docker", "exec", self.name, "coracle", timeout, *words).strip()

    def members(self) -> dict[str, Object]:
        return {it["name"]: it for it in json.loads(self.coracle("cluster", "members"))}

    def log(self) -> str:
        logs = attempt("docker", "logs", self.name)
        logs.check_returncode()
        return logs.stdout + logs.stderr

    def copy(self, path: str) -> Path:
        run("docker", "cp", f"{self.name}:{path}", ".")
        return Path(Path(path).name)

    def unauthenticated_ports(self) -> list[str]:
        metrics = self.get(7072, "/metrics")[1]
        return sorted(re.findall(r'^coracle_open{door="(\w+)"} 1$', metrics, re.MULTILINE))

    def assert_requires_authentication(self) -> None:
        assert self.get(7070, "/v1/kv/color")[0] == 401
        assert self.unauthenticated_ports() == []
        assert "authentication is disabled" not in self.log()

    def assert_stopped_cleanly(self) -> None:
        state = self.inspect()["State"]
        assert state["Status"] == "exited", state
        assert state["ExitCode"] == 0, state
        assert "is not a setting" not in self.log()

    def remove(self) -> None:
        run("docker", "stop", self.name)
        self.assert_stopped_cleanly()
        run("docker", "rm", self.name)


def start_node(name: str, *flags: str) -> Container:
    """Start the image as the manual does, with the volume of that name."""
    volume = f"--volume={name}:/var/lib/coracle"
    port = "--publish=127.0.0.1:7070:7070"
    run("docker", "run", "-d", "--name", name, port, volume, "--stop-timeout=15", *flags, IMAGE)

    node = Container(name)
    node.wait_until_healthy()
    return node


def token_in(file: Path) -> str:
    assert file.stat().st_mode & 0o007 == 0
    return file.read_text().strip()


def alone() -> None:
    print("--- the image without any setting")
    node = start_node("alone")
    assert node.inspect()["Config"]["User"] == "65532:65532"
    assert DEPENDENCY_LICENSE in node.copy("/usr/share/doc/coracle/THIRD-PARTY-NOTICES").read_text()

    token = token_in(node.copy("/var/lib/coracle/admin.token"))
    assert request("localhost", 7070, "/v1/cluster", token=token)[0] == 200
    assert node.coracle("whoami", "-o", "raw") == "token:admin"
    node.assert_requires_authentication()
    node.remove()


def upgraded() -> None:
    def advises_init(node: Container) -> list[bool]:
        return ["coracle init" in node.get(7070, path)[1] for path in ("/", "/readyz?verbose")]

    print("--- data without authentication: it stays disabled, with warnings, until it is enabled")
    no_files = ["--env=CORACLE_ADMIN_TOKEN_FILE=", "--env=CORACLE_DEFAULT_PEER_SECRET_FILE="]
    node = start_node("older", *no_files, "--env=CORACLE_PEER_ALLOW_PLAIN=true")
    node.coracle("kv", "put", "color", "blue")
    node.remove()

    node = start_node("older")
    assert node.coracle("kv", "get", "color") == "blue"
    assert node.get(7070, "/v1/kv/color")[0] == 200
    assert node.unauthenticated_ports() == ["clients", "peers"]
    assert all(advises_init(node))
    soon("the log has the warning", lambda: "coracle init" in node.log())

    node.coracle("init", "/var/lib/coracle/admin.token")
    assert node.unauthenticated_ports() == ["peers"]
    assert not any(advises_init(node))
    assert node.coracle("kv", "get", "color") == "blue"
    assert node.get(7070, "/v1/kv/color")[0] == 401
    node.remove()


def compose_up(*flags: str) -> None:
    run(*COMPOSE, "up", "--wait", f"--wait-timeout={PATIENCE}", *flags)


def assert_all_serve(nodes: list[Container], token: str) -> None:
    for port in PUBLISHED_PORTS.values():
        assert request("localhost", port, "/v1/kv/color", token=token) == (200, "blue")
    for node in nodes:
        node.assert_requires_authentication()

    def roles() -> dict[str, str]:
        return {name: it["role"] for name, it in nodes[0].members().items()}

    soon("all nodes vote", lambda: roles() == dict.fromkeys(PUBLISHED_PORTS, "voter"))


def compose() -> None:
    nodes = [Container(f"coracle-{name}-1") for name in PUBLISHED_PORTS]
    first = nodes[0]

    print("--- compose: a node is healthy only with a majority")
    run(*COMPOSE, "up", "--build", "--detach", "n1")
    soon("the first node listens", lambda: first.get(7072, "/livez")[0] == 200)
    earlier = first.health()["Log"]
    soon("it is checked twice", lambda: sum(it not in earlier for it in first.health()["Log"]) > 1)
    assert first.health()["Log"][-1]["ExitCode"] > 0
    assert first.health()["Status"] != "healthy"

    print("--- compose: bootstrap")
    compose_up("--build")
    run(*COMPOSE, "cp", "n1:/etc/coracle/admin.token", ".")
    token = token_in(Path("admin.token"))
    elsewhere = ["--url=http://n2:7070", "--token-file=/etc/coracle/admin.token"]
    first.coracle("kv", "put", "color", "blue", *elsewhere)
    assert_all_serve(nodes, token)

    print("--- compose: stop, and start in new containers")
    run(*COMPOSE, "stop")
    for node in nodes:
        node.assert_stopped_cleanly()
    run(*COMPOSE, "down")
    compose_up()
    assert_all_serve(nodes, token)

    print("--- compose: a node whose volume is deleted replaces itself")
    old = first.members()["n1"]["id"]
    first.remove()
    run("docker", "volume", "rm", "coracle_n1")
    compose_up()
    assert_all_serve(nodes, token)
    assert first.members()["n1"]["id"] != old
    run(*COMPOSE, "down")


SCENARIOS = {it.__name__: it for it in (alone, upgraded, compose)}


def main() -> None:
    program = Path(sys.argv[1])
    names = sys.argv[2:] or list(SCENARIOS)
    if not set(names) <= set(SCENARIOS):
        sys.exit(f"error: the scenarios are: {' '.join(SCENARIOS)}")

    enter_sandbox_folder()
    # Without `--dns`, containers would try a public resolver.
    start_docker(f"--bip {BRIDGE}/24 --dns {BRIDGE}")
    import_rust_image(program)
    build(IMAGE, DOCKERFILE, ROOT)

    try:
        for name in names:
            SCENARIOS[name]()
    except Exception:
        for name in run("docker", "ps", "--all", "--format={{.Names}}").split():
            print(f"--- log of {name}", *Container(name).log().splitlines()[-15:], sep="\n")
        raise


main()
