"""Every fuzz target: on its stored inputs in the gate, and for TEST_FUZZ_SECONDS in a search."""

import re

import pytest

from kit.binary import ROOT
from source.programs import run
from suite import needs

# `seeds` only writes the first inputs of the others.
TARGETS = sorted({path.stem for path in ROOT.glob("fuzz/targets/*.rs")} - {"seeds"})


@pytest.mark.gate
@pytest.mark.computing
@pytest.mark.needs(needs.CXX)
def test_stored_corpus():
    run("fuzz/run --replay")


@pytest.mark.search
@pytest.mark.timeout(2 * 3600)
@pytest.mark.needs(needs.CXX)
@pytest.mark.parametrize("target", TARGETS)
def test_fuzz(size, target):
    # Not at idle priority, because the fuzzer's limits are in real time.
    run("fuzz/run --seconds", size("TEST_FUZZ_SECONDS", 30, 300), target)


def locked_packages(directory):
    text = (directory / "Cargo.lock").read_text()
    return set(re.findall(r'name = "(.*)"\nversion = "(.*)"', text))


@pytest.mark.middle
def test_the_targets_use_the_brokers_versions_of_all_crates():
    released = locked_packages(ROOT)
    names = {name for name, _ in released}
    shared = {it for it in locked_packages(ROOT / "fuzz") if it[0] in names}

    remedy = "copy Cargo.lock into fuzz, and run `cargo update --workspace` there"
    assert shared
    assert shared - released == set(), remedy
