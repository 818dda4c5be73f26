"""The tests that mutants.tsv names fail without their rule."""

from pathlib import Path

import pytest

from source.programs import run

LINES = Path(__file__).with_name("mutants.tsv").read_text().splitlines()
LETTERS = sorted({line[0] for line in LINES} - {"#"})


@pytest.mark.full
@pytest.mark.alone
@pytest.mark.timeout(4 * 3600)
@pytest.mark.parametrize("letter", LETTERS)
def test_mutants(letter):
    run("scripts/mutants", letter)
