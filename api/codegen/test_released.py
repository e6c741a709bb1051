"""Tests which changes to the document the generator accepts and rejects."""

import json
import shutil
import tempfile
import unittest
from dataclasses import replace
from pathlib import Path

from . import emit_java, released
from .model import Api
from .operations import load

DOCUMENT = Path(__file__).resolve().parent.parent / "openapi.json"


class ReleasedShapes(unittest.TestCase):
    def setUp(self) -> None:
        self.document = json.loads(DOCUMENT.read_bytes())
        self.schemas = self.document["components"]["schemas"]
        self.shapes = released.read()
        self.logout = self.document["paths"]["/v1/auth/logout"]["post"]

    def keep(self) -> Api:
        return released.keep(load(self.document), self.shapes)

    def assert_rejected(self, message: str) -> None:
        with self.assertRaises(released.BreakingChangeError) as raised:
            self.keep()
        self.assertIn(message, str(raised.exception))

    def test_new_response_field_is_optional_and_last(self) -> None:
        self.schemas["Counted"]["properties"]["attempts"] = {"type": "integer"}
        self.schemas["Counted"]["required"].append("attempts")
        last = self.keep().structs["Counted"].fields[-1]
        self.assertEqual((last.name, last.required, last.added), ("attempts", False, True))

    def test_new_java_type_is_a_class_also_after_its_release(self) -> None:
        later = replace(self.shapes.pop("Counted"), release="0.1.100")
        for shapes in ({}, {"Counted": later}):
            self.shapes |= shapes
            source = emit_java.emit(self.keep())[f"{emit_java.FOLDER}/Model.java"]
            self.assertIn("public static final class Counted ", source)
            self.assertIn("public record Schedule(", source)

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

    def test_optional_response_field_stays_optional(self) -> None:
        self.schemas["Waiting"]["properties"]["token"] = {"type": "integer"}
        self.schemas["Waiting"]["required"].append("token")
        fields = self.keep().structs["AcquiredOrWaiting"].fields
        self.assertEqual([it.required for it in fields if it.name == "token"], [False])

    def test_removed_enum_value_is_rejected(self) -> None:
        text = json.dumps(self.document).replace('"suspect"', '"doubtful"')
        self.document = json.loads(text)
        self.assert_rejected("no longer has the values suspect")

    def test_added_field_is_frozen_by_the_next_release(self) -> None:
        properties = self.schemas["Counted"]["properties"]
        properties["attempts"] = {"type": "integer"}
        with tempfile.TemporaryDirectory() as name:
            folder = shutil.copytree(released.FOLDER, Path(name), dirs_exist_ok=True)
            (folder / "0.1.100.json").write_text(released.record(self.keep(), self.shapes))
            self.shapes = released.read(folder)
        self.assertTrue(self.keep().structs["Counted"].fields[-1].added)
        del properties["attempts"]
        self.assert_rejected("Counted.attempts was removed")
