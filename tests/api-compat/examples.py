"""Compiles the previous release's examples and README snippets against today's libraries.

Each language's function gets the release's files and an empty folder, and returns the errors.
"""

import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import excuses
import snippets
from excuses import ROOT


def output(*command: str | Path, cwd: Path = ROOT) -> str:
    """Runs a command that must succeed."""
    return subprocess.run(command, cwd=cwd, check=True, stdout=subprocess.PIPE, text=True).stdout


def compile_errors(start: str, *command: str | Path, cwd: Path) -> list[str]:
    """Runs a compiler. An error is a line that matches `start`, and the indented lines below it."""
    result = subprocess.run(
        command, cwd=cwd, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    )
    if result.returncode == 0:
        return []

    errors = re.findall(rf"^(?:{start}).*(?:\n[ \t].*)*", result.stdout, re.M)
    if not errors:
        sys.exit(f"error: {command[0]} failed:\n{result.stdout}")
    return errors


def rust(release: Path, work: Path) -> list[str]:
    # With `--workspace`, an example has the features of `cargo test --workspace`, and so shares
    # that command's libraries.
    build = "cargo build --workspace --example hello --locked"
    messages = output(*build.split(), "--message-format=json-render-diagnostics")
    libraries: dict[str, list[str]] = {}
    folders: set[Path] = set()
    for message in map(json.loads, messages.splitlines()):
        if message["reason"] == "compiler-artifact":
            libraries[message["target"]["name"]] = message["filenames"]
            folders.update(Path(file).parent for file in message["filenames"])

    rustc = ["rustc", "--edition=2024", "--emit=metadata", "--cap-lints=allow", f"--out-dir={work}"]
    rustc += ["--error-format=short", *(f"-Ldependency={folder}" for folder in folders)]
    for name in ("anyhow", "coracle_client", "futures", "serde", "serde_json", "tokio"):
        rustc += [f"--extern={name}={file}" for file in libraries[name]]

    return [
        error
        for example in sorted(release.glob("clients/rust/examples/*.rs"))
        for error in compile_errors(r"\S+:\d+:\d+: error", *rustc, example, cwd=ROOT)
    ]


def python(release: Path, work: Path) -> list[str]:
    client = ROOT / "clients/python"
    output(client / "tools/environment", client / ".venv", client / "tools/requirements.txt")
    shutil.copytree(release / "clients/python/examples", work / "examples")
    shutil.copytree(release / "examples/work_queue", work / "work_queue")
    snippets.extract(release / "clients/python/README.md", "python", "py", work)

    (work / "mypy.ini").write_text(
        "[mypy]\n"
        f"mypy_path = {client / 'src'}\n"
        f"cache_dir = {ROOT / 'target/clients/released-mypy-cache'}\n"
        "check_untyped_defs = True\n"
        "follow_imports = silent\n"
        # The examples are not annotated, and do not narrow a result whose type they know.
        "strict_optional = False\n"
        "disable_error_code = list-item, union-attr, var-annotated\n"
    )
    files = [file.relative_to(work) for file in work.rglob("*.py")]
    return compile_errors(r"\S+:\d+: error", client / ".venv/bin/mypy", *files, cwd=work)


def typescript(release: Path, work: Path) -> list[str]:
    client = ROOT / "clients/typescript"
    output(client / "compile")
    shutil.copytree(release / "clients/typescript/examples", work / "examples")
    shutil.copytree(release / "examples/live_config", work / "live_config")
    snippets.extract(release / "clients/typescript/README.md", "ts|typescript", "ts", work)

    (work / "node_modules").mkdir()
    (work / "node_modules/coracle-client").symlink_to(client)
    (work / "node_modules/@types").symlink_to(client / "node_modules/@types")
    (work / "package.json").write_text('{"type": "module"}')
    options = {"target": "esnext", "module": "nodenext", "types": ["node"], "strict": True}
    options |= {"checkJs": True, "skipLibCheck": True, "noEmit": True}
    (work / "tsconfig.json").write_text(json.dumps({"compilerOptions": options}))
    return compile_errors(r"\S+: error", client / "node_modules/.bin/tsc", cwd=work)


def go(release: Path, work: Path) -> list[str]:
    client = ROOT / "clients/go"
    shutil.copytree(release / "clients/go/examples", work / "examples")
    shutil.copytree(release / "examples/web_service", work / "web_service")
    (work / "web_service/go.mod").unlink()
    for example in release.glob("clients/go/adapters/*/example"):
        shutil.copytree(example, work / example.parent.name)
    snippets.extract(release / "clients/go/README.md", "go", "go", work)

    (work / "go.mod").write_text("module released\n\ngo 1.27\n")
    adapters = [module.parent for module in client.glob("adapters/*/go.mod")]
    output("go", "work", "init", ".", client, *adapters, cwd=work)
    errors = compile_errors(r"\S+\.go:\d+", "go", "build", "-gcflags=-e", "./...", cwd=work)
    # A snippet leaves its results to the reader, and uses only some of its template's imports.
    return [error for error in errors if not re.match(r"readme_.* and not used", error)]


def java(release: Path, work: Path) -> list[str]:
    client = ROOT / "clients/java"
    output("bash", "-ec", ". clients/java/build.sh; build_library")
    shutil.copytree(release / "clients/java/examples", work / "examples")
    shutil.copytree(release / "examples/map_reduce", work / "map_reduce")
    snippets.extract(release / "clients/java/README.md", "java", "java", work)

    classpath = os.pathsep.join(f"{client}/target/{part}" for part in ("library", "lib/*"))
    javac = ["javac", "-J-XX:TieredStopAtLevel=1", "-proc:none", "-Xmaxerrs", "1000"]
    javac += ["--class-path", classpath, "-d", "classes"]
    files = [file.relative_to(work) for file in work.rglob("*.java")]
    return compile_errors(r"\S+:\d+: error", *javac, *files, cwd=work)


CHECKS = {check.__name__: check for check in (rust, python, typescript, go, java)}


def main(languages: list[str]) -> int:
    if unknown := set(languages) - CHECKS.keys():
        sys.exit(f"error: unknown language {', '.join(unknown)}; use: {' '.join(CHECKS)}")

    passed = True
    with tempfile.TemporaryDirectory() as folder:
        release = Path(folder, "release")
        output(ROOT / "tests/api-compat/unpack-release", release, "clients", "examples")
        for language in languages or CHECKS:
            print(f"--- {language}", flush=True)
            work = Path(folder, language)
            work.mkdir()
            passed &= excuses.report(language, CHECKS[language](release, work))
    return int(not passed)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
