"""Runs scenarios: PROGRAM RELEASED-PROGRAM HELM-3 [SCENARIO...].

Use deploy/checks/run.
"""

import os
import sys
import threading
import time
import traceback
from pathlib import Path

from commands import enter_sandbox_folder, print_tail

from .cluster import Cluster
from .image_archive import save_images
from .installation import Installation
from .scenarios import SCENARIOS


def abort(failure: threading.ExceptHookArgs) -> None:
    """End the check if one of its threads fails."""
    traceback.print_exception(failure.exc_value)
    os._exit(1)


def start_cluster(program: Path, released: Path) -> Cluster:
    began = time.monotonic()
    try:
        save_images(program, released, Path("images.tar"))
        cluster = Cluster()
    except Exception:
        for log in sorted(Path().glob("*.log")):
            print_tail(log)
        raise

    print(f"--- the cluster is ready after {time.monotonic() - began:.0f} s")
    return cluster


def passes(cluster: Cluster, name: str, helm3: Path) -> bool:
    helm = cluster.folder / "bin/helm"
    helm.unlink(missing_ok=True)
    if name.endswith("-helm3"):
        helm.symlink_to(helm3)

    site = Installation(cluster, name)
    try:
        SCENARIOS[name](site)
        site.step("passed")
        return True
    except Exception:
        traceback.print_exc()
        print(site.shell("kubectl get pods,jobs,pvc -o wide", "kubectl events --types Warning"))
        for pod in site.pods(".*"):
            print(f"--- log of {pod.name}", *pod.log().splitlines()[-15:], sep="\n")
        return False
    finally:
        site.remove()


def main() -> None:
    program, released, helm3 = map(Path, sys.argv[1:4])
    names = sys.argv[4:] or list(SCENARIOS)
    if not set(names) <= set(SCENARIOS):
        sys.exit(f"error: the scenarios are: {' '.join(SCENARIOS)}")

    folder = enter_sandbox_folder()
    Path("bin").mkdir()
    Path("bin/coracle").symlink_to(program)
    os.environ["PATH"] = f"{folder}/bin:{os.environ['PATH']}"
    threading.excepthook = abort

    cluster = start_cluster(program, released)
    if failed := [name for name in names if not passes(cluster, name, helm3)]:
        sys.exit(f"error: failed scenarios: {' '.join(failed)}")


main()
