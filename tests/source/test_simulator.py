"""Seeds of every profile of the simulator, and the TLA+ models."""

import re

import pytest

from kit import commands
from kit.binary import target_dir
from source.programs import IDLE, run
from suite import needs

pytestmark = pytest.mark.computing

SIMULATOR = target_dir() / "quick" / "highwater-sim"
PROFILES = [
    "mixed", "reconfiguration", "disks", "clocks", "compaction", "formation", "transactions",
    "endurance", "tiering", "mirrors", "archive",
]
# CI has time for fewer seeds of these.
SAMPLED = ("compaction", "formation", "transactions", "tiering")


@pytest.mark.default
@pytest.mark.needs(needs.QUICK_BUILD)
def test_one_seed_of_every_profile():
    offered = re.search(r"--profile <.*?values:(.*?)]", commands.output(SIMULATOR, "-h"), re.S)
    assert re.findall(r"[\w-]+", offered[1]) == PROFILES

    for profile in PROFILES:
        run(IDLE, SIMULATOR, "--seeds=1", f"--profile={profile}")


@pytest.mark.middle
@pytest.mark.needs(needs.QUICK_BUILD)
@pytest.mark.parametrize("profile", PROFILES)
def test_simulation(size, profile):
    seeds = size("TEST_SEEDS", 10 if profile in SAMPLED else 40, 150)
    run(IDLE, SIMULATOR, "--quiet", f"--seeds=1..{seeds + 1}", f"--profile={profile}")


@pytest.mark.full
@pytest.mark.needs(needs.Package("java", "default-jre-headless"))
def test_model():
    run(f"{IDLE} scripts/model")
