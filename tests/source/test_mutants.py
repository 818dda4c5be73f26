"""The tests that mutants.tsv names fail without their rule, and the gate runs all of them."""

import json
import re
from pathlib import Path

import pytest

from kit import commands
from kit.binary import ROOT
from source.programs import run
from suite import needs

LINES = Path(__file__).with_name("mutants.tsv").read_text().splitlines()
ROWS = [line.split("\t") for line in LINES if not line.startswith("#")]
LETTERS = sorted({row[0][0] for row in ROWS})


@pytest.mark.search
@pytest.mark.alone
@pytest.mark.timeout(4 * 3600)
@pytest.mark.parametrize("letter", LETTERS)
def test_mutants(letter):
    run("scripts/mutants", letter)


def rust_tests():
    """Named as in mutants.tsv, without those that are ignored."""
    words = ["cargo", "nextest", "list", "--cargo-profile=quick", "--workspace", "-Tjson"]
    listed = json.loads(commands.output(*words, cwd=ROOT, limit_s=None))
    for suite in listed["rust-suites"].values():
        target = "lib" if suite["kind"] == "lib" else suite["binary-name"]
        for name, case in suite["testcases"].items():
            if not case["ignored"]:
                yield f"highwater-{Path(suite['cwd']).name} {target}::{name}"


@pytest.mark.middle
@pytest.mark.needs(needs.NEXTEST, needs.QUICK_BUILD)
def test_the_gate_has_every_killer():
    listed = commands.output(ROOT / "scripts/test", "--gate", "--list", limit_s=600)
    gate = set(re.findall(r"tests/\S+::\w+(?:\[.*])?", listed))
    gate |= {name.partition("[")[0] for name in gate}
    gate.update(rust_tests())

    named = (row[3] for row in ROWS if not row[3].startswith("second line of defence"))
    assert {killer for cell in named for killer in cell.split("; ")} - gate == set()
