"""Tests which changes to the document the generator accepts and rejects."""

from __future__ import annotations

import json
import unittest
from pathlib import Path

from . import released
from .model import Api
from .operations import load

DOCUMENT = Path(__file__).resolve().parent.parent / "openapi.json"


class ReleasedShapes(unittest.TestCase):
    def setUp(self) -> None:
        self.document = json.loads(DOCUMENT.read_bytes())
        self.schemas = self.document["components"]["schemas"]
        self.logout = self.document["paths"]["/v1/auth/logout"]["post"]

    def keep(self) -> Api:
        return released.keep(load(self.document), released.read())

    def assert_rejected(self, message: str) -> None:
        with self.assertRaises(released.BreakingChangeError) as raised:
            self.keep()
        self.assertIn(message, str(raised.exception))

    def test_new_response_field_is_optional_and_last(self) -> None:
        self.schemas["Counted"]["properties"]["attempts"] = {"type": "integer"}
        self.schemas["Counted"]["required"].append("attempts")
        last = self.keep().structs["Counted"].fields[-1]
        self.assertEqual((last.name, last.required, last.added), ("attempts", False, True))

    def test_removed_field_is_rejected(self) -> None:
        del self.schemas["Counted"]["properties"]["previous"]
        self.assert_rejected("Counted.previous was removed")

    def test_field_that_becomes_optional_is_rejected(self) -> None:
        self.schemas["Counted"]["required"].remove("previous")
        self.assert_rejected("Counted.previous was released as `int`, but is now `int?`")

    def test_removed_call_is_rejected(self) -> None:
        del self.document["paths"]["/v1/counters"]
        self.assert_rejected("was removed")

    def test_new_required_parameter_is_rejected(self) -> None:
        scope = {"name": "scope", "in": "query", "required": True, "schema": {"type": "string"}}
        self.logout.setdefault("parameters", []).append(scope)
        self.assert_rejected("auth_logout.scope is new, so it must be optional")

    def test_new_body_is_rejected(self) -> None:
        self.logout["requestBody"] = {"content": {"*/*": {}}}
        self.assert_rejected("auth_logout was released as `() -> ")

    def test_release_records_only_new_types_and_calls(self) -> None:
        shapes = released.read()
        del shapes["Counted"]
        recorded = json.loads(released.record(self.keep(), shapes))
        self.assertEqual(recorded["Counted"][0], "response")
        self.assertNotIn("auth_logout", recorded)
