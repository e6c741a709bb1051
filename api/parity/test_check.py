"""Changes the document, the table or a client in memory, and expects the check to report it."""

import json
import unittest
from dataclasses import replace

from .__main__ import DOCUMENT, PAGES, read
from .check import check, read_operations
from .table import TableError, parse

JAVA_QUEUE = "clients/java/src/main/java/coracle/client/Queue.java"
OPERATIONS = read_operations(json.loads(read(DOCUMENT)))


class Differences(unittest.TestCase):
    def setUp(self) -> None:
        self.operations = dict(OPERATIONS)
        self.edited: dict[str, str] = {}

    def read(self, path: str) -> str:
        return self.edited.get(path) or read(path)

    def edit(self, path: str, old: str, new: str) -> None:
        self.assertTrue(old in self.read(path), f"{path} no longer contains {old}")
        self.edited[path] = self.read(path).replace(old, new)

    def assert_reported(self, *messages: str) -> None:
        sections = parse({path: self.read(path) for path in PAGES})
        problems = "\n".join(check(self.operations, sections, self.read))
        for message in messages:
            self.assertIn(message, problems)

    def test_new_and_removed_operations_and_parameters_are_reported(self) -> None:
        self.operations["queues.empty"] = self.operations.pop("queues.purge")
        self.operations["queues.break"] = replace(OPERATIONS["queues.break"], parameters={"force"})
        self.assert_reported(
            "queues.empty has no row",
            "the OpenAPI document has no queues.purge",
            "queues.break has no row for the parameter force",
            "the OpenAPI document has no reason, items, token",
        )

    def test_missing_and_private_methods_are_reported(self) -> None:
        self.edit("clients/python/src/coracle_client/queue/handle.py", "def pause(", "def _pause(")
        self.edit("clients/typescript/src/queue/queue.ts", "  pause(", "  #pause(")
        self.edit("clients/go/queue.go", ") Pause(", ") pause(")
        self.edit(JAVA_QUEUE, " pause(", " suspend(")
        self.edit("clients/rust/src/recipes/queue.rs", "pub async fn close(", "async fn close(")
        clients = ("Python", "TypeScript", "Go", "Java", "Rust")
        self.assert_reported(*(f"queues.close: {name} does not define" for name in clients))

    def test_one_method_that_drops_the_guard_token_is_reported(self) -> None:
        self.edit(JAVA_QUEUE, 'control(Call.post(path + "/break")', 'go(Call.post(path + "/break")')
        self.assert_reported("Java does not send token from breakGeneration")

    def test_parameter_that_is_no_longer_sent_is_reported(self) -> None:
        self.edit("clients/go/lock.go", "MaxToken Fence", "Fence")
        self.edit("clients/typescript/src/lock.ts", "max_token:", "maxToken:")
        self.assert_reported("Go does not send max_token", "TypeScript does not send max_token")

    def test_outdated_omissions_are_reported(self) -> None:
        self.edit(PAGES[1], "| count_down | countDown |", "| count_down | (plain) |")
        self.edit(PAGES[1], "| in_flight | purge | purge |", "| in_flight | (plain) | (gap) |")
        self.assert_reported(
            "TypeScript defines countDown",
            "Python sends in_flight",
            "TypeScript has a plain call for this row",
        )

    def test_missing_plain_call_is_reported(self) -> None:
        self.edit("clients/go/api/calls_generated.go", ") LocksList(", ") Other(")
        self.assert_reported("Go has no plain call for this row")

    def test_unexplained_reason_is_rejected(self) -> None:
        self.edit(PAGES[1], "(gap)", "(later)")
        with self.assertRaisesRegex(TableError, r"\(later\) is not explained"):
            self.assert_reported()
