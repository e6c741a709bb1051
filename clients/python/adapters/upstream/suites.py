"""Runs Celery's and kombu's integration tests from their source distributions.

Usage: suites.py [celery|kombu [PYTEST_ARGUMENT...]]
"""

import contextlib
import os
import subprocess
import sys
import tempfile
from importlib.metadata import version
from pathlib import Path

from cluster import Cluster, wait_for
from exceptions import UNRELATED_FILES
from redis_server import redis_server

HERE = Path(__file__).resolve().parent


def unpack_tests(package: str, directory: Path) -> Path:
    name, cache = f"{package}-{version(package)}", Path(sys.prefix, "sources")
    if not (archive := cache / f"{name}.tar.gz").exists():
        pip = [sys.executable, "-m", "pip", "download", "--quiet", "--no-deps", "--dest", cache]
        subprocess.run([*pip, "--no-binary", package, name.replace("-", "==")], check=True)
    subprocess.run(["tar", "-xf", archive, "-C", directory, f"{name}/t"], check=True)
    return directory / name


def run(package: str, arguments: list[str]) -> int:
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        root = unpack_tests(package, directory)
        cluster = stack.enter_context(contextlib.closing(Cluster(directory)))
        cluster.start(1)
        url = f"coracle://{wait_for(cluster.leader)}"
        own = {k: v for k, v in os.environ.items() if not k.startswith(("CORACLE_", "CELERY_"))}
        own |= {
            "PYTHONPATH": f"{HERE}:{own['PYTHONPATH']}",
            "WORKER_LOGLEVEL": "INFO",
            "TEST_BROKER": url,
            "TEST_BACKEND": f"redis_stand_in:Backend+{url}",
            "DEAD_BROKER": f"coracle://{cluster.reserve_address()}",
            # The tests' tasks report what they did through Redis. Celery itself does not use it.
            "REDIS_HOST": "127.0.0.1",
            "REDIS_PORT": str(stack.enter_context(redis_server(cluster))),
        }
        ignored = [f"--ignore=t/integration/{it}" for it in UNRELATED_FILES]
        tests = ["t/integration", *ignored] if package == "celery" else [HERE / "kombu_suite.py"]
        command = [sys.executable, "-m", "pytest", "-c", HERE / "pytest.ini", "--rootdir", root]
        command += ["--confcutdir", root if package == "celery" else HERE]
        return subprocess.call([*command, *tests, *arguments], cwd=root, env=own)


if __name__ == "__main__":
    failed = [it for it in sys.argv[1:2] or ["kombu", "celery"] if run(it, sys.argv[2:])]
    sys.exit(f"error: failed: {failed}" if failed else 0)
