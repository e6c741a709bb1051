"""Applies each bug of mutations.toml to a copy of the Python client, and expects a failure."""

import argparse
import shutil
import subprocess
import sys
import tempfile
import tomllib
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

SUITE = Path(__file__).resolve().parent.parent
CLIENT = SUITE.parent.parent / "clients" / "python"
JOBS = 6


@dataclass(frozen=True)
class Mutation:
    name: str
    file: str
    old: str
    new: str
    scenario: str
    # Part of the step that must fail. A failure at another step does not show that the bug is seen.
    step: str
    variant: str = "sync"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("filters", nargs="*", help="apply the bugs whose name contains this text")
    filters = parser.parse_args().filters
    rows = tomllib.loads((SUITE / "mutations.toml").read_text(encoding="utf-8"))
    mutations = [
        Mutation(name, **row)
        for name, row in rows.items()
        if not filters or any(text in name for text in filters)
    ]
    if not mutations:
        parser.error(f"no bug's name contains any of {filters}")
    # This creates the client's virtual environment, which the copies share.
    subprocess.run(
        [CLIENT / "driver"], stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, check=True
    )
    caught = 0
    with ThreadPoolExecutor(JOBS) as pool:
        for mutation, problem in zip(mutations, pool.map(check, mutations), strict=True):
            caught += problem is None
            print(f"{mutation.name}: {problem or f'caught by {mutation.scenario}'}", flush=True)
    print(f"{caught} of {len(mutations)} deliberate bugs were caught")
    return 0 if caught == len(mutations) else 1


def check(mutation: Mutation) -> str | None:
    """Returns what went wrong, or `None` if the scenario failed at the expected step."""
    with tempfile.TemporaryDirectory(prefix="coracle-mutation-") as directory:
        copy = Path(directory)
        shutil.copytree(CLIENT / "src", copy / "src")
        shutil.copytree(CLIENT / "tools", copy / "tools")
        shutil.copy(CLIENT / "driver", copy)
        (copy / ".venv").symlink_to(CLIENT / ".venv")

        target = copy / "src" / "coracle_client" / mutation.file
        source = target.read_text(encoding="utf-8") if target.exists() else ""
        if (count := source.count(mutation.old)) != 1:
            return (
                f"DOES NOT APPLY: {mutation.file} contains {mutation.old!r} {count} times"
                " instead of once; update mutations.toml"
            )
        target.write_text(source.replace(mutation.old, mutation.new), encoding="utf-8")

        command = [sys.executable, str(SUITE / "run"), mutation.scenario]
        command += ["--", str(copy / "driver"), mutation.variant]
        result = subprocess.run(command, capture_output=True, encoding="utf-8", check=False)
    if result.returncode == 0:
        return f"SURVIVED\n{result.stdout}"
    failed_steps = [line for line in result.stdout.splitlines() if ".scenario:" in line]
    if result.returncode == 1 and any(mutation.step in line for line in failed_steps):
        return None
    return f"DID NOT FAIL AT `{mutation.step}`\n{result.stdout}{result.stderr}"
