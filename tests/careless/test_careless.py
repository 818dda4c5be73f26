"""Checks that a careless client hurts only itself.

In each scenario, clients stop reading, park requests, or create state without end. The node runs
under a memory limit that the kernel enforces: a cgroup where the test may create one, and otherwise
RLIMIT_DATA. It has to stay healthy and within its stated budget, and to name the holder.
Throughout, another user produces, consumes, and starts groups, producers and transactions.

The middle tier has each scenario but Java's, most in one variant. The gate has each on one and
eight shards, with and without TLS, and with ten times the clients, of one user and of ten.
TEST_RLIMIT=1 creates no cgroup.
"""

import dataclasses
import os
import zlib

import pytest

from careless import apis, scenario
from careless.stage import Variant
from kit import machine
from suite import needs

# Opposite variants are two places apart.
VARIANTS = (Variant(1, True), Variant(1, False), Variant(8, False), Variant(8, True))
# The middle tier runs these variants instead of the one that the name selects.
SHORT = {
    # The pools of one shard are the easiest to exhaust.
    "frozen_workers": [Variant(1, True)],
    "paused_replays": [Variant(1, False)],
    "groups_by_commits": [Variant(1, False), Variant(8, False, scale=10, users=10)],
    "responses_behind_share_fetches": [Variant(1, True, scale=10, users=10)],
}
# Three JVMs take long to start, and their number does not grow with the scale.
JAVA = "stopped_java"


def cases(name):
    """The name selects the first variant, so that a new scenario does not change the others."""
    at = zlib.crc32(name.encode()) % len(VARIANTS)
    first, second, third, fourth = VARIANTS[at:] + VARIANTS[:at]
    if name == JAVA:
        marks = [pytest.mark.gate, pytest.mark.needs(*needs.JAVA_TOOLS)]
        return [pytest.param(name, variant, marks=marks) for variant in (first, third)]

    full = [first, third, dataclasses.replace(second, scale=10),
            dataclasses.replace(fourth, scale=10, users=10)]
    tiers = dict.fromkeys(full, pytest.mark.gate)
    tiers |= dict.fromkeys(SHORT.get(name, [first]), pytest.mark.middle)
    return [pytest.param(name, variant, marks=tier) for variant, tier in tiers.items()]


@pytest.mark.middle
def test_every_api_is_listed(args):
    apis.check_every_api_is_listed(args.binary)


@pytest.mark.parametrize(
    ("name", "variant"), [case for name in scenario.SCENARIOS for case in cases(name)], ids=str
)
def test_careless(args, name, variant):
    machine.raise_open_files(16_000)
    result = scenario.run(name, variant, args.binary, bool(os.environ.get("TEST_RLIMIT")))
    print("; ".join(result.notes))
    assert not result.faults, "\n".join(result.faults)
