"""Writes the generated files of the client libraries, or checks that they are up to date."""

import argparse
import importlib
import json
import sys
from pathlib import Path

from .model import NOTICE, Api
from .operations import load
from .schemas import UnsupportedError

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent


def differences(api: Api, language: str) -> dict[Path, bytes | None]:
    """Returns the new contents of each outdated file, or `None` if it is no longer generated."""
    emitter = importlib.import_module(f"{__package__}.emit_{language}")
    files = {ROOT / name: text.encode() for name, text in emitter.emit(api).items()}
    changes: dict[Path, bytes | None] = {
        path: text for path, text in files.items() if not path.exists() or path.read_bytes() != text
    }
    for folder in {path.parent for path in files}:
        for path in folder.glob("*"):
            if path not in files and path.is_file() and NOTICE.encode() in path.read_bytes()[:500]:
                changes[path] = None
    return changes


def main() -> int:
    known = sorted(path.stem.removeprefix("emit_") for path in HERE.glob("emit_*.py"))
    parser = argparse.ArgumentParser(prog="python3 -m api.codegen", description=__doc__)
    parser.add_argument("--check", action="store_true", help="fail instead of changing a file")
    parser.add_argument("languages", nargs="*", metavar="LANGUAGE", help="default: all")
    args = parser.parse_args()
    for language in set(args.languages) - set(known):
        parser.error(f"unknown language {language!r}; choose from {', '.join(known)}")

    try:
        api = load(json.loads((ROOT / "api/openapi.json").read_bytes()))
    except UnsupportedError as error:
        sys.exit(f"api/codegen cannot represent api/openapi.json: {error}")

    outdated = False
    for language in args.languages or known:
        for path, text in sorted(differences(api, language).items()):
            name = path.relative_to(ROOT)
            if args.check:
                outdated = True
                print(f"{name} is out of date; run {parser.prog} {language}", file=sys.stderr)
            elif text is None:
                path.unlink()
                print(f"removed {name}")
            else:
                path.parent.mkdir(parents=True, exist_ok=True)
                path.write_bytes(text)
                print(f"wrote {name}")
    return int(outdated)


if __name__ == "__main__":
    sys.exit(main())
