"""Runs an application against the Service, and checks that it loses no write and no lock."""

import contextlib
import itertools
import re
import threading
import time
from collections.abc import Iterator

from commands import soon

from .cluster import CLIENTS
from .installation import Installation


def start_holder(site: Installation, name: str, image: str, ttl: int) -> None:
    server = site.pods()[-1].spec
    container = {key: server["containers"][0][key] for key in ("name", "securityContext")}
    container["image"] = image
    container["args"] = ["lock", name, f"--ttl={ttl}s", "--url=http://coracle:7070"]
    container["env"] = [{"name": "CORACLE_TOKEN", "value": site.token}]

    spec = {"nodeName": CLIENTS, "restartPolicy": "Never", "containers": [container]}
    spec["securityContext"] = server["securityContext"]
    site.api.create(f"namespaces/{site.namespace}/pods", {"metadata": {"name": name}, "spec": spec})


def fencing_tokens(site: Installation) -> list[str]:
    return re.findall(r'"token":\s*"?(\d+)', site.server(0).coracle("lock", "ls"))


@contextlib.contextmanager
def clients(
    site: Installation, *, image: str = "coracle:released", holders: int = 4, ttl: int = 30
) -> Iterator[None]:
    """Write keys from here, and hold a lock in each of some pods. `ttl` is in seconds."""
    for number in range(holders):
        start_holder(site, f"holder-{number}", image, ttl)
    soon("the locks are held", lambda: len(fencing_tokens(site)) == holders)
    tokens = fencing_tokens(site)

    times = [time.monotonic()]
    stop = threading.Event()

    def write() -> None:
        while not stop.wait(0.25):
            if site.write():
                times.append(time.monotonic())

    writer = threading.Thread(target=write, daemon=True)
    writer.start()
    try:
        yield
    finally:
        stop.set()
        writer.join()

    soon("a last write succeeds", site.write)
    site.assert_no_write_is_lost()
    for holder in site.pods("holder-.*"):
        assert holder.is_running, f"{holder.name} has lost its lock"
    assert fencing_tokens(site) == tokens

    pause = max(after - before for before, after in itertools.pairwise(times))
    site.step(f"kept all locks and {len(times)} writes; the longest pause was {pause:.1f} s")
