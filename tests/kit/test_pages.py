"""Tests the replacement of generated parts."""

import unittest

import pytest

from kit import pages

pytestmark = pytest.mark.middle

PAGE = "a\n<!-- begin generated: x -->\nold\n<!-- end generated: x -->\nb\n"


class Parts(unittest.TestCase):
    def test_only_the_part_changes_and_a_second_run_changes_nothing(self) -> None:
        once = pages.with_parts(PAGE, {"x": "new"})
        self.assertEqual(once, PAGE.replace("old", "\nnew\n"))
        self.assertEqual(pages.with_parts(once, {"x": "new"}), once)

    def test_a_missing_marker_is_an_error(self) -> None:
        for marker in ("begin", "end"):
            with self.assertRaises(ValueError):
                pages.with_parts(PAGE.replace(marker, "no"), {"x": "new"})

    def test_a_bar_stays_in_its_cell(self) -> None:
        self.assertEqual(pages.table(["h"], [["a|b"]]), "| h |\n| --- |\n| a\\|b |")
