"""Copies the marked region of each client's example into the recipe page of the same name."""

import argparse
import os
import re
import sys
import textwrap
from pathlib import Path

PAGES = Path(__file__).resolve().parent
ROOT = PAGES.parent.parent

# The client's folder, which is also the code block's language, its title, and its file suffix.
LANGUAGES = (
    ("python", "Python", ".py"),
    ("typescript", "TypeScript", ".ts"),
    ("go", "Go", ".go"),
    ("java", "Java", ".java"),
    ("rust", "Rust", ".rs"),
)
# These pages have no example of their own.
WITHOUT_EXAMPLES = {"README.md", "queue-flow-control.md", "run-once.md"}
# These recipes have an example only in the first language.
IN_ONE_LANGUAGE = {"outbox"}
BEGIN = "<!-- Copied from the examples by docs/recipes/snippets.py. Do not edit. -->\n"
END = "<!-- End of the copied examples. -->\n"
REGION = re.compile(r"^\s*(?:#|//) ?docs:begin\n(.*?)^\s*(?:#|//) ?docs:end$", re.M | re.S)


class SnippetError(Exception):
    """An example or a page lacks what the copy needs."""


def comparable(name: str) -> str:
    """Makes `barrier-queues`, `barrier_queues` and `BarrierQueues` equal."""
    return re.sub(r"[-_]", "", name).lower()


def find_example(client: str, suffix: str, recipe: str) -> Path:
    folder = ROOT / "clients" / client / "examples"
    found = [
        path
        for path in folder.rglob(f"*{suffix}")
        if comparable(path.parent.name if path.stem == "main" else path.stem) == comparable(recipe)
    ]
    if len(found) != 1:
        where = folder.relative_to(ROOT)
        raise SnippetError(f"{where} needs one example named {recipe}, but has {len(found)}")
    return found[0]


def region(example: Path) -> str:
    regions = REGION.findall(example.read_text("utf-8"))
    if len(regions) != 1 or not regions[0].strip():
        name = example.relative_to(ROOT)
        raise SnippetError(f"{name} needs one region between the comments docs:begin and docs:end")
    return textwrap.dedent(regions[0]).strip("\n")


def section(recipe: str) -> str:
    # GitHub collapses all languages but the first. The server's rendering drops HTML, including
    # the summary, so the sentence before each code block names the language too.
    parts: list[str] = []
    for client, title, suffix in LANGUAGES[:1] if recipe in IN_ONE_LANGUAGE else LANGUAGES:
        example = find_example(client, suffix, recipe)
        link = Path(os.path.relpath(example, PAGES)).as_posix()
        code = region(example)
        # The test of the manual's commands would take `coracle = Coracle()` for a shell command.
        note = "<!-- not run: not a shell -->\n" if re.search(r"^\s*coracle ", code, re.M) else ""
        parts.append(
            f"<details{'' if parts else ' open'}><summary>{title}</summary>\n\n"
            f"From the [{title} example]({link}):\n\n"
            f"{note}```{client}\n{code}\n```\n\n"
            "</details>\n"
        )
    return "".join(parts)


def updated(page: Path) -> str:
    before, _, rest = page.read_text("utf-8").partition(BEGIN)
    _, end, after = rest.partition(END)
    if not end:
        raise SnippetError(f"{page.relative_to(ROOT)} needs these two lines:\n{BEGIN}{END}")
    return before + BEGIN + section(page.stem) + END + after


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--check", action="store_true", help="fail instead of changing a page")
    check = parser.parse_args().check
    errors = []
    for page in sorted(it for it in PAGES.glob("*.md") if it.name not in WITHOUT_EXAMPLES):
        name = page.relative_to(ROOT)
        try:
            text = updated(page)
        except SnippetError as error:
            errors.append(str(error))
            continue
        if text == page.read_text("utf-8"):
            continue
        if check:
            errors.append(f"{name} is out of date; run python3 docs/recipes/snippets.py")
        else:
            page.write_text(text, "utf-8")
            print(f"wrote {name}")
    for message in errors:
        print(f"error: {message}", file=sys.stderr)
    return int(bool(errors))


if __name__ == "__main__":
    sys.exit(main())
