"""Builds the images that every machine of the cluster has."""

import re
from pathlib import Path

from commands import ROOT, run
from images import (
    DOCKERFILE,
    add_program,
    build,
    import_image,
    import_rust_image,
    new_root,
    start_docker,
)

# Like a service mesh's proxy, this accepts every connection, and forwards it from loopback.
PROXY_CONFIG = """
global
    maxconn 500
    nbthread 1
defaults
    retries 0
    timeout connect 5s
    timeout client 1h
    timeout server 1h
listen client
    bind :17070
    server pod "${POD_IP}:7070" source 127.0.0.6
listen peer
    bind :17071
    server pod "${POD_IP}:7071" source 127.0.0.6
"""


def import_program(image: str, program: str, *arguments: str, config: str = "") -> None:
    root = new_root()
    add_program(root, program)
    if config:
        (root / "config").write_text(config)

    words = ", ".join(f'"{it}"' for it in [f"/usr/bin/{program}", *arguments])
    import_image(image, root, f"ENTRYPOINT [{words}]", "USER 65535")


def save_images(program: Path, released: Path, archive: Path) -> None:
    engine = start_docker("--bridge=none --iptables=false --ip-forward=false")
    for image, binary in {"coracle:released": released, "coracle:new": program}.items():
        import_rust_image(binary)
        build(image, DOCKERFILE, ROOT)
    run("docker", "tag", "coracle:new", "coracle:newer")

    (rclone,) = re.findall(r"rclone/rclone:\S+", (ROOT / "deploy/helm/values.yaml").read_text())
    import_program(rclone, "rclone")
    import_program("pause:local", "sleep", "infinity")
    import_program("proxy:local", "haproxy", "-W", "-db", "-f", "/config", config=PROXY_CONFIG)

    run("docker", "save", "--output", archive, "coracle", rclone, "pause", "proxy")
    engine.terminate()
    engine.wait()
