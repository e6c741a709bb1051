"""Runs scenarios: PROGRAM RELEASED-PROGRAM HELM-3 EMPTY-FOLDER [SCENARIO...].

Use deploy/checks/run.
"""

import os
import re
import shutil
import sys
import threading
import traceback
from pathlib import Path

from engine import Engine, run

from .installation import ROOT, Installation
from .kubelet import Kubelet
from .scenarios import SCENARIOS


def abort(failure: threading.ExceptHookArgs) -> None:
    """End the check if a thread of the emulation fails."""
    traceback.print_exception(failure.exc_value)
    os._exit(1)


def passes(kubelet: Kubelet, name: str, helm3: Path) -> bool:
    helm = kubelet.engine.folder / "bin/helm"
    helm.unlink(missing_ok=True)
    if name.endswith("-helm3"):
        helm.symlink_to(helm3)
    site = Installation(kubelet, name)
    try:
        SCENARIOS[name](site)
        site.step("passed")
        return True
    except Exception:
        traceback.print_exc()
        print(site.shell("kubectl get pods,jobs,pvc", "kubectl events --types Warning"))
        for pod in site.pods(".*"):
            print(f"--- log of {pod.name} at {pod.network.address}")
            for container in pod.containers[-2:]:
                print(*container.log.read_text().splitlines()[-15:], sep="\n")
        return False
    finally:
        site.shell("kubectl delete statefulsets,cronjobs,jobs,pods --all --timeout 4m")
        site.shell("kubectl uncordon --selector kubernetes.io/hostname!=clients")


def main() -> None:
    assert os.getpid() == 1, __doc__
    program, released, helm3, folder = (Path(it).resolve() for it in sys.argv[1:5])
    names = sys.argv[5:] or list(SCENARIOS)
    if not set(names) <= set(SCENARIOS):
        sys.exit(f"error: the scenarios are: {' '.join(SCENARIOS)}")
    threading.excepthook = abort
    engine = Engine(program, folder)
    os.chdir(folder)
    Path("bin").mkdir()
    run("cp", engine.root / "usr/bin/coracle", "bin")
    # No proxy, kubeconfig or credentials of the caller may apply.
    path = f"{folder}/bin:{os.environ['PATH']}"
    os.environ.clear()
    os.environ.update(PATH=path, HOME=str(folder))
    rclone = re.findall(r"rclone/rclone:\S+", (ROOT / "deploy/helm/values.yaml").read_text())[0]
    images = dict.fromkeys(["coracle:new", "coracle:newer"], ("coracle", folder / "bin/coracle"))
    images["coracle:released"] = ("coracle", released)
    images[rclone] = ("rclone", Path(shutil.which("rclone") or "rclone"))
    kubelet = Kubelet(engine, images)
    if failed := [name for name in names if not passes(kubelet, name, helm3)]:
        sys.exit(f"error: failed scenarios: {' '.join(failed)}")


main()
