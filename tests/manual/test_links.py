"""Tests that the manual's links lead somewhere, and that the README has the measured figures."""

import re
import unittest
from pathlib import Path

import pytest

from kit import pages
from kit.binary import ROOT

pytestmark = pytest.mark.middle

README = ROOT / "README.md"
GUARANTEES = ROOT / "docs" / "guarantees.md"


def prose(page: Path) -> str:
    return re.sub(r"(?s)```.*?```", "", page.read_text(encoding="utf-8"))


def anchors(page: Path) -> set[str]:
    """As GitHub derives them from the headings."""
    headings = re.findall(r"(?m)^#+ (.*)", prose(page))
    return {re.sub(r"[^\w -]", "", it.lower()).replace(" ", "-") for it in headings}


class Links(unittest.TestCase):
    def test_every_link_has_its_file_and_heading(self) -> None:
        checked, broken = 0, []
        for page in [*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md"), *ROOT.glob("perf/*.md")]:
            for link in re.findall(r"\]\((?!https?:)([^)\s]+)\)", prose(page)):
                name, _, anchor = link.partition("#")
                target = page.parent / name if name else page
                checked += 1
                if not target.exists() or (anchor and anchor not in anchors(target)):
                    broken.append(f"{page.relative_to(ROOT)}: {link}")
        self.assertEqual(broken, [])
        self.assertGreater(checked, 100)


class HeadlineFigures(unittest.TestCase):
    def setUp(self) -> None:
        self.section = pages.section(README, "Headline figures")
        self.words = " ".join(self.section.split())

    def test_the_power_cuts_lost_nothing(self) -> None:
        table = pages.rows(pages.section(GUARANTEES, "Power-cut results"))
        ours = [row for row in table if row[0].startswith("Highwater")]
        self.assertEqual({row[4] for row in ours}, {"0"})
        self.assertIn(f"In {ours[0][2]} simulated power cuts no acknowledged record", self.words)
