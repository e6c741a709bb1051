"""Changes a copy of the repository for `clients/compatibility --self-test`.

changes.py grow FOLDER       adds fields and parameters throughout the OpenAPI document
changes.py LANGUAGE FOLDER   breaks that client, and prints what its check must report
"""

import json
import sys
from pathlib import Path

ADDED = {
    "added_flag": {"type": "boolean"},
    "added_list": {"type": "array", "items": {"type": "string"}},
    "added_number": {"type": "integer"},
}

JAVA = "src/main/java/coracle/client"
# Each break is a file of the client, its old and new text, and a part of the expected report.
BREAKS = {
    "python": [
        ("src/coracle_client/counter.py", "reserve(self, count:", "reserve(self, size:", "count"),
        ("src/coracle_client/__init__.py", '    "Latch",\n', "", "Latch"),
        ("src/coracle_client/generated/models.py", "    previous: int\n", "", "previous"),
        ("src/coracle_client/celery/__init__.py", ', "Transport"]', "]", "Transport"),
    ],
    "typescript": [
        ("src/counter.ts", "  min?: number", "  step: number;\n  min?: number", "step is new"),
        ("src/counter.ts", "max?: number", "max?: 1", "type AddOptions accepts fewer values"),
        ("src/client.ts", "counter(name: string", "counter(name: 'a'", "counter accepts fewer"),
        ("src/latch.ts", "  show(", "  describe(", "type Latch is incompatible"),
        ("src/session/session.ts", "| 'lost';", "| 'lost' | 'new';", "type SessionState is"),
        ("src/index.ts", "export { authority }", "export {}", "value authority was removed"),
        ("src/watch.ts", "Event = api.Event> =\n", "Event = api.Event> = null\n", "type Update is"),
    ],
    "go": [
        (
            "adapters/watermill/publisher.go",
            "NewPublisher(config PublisherConfig, logger watermill.LoggerAdapter)",
            "NewPublisher(config PublisherConfig, logger watermill.LoggerAdapter, _ ...int)",
            "NewPublisher: changed",
        ),
        ("counter.go", "Counter) Get(", "Counter) Read(", "(*Counter).Get: removed"),
        (
            "api/types_generated.go",
            "type Counted struct {",
            "type Counted struct { List []int",
            "Counted: old is comparable, new is not",
        ),
        (
            "api/calls_generated.go",
            "TxnParams = AuthInitParams",
            "TxnParams AuthInitParams",
            "TxnParams: changed",
        ),
    ],
    "java": [
        (
            "adapters/spring-boot/src/main/java/coracle/spring/health/CoracleHealthIndicator.java",
            "public CoracleHealthIndicator(",
            "CoracleHealthIndicator(",
            "CoracleHealthIndicator",
        ),
        (f"{JAVA}/Counter.java", "public long get(", "public long read(", "long get()"),
        (f"{JAVA}/Txn.java", "public enum Is {", "public enum Is { ADDED,", "Txn$Is ["),
        (
            f"{JAVA}/SummaryUpdate.java",
            "interface SummaryUpdate {",
            "interface SummaryUpdate { record Added() implements SummaryUpdate {}",
            "SummaryUpdate [",
        ),
        (
            f"{JAVA}/SummaryUpdate.java",
            "(String detail) implements SummaryUpdate {",
            "(String detail, int added) implements SummaryUpdate {"
            " public Reconnecting(String detail) { this(detail, 0); }",
            "SummaryUpdate$Reconnecting [",
        ),
    ],
}


def grow(path: Path) -> None:
    document = json.loads(path.read_bytes())
    for schema in document["components"]["schemas"].values():
        if "properties" in schema:
            schema["properties"] |= ADDED
    schemas = document["components"]["schemas"]
    schemas["AddedType"] = {"type": "object", "properties": ADDED, "required": ["added_number"]}
    schemas["Counted"]["properties"]["added_object"] = {"$ref": "#/components/schemas/AddedType"}
    parameters = [{"name": name, "in": "query", "schema": it} for name, it in ADDED.items()]
    operations = [node for methods in document["paths"].values() for node in methods.values()]
    # Leaving one parameter out of some calls makes calls differ that share a type in Go.
    for number, operation in enumerate(operations):
        operation["parameters"] = operation.get("parameters", []) + parameters[number % 2 :]
    path.write_text(json.dumps(document))


def break_client(folder: Path) -> None:
    for name, old, new, report in BREAKS[folder.name]:
        text = (folder / name).read_text()
        if old not in text:
            sys.exit(f"error: {name} no longer contains {old!r}; update {__file__}")
        (folder / name).write_text(text.replace(old, new, 1))
        print(report)


if __name__ == "__main__":
    change, root = sys.argv[1:]
    if change == "grow":
        grow(Path(root, "api/openapi.json"))
    else:
        break_client(Path(root, "clients", change))
