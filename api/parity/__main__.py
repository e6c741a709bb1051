"""Checks that the table of operations matches the OpenAPI document and the client libraries."""

import argparse
import json
import sys
from pathlib import Path

from .check import check, read_operations
from .table import CLIENTS, Section, TableError, is_omission, parse

ROOT = Path(__file__).resolve().parent.parent.parent
DOCUMENT = "api/openapi.json"
PAGES = ("api/parity/general.md", "api/parity/recipes.md")


def read(path: str) -> str:
    return (ROOT / path).read_text(encoding="utf-8")


def omissions(sections: list[Section], client: str) -> list[str]:
    rows = [row for section in sections for row in section.rows]
    return sorted(f"{row.cells[client]} {row}" for row in rows if is_omission(row.cells[client]))


def main() -> int:
    clients = {name.lower(): name for name in CLIENTS}
    parser = argparse.ArgumentParser(prog="python3 -m api.parity", description=__doc__)
    parser.add_argument("--omissions", choices=clients, help="also list what this client omits")
    args = parser.parse_args()
    try:
        sections = parse({path: read(path) for path in PAGES})
    except TableError as error:
        sys.exit(str(error))
    if args.omissions:
        print(*omissions(sections, clients[args.omissions]), sep="\n")
    problems = check(read_operations(json.loads(read(DOCUMENT))), sections, read)
    if problems:
        print(*problems, sep="\n", file=sys.stderr)
        print("Update the client or the table. See api/parity/README.md.", file=sys.stderr)
    return int(bool(problems))


if __name__ == "__main__":
    sys.exit(main())
