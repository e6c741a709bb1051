"""Runs tests written in other languages.

They find the nodes in ENDPOINTS, with the leader first. A test can print the line "kill the leader", and then
receives a line on standard input once a new leader is elected.
"""

import os
import subprocess
from pathlib import Path

from cluster import Cluster

INSTALLED = Path(os.environ["INSTALLED"])


def run(cluster: Cluster, *line: str | Path) -> int:
    """Runs a program that must succeed, and returns how many leader kills it requested."""
    killed = 0
    variables = os.environ | {"ENDPOINTS": cluster.urls()}
    with subprocess.Popen(line, env=variables, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as program:
        assert program.stdin and program.stdout
        try:
            for said in program.stdout:
                print(said, end="")
                if said.endswith("kill the leader\n"):
                    cluster.kill_leader()
                    killed += 1
                    print(file=program.stdin, flush=True)
            assert program.wait() == 0
        finally:
            program.kill()
    return killed


def junit(cluster: Cluster, name: str) -> int:
    built = INSTALLED / "java"
    path = f"{built / 'classes'}:{(built / 'classpath').read_text()}"
    return run(cluster, "java", "-XX:TieredStopAtLevel=1", "-cp", path, "org.junit.runner.JUnitCore", name)
