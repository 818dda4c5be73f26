"""Tests that the manual's links lead somewhere, and that the README has the measured figures."""

import re
import unittest
from decimal import ROUND_HALF_UP, Decimal
from pathlib import Path

import pytest

from kit import pages
from kit.binary import ROOT

pytestmark = pytest.mark.middle

README = ROOT / "README.md"
PERFORMANCE = ROOT / "docs" / "performance.md"
GUARANTEES = ROOT / "docs" / "guarantees.md"


def prose(page: Path) -> str:
    return re.sub(r"(?s)```.*?```", "", page.read_text(encoding="utf-8"))


def anchors(page: Path) -> set[str]:
    """As GitHub derives them from the headings."""
    headings = re.findall(r"(?m)^#+ (.*)", prose(page))
    return {re.sub(r"[^\w -]", "", it.lower()).replace(" ", "-") for it in headings}


def to_tenths(ratios: list[str]) -> str:
    values = [Decimal(it.split()[0]).quantize(Decimal("0.1"), ROUND_HALF_UP) for it in ratios]
    return f"{min(values)} to {max(values)}"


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

    def test_the_first_table_has_the_medians_of_the_tail(self) -> None:
        tail = pages.section(PERFORMANCE, "Latency at a fixed rate")
        medians: dict[str, list[str]] = {}
        for situation, _, *cells, _ in pages.rows(tail[tail.index("| ext4-disk, 1 node | side"):]):
            micros = (int(it.split()[0].replace(",", "")) for it in cells)
            medians.setdefault(situation, []).extend(f"{it / 1000:.2f}" for it in micros)

        headline = pages.rows(self.section)
        self.assertTrue(headline)
        for situation, *cells in headline:
            self.assertEqual(cells, medians[situation])

    def test_the_headline_has_the_medians_of_the_replay(self) -> None:
        replay = pages.section(PERFORMANCE, "Replayed requests").split("Throughput in MB/s:")[1]
        table = pages.rows(replay.split("CPU seconds")[0])
        medians = [[cell.partition(" (")[0] for cell in row[1:5]] for row in table]
        headline = pages.rows(self.section[self.section.index("| MB/s"):])
        self.assertTrue(headline)
        for row in headline:
            self.assertIn(row, medians)

    def test_the_ratios_span_those_of_the_producer_tool(self) -> None:
        table = pages.rows(pages.section(PERFORMANCE, "Kafka's producer tool"))
        one = to_tenths([row[1] for row in table if "three nodes" not in row[0]])
        three = to_tenths([row[1] for row in table if "three nodes" in row[0]])
        self.assertIn(f"{one} times its throughput on one node, and {three} times on", self.words)

    def test_the_pause_is_that_of_a_killed_leader(self) -> None:
        table = pages.rows(pages.section(PERFORMANCE, "Failover"))
        librdkafka = next(row[2] for row in table if row[0] == "leader killed")
        self.assertIn(f"pause for {librdkafka.partition(' (')[0]} (median)", self.words)

    def test_the_power_cuts_lost_nothing(self) -> None:
        table = pages.rows(pages.section(GUARANTEES, "Power-cut results"))
        ours = [row for row in table if row[0].startswith("Highwater")]
        self.assertEqual({row[4] for row in ours}, {"0"})
        self.assertIn(f"In {ours[0][2]} simulated power cuts no acknowledged record", self.words)
