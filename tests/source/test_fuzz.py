"""Every fuzz target, for TEST_FUZZ_SECONDS each."""

import pytest

from kit.binary import ROOT
from source.programs import run
from suite import needs

# `seeds` only writes the first inputs of the others.
TARGETS = sorted({path.stem for path in ROOT.glob("fuzz/targets/*.rs")} - {"seeds"})


@pytest.mark.full
@pytest.mark.timeout(2 * 3600)
@pytest.mark.needs(needs.CXX)
@pytest.mark.parametrize("target", TARGETS)
def test_fuzz(size, target):
    # Not at idle priority, because the fuzzer's limits are in real time.
    run("fuzz/run --seconds", size("TEST_FUZZ_SECONDS", 30, 300), target)
