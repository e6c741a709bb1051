"""Starts a Docker engine, and makes images from this machine's programs, without a registry."""

import re
import shutil
import subprocess
import tempfile
import tomllib
from pathlib import Path

from commands import ROOT, attempt, run, soon, start

DOCKERFILE = ROOT / "deploy/container/Dockerfile"
DEPENDENCY_LICENSE = "Copyright of the example crate"


def start_docker(flags: str) -> subprocess.Popen[bytes]:
    Path("daemon.json").write_text("{}")
    data = Path("docker").resolve()
    engine = start(f"dockerd --config-file daemon.json --data-root {data} {flags}")
    soon("Docker responds", lambda: attempt("docker", "info").returncode == 0)
    return engine


def add_program(root: Path, name: str, program: Path | None = None) -> None:
    """Copy a program, by default from PATH, and its libraries into an image's files."""
    source = program or Path(shutil.which(name) or name).resolve(strict=True)
    run("install", "-D", source, root / "usr/bin" / name)

    # `ldd` omits the loader of a program that needs no library.
    segments = attempt("readelf", "--segments", source).stdout
    for loader in re.findall(r"interpreter: (/\S+)]", segments):
        run("install", "-D", loader, f"{root}{loader}")
    for library, path in re.findall(r"\t([^/\s]+) => (/\S+)", attempt("ldd", source).stdout):
        run("install", "-D", path, root / "usr/lib" / library)


def new_root() -> Path:
    root = Path(tempfile.mkdtemp())
    root.chmod(0o755)
    return root


def import_image(name: str, root: Path, *instructions: str) -> None:
    """Turn the files into an image, with settings in the syntax of a Dockerfile."""
    archive = root.with_suffix(".tar")
    run("tar", "--create", "--file", archive, "--directory", root, ".")
    run("docker", "import", *(f"--change={it}" for it in instructions), archive, name)
    archive.unlink()
    shutil.rmtree(root)


def import_rust_image(program: Path) -> None:
    """Replace the Dockerfile's Rust image with one whose `cargo` only installs the program."""
    (name,) = re.findall(r"^FROM (\S+) AS build$", DOCKERFILE.read_text(), re.MULTILINE)
    workspace = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]
    assert f":{workspace['package']['rust-version']}-" in name, f"{name} has another Rust version"

    # Alpine's shell and tools are BusyBox, too. Debian's BusyBox has no `install`.
    root = new_root()
    add_program(root, "busybox")
    add_program(root, "install")
    (root / "bin").mkdir()
    for tool in run("busybox", "--list").split():
        (root / "bin" / tool).symlink_to("/usr/bin/busybox")

    add_program(root / "prebuilt", "coracle", program)
    run("strip", root / "prebuilt/usr/bin/coracle")
    certificates = "etc/ssl/certs/ca-certificates.crt"
    license_file = root / "crates/example-1.0.0/LICENSE"
    run("install", "-D", f"/{certificates}", root / certificates)
    run("install", "-D", "/dev/stdin", license_file, stdin=DEPENDENCY_LICENSE)
    run("install", "/dev/stdin", root / "bin/apk", stdin="#!/bin/sh\n")
    run("install", ROOT / "deploy/checks/fake-cargo", root / "bin/cargo")
    run("install", "--directory", "--mode=1777", root / "tmp")
    import_image(name, root)


def build(name: str, dockerfile: Path, context: Path) -> None:
    # `RUN --mount` needs BuildKit, which is the default only since Docker 23.
    flags = ["--network=none", "--file", dockerfile, "--tag", name]
    built = attempt("env", "DOCKER_BUILDKIT=1", "docker", "build", *flags, context)
    assert built.returncode == 0, built.stderr
