"""The instruction counts of the hot path stay at their baselines."""

import json

import pytest

from harness import count_command, history
from harness.count_command import BASELINES, PACKAGE, SHORT_BASELINES
from kit.binary import target_dir
from suite import needs


def check_counts(path, profile, *flags):
    recorded_on = json.loads(path.read_text())["toolchain"]["processor"]
    if recorded_on != count_command.processor():
        pytest.skip(f"the baselines are for {recorded_on}")

    code = count_command.main([f"--binary={target_dir() / profile / PACKAGE}", *flags])
    assert code == 0, "the output names the pieces and the functions that grew"


@pytest.mark.middle
@pytest.mark.needs(needs.VALGRIND, needs.QUICK_BUILD)
def test_short_counts():
    check_counts(SHORT_BASELINES, "quick", "--short")


@pytest.mark.gate
@pytest.mark.needs(needs.VALGRIND, needs.DIST_BUILD)
def test_instructions():
    check_counts(BASELINES, "dist")


@pytest.mark.middle
@pytest.mark.parametrize("path", [BASELINES, SHORT_BASELINES], ids=["long", "short"])
def test_every_baseline_that_rose_has_its_reason(path):
    kept = json.loads(path.read_text())
    assert history.unexplained_rises(kept["history"]) == []
    assert history.extended(kept["history"], kept["pieces"]) == kept["history"]
