"""The comparison and the parsers of scripts/interfaces."""

import unittest

import pytest

from interfaces import help_texts, json_fields, snapshot

pytestmark = pytest.mark.middle

HELP = """Usage: highwater topic [OPTIONS] <COMMAND>

Commands:
  list  List topics
        [aliases: ls]
  help  Print this message

Options:
  -z, --codec <CODEC>  Unlike
                       --other [possible values: gzip,
                       zstd]
      --json           Print JSON
  -k <TEXT>            The key
  -h, --help           Print help
"""


class Interfaces(unittest.TestCase):
    def test_a_removal_fails_and_an_addition_does_not(self) -> None:
        report, has_passed = snapshot.compare({"a", "b"}, {"a", "c"})
        self.assertFalse(has_passed)
        self.assertIn("MISSING: b", report)
        report, has_passed = snapshot.compare({"a"}, {"a", "c"})
        self.assertTrue(has_passed)
        self.assertIn("new: c", report)
        self.assertFalse(snapshot.compare(set(), {"a"})[1])

    def test_wrapped_help_is_parsed(self) -> None:
        found, subcommands = help_texts.parse_help("t", HELP)
        self.assertEqual(subcommands, ["list"])
        self.assertEqual(found, {
            "command t list", "command t ls", "flag t -z", "flag t --codec", "flag t --json",
            "flag t -k", "value t --codec gzip", "value t --codec zstd",
        })

    def test_values_and_schemas_have_the_same_paths(self) -> None:
        root = {"item": {"properties": {"b": {"type": "integer"}}}}
        schema = {"properties": {"a": {"items": {"$ref": "#/item"}}}}
        self.assertEqual(list(json_fields.of_schema(schema, root)), [".a", ".a[].b"])
        self.assertEqual(list(json_fields.of_value({"a": [{"b": 1}]})), [".a", ".a[].b"])
