"""Reads the intended breaks from the changelog, and reports the errors that none of them excuses.

An upgrade step excuses the errors that contain one of its names, until the next release:

    - `Queue.take` is now `Queue.receive`. <!-- breaks python java: take -->

As a program, this filters the lines of its input: `excuses.py CHECK`.
"""

import re
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
MARK = re.compile(r"<!-- breaks ([a-z ]+):(.*?)-->", re.S)


def unreleased_changes() -> str:
    previous = (ROOT / "tests/releases/table.txt").read_text().splitlines()[-1].split()[0]
    changelog = (ROOT / "CHANGELOG.md").read_text("utf-8")
    return re.split(rf"^## {re.escape(previous)}\b", changelog, flags=re.M)[0]


def mentions(text: str, name: str) -> bool:
    return re.search(rf"(?<!\w){re.escape(name)}(?!\w)", text) is not None


def excused_names(check: str, changes: str) -> list[str]:
    """Exits if a name occurs only in its mark, which readers of the changelog do not see."""
    names = [
        name
        for checks, listed in MARK.findall(changes)
        if check in checks.split()
        for name in listed.split()
    ]
    prose = MARK.sub("", changes)
    if missing := [name for name in names if not mentions(prose, name)]:
        sys.exit(f"error: CHANGELOG.md has no upgrade step that mentions {', '.join(missing)}")
    return names


def report(check: str, errors: list[str]) -> bool:
    """Prints the errors, and returns whether all of them are excused."""
    names = excused_names(check, unreleased_changes())
    passed = True
    for error in errors:
        if name := next((name for name in names if mentions(error, name)), None):
            print(f"excused by {name}: {error.splitlines()[0]}")
        else:
            print(error)
            passed = False

    if not passed:
        print(
            f"error: this change breaks {check} programs of the previous release. If that is "
            f"intended, add the upgrade step to CHANGELOG.md, with <!-- breaks {check}: NAME -->"
        )
    return passed


if __name__ == "__main__":
    sys.exit(not report(sys.argv[1], sys.stdin.read().splitlines()))
