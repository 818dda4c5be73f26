"""Seeds of every profile of the simulator, and the TLA+ models."""

import re

import pytest

from kit import commands
from kit.binary import target_dir
from source.programs import IDLE, run
from suite import needs
from suite.fixtures import FIXED_SEED

pytestmark = pytest.mark.computing

SIMULATOR = target_dir() / "quick" / "highwater-sim"
PROFILES = [
    "mixed", "reconfiguration", "disks", "clocks", "compaction", "formation", "transactions",
    "endurance", "tiering", "mirrors", "archive", "racks", "queues", "slow-drives",
]
# engine/sim/tests/seeds.rs runs the earlier seeds of every profile, in the same tier.
FIRST_SEED = 26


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
def test_simulation(size, seed, profile):
    count = size("TEST_SEEDS", 15, 150)
    first = FIRST_SEED + abs(seed - FIXED_SEED) * count
    run(IDLE, SIMULATOR, "--quiet", f"--seeds={first}..{first + count}", f"--profile={profile}")


@pytest.mark.gate
@pytest.mark.computing
@pytest.mark.needs(needs.Package("java", "default-jre-headless"))
def test_model():
    run(f"{IDLE} scripts/model")
