"""Turns the code blocks of a library's README into source files.

Most blocks are fragments. A template declares the names that they leave to the reader, so a block
that uses a new name needs it here once it has been released. The blocks of the recipe pages, and
all Rust blocks, are copies of compiled code.
"""

import re
import textwrap
from pathlib import Path

PYTHON = """\
from typing import Any

from coracle_client import Coracle, call_timeout

c = Coracle()
deliver: Any; event: Any; held: Any; rebuild_pool: Any; refresh: Any; report: Any
send_mail: Any; serve: Any; transfer: Any; work: Any

def snippet() -> None:
SNIPPET
"""

TYPESCRIPT = """\
import type { Coracle } from 'coracle-client';

declare const coracle: Coracle, signal: AbortSignal, address: string, port: number;
declare const moveMoney: any, refresh: any, report: any, send: any, work: any;

SNIPPET
"""

GO = """\
package snippet

import (
	"context"
	"fmt"
	"net/http"
	"testing"
	"time"

	coracle "coracle.invalid/client"
	"coracle.invalid/client/api"
	"coracle.invalid/client/coracletest"
)

var (
	report   func(context.Context, string) error
	send     func(context.Context, []byte) error
	transfer func(context.Context, coracle.Fence) error
)

"""

GO_FUNCTION = """\
func snippet(ctx context.Context, client *coracle.Client) error {
SNIPPET
	return nil
}
"""

JAVA = """\
import static org.junit.jupiter.api.Assertions.assertEquals;

import coracle.client.*;
import coracle.client.generated.*;
import coracle.client.testing.*;
import java.time.Duration;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;

"""

JAVA_CLASS = """\
abstract class NAME {
    Coracle coracle;
    Duration wait;
    java.sql.Connection db;

    abstract void report(String run);
    abstract void send(String text);
    abstract Void transfer();
    abstract void useAllResults();
    abstract void work();

    void snippet() throws Exception {
SNIPPET
    }
}
"""


def source(suffix: str, name: str, block: str) -> str:
    if re.match(r"(from|import|package) ", block):
        # Java would require the file to have a public class's name.
        return block.replace("\npublic class ", "\nclass ")

    match suffix:
        case "py":
            return PYTHON.replace("SNIPPET", textwrap.indent(block, "    "))
        case "ts":
            return TYPESCRIPT.replace("SNIPPET", block)
        case "go" if block.startswith("func "):
            return GO + block
        case "go":
            return GO + GO_FUNCTION.replace("SNIPPET", block)
        case "java" if block.startswith("@"):
            return JAVA + block
        case _:
            return JAVA + JAVA_CLASS.replace("NAME", name).replace("SNIPPET", block)


def extract(page: Path, languages: str, suffix: str, folder: Path) -> None:
    """Writes each block to a folder of its own, which is named after its line in the page."""
    text = page.read_text("utf-8")
    blocks = list(re.finditer(rf"^```(?:{languages})\n(.*?)^```$", text, re.M | re.S))
    if not blocks:
        raise SystemExit(f"error: {page} has no code block")

    for block in blocks:
        name = f"readme_line_{text.count('\n', 0, block.start()) + 1}"
        (folder / name).mkdir(parents=True)
        (folder / name / f"{name}.{suffix}").write_text(source(suffix, name, block[1]), "utf-8")
