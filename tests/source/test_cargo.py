"""The tests that are written in Rust."""

import pytest

from source.programs import IDLE, run
from suite import needs

pytestmark = [pytest.mark.default, pytest.mark.needs(needs.NEXTEST, needs.QUICK_BUILD)]

# Any other set of packages would have other features, and be built anew.
NEXTEST = "cargo nextest run --cargo-profile quick --workspace -E"
CRASHES = "test(/^crashes::/)"
# Tests that run thousands of seeds, or whole simulated clusters.
SWEEPS = "package(highwater-sim) | binary(world) | test(/^simulation::/)"
# Its programs measure io_uring itself.
FLOOR = "package(highwater-floor)"


@pytest.mark.alone
def test_rust():
    run(NEXTEST, f"not ({FLOOR} | {CRASHES} | {SWEEPS})")


@pytest.mark.computing
def test_store_crashes(size):
    losses = size("TEST_POWER_LOSSES", 500, 2000)
    run(f"{IDLE} env TEST_POWER_LOSSES={losses} {NEXTEST}", CRASHES)


@pytest.mark.needs(needs.RING)
def test_floor():
    run(NEXTEST, FLOOR)


@pytest.mark.middle
@pytest.mark.computing
def test_rust_sweeps():
    run(f"{IDLE} {NEXTEST}", SWEEPS)


@pytest.mark.middle
@pytest.mark.alone
def test_reactor_epoll():
    run(f"scripts/without-io-uring {NEXTEST}", "package(highwater-reactor)")


@pytest.mark.middle
@pytest.mark.computing
def test_rust_documentation():
    run(f"{IDLE} cargo test --profile quick --workspace --doc --quiet")
