"""The tests that are written in Rust. tests/manual runs those that read the manual."""

import pytest

from source.programs import IDLE, run
from source.rust_tests import CRASHES, FLOOR, MANUAL, NEXTEST, SWEEPS
from suite import needs
from suite.fixtures import FIXED_SEED

pytestmark = [pytest.mark.default, pytest.mark.needs(needs.NEXTEST, needs.QUICK_BUILD)]


@pytest.mark.alone
def test_rust():
    run(NEXTEST, f"not ({FLOOR} | {CRASHES} | {SWEEPS} | {MANUAL})")


@pytest.mark.computing
def test_store_crashes(size, seed):
    losses = size("TEST_POWER_LOSSES", 500, 2000)
    first = abs(seed - FIXED_SEED) * losses
    run(f"{IDLE} env TEST_POWER_LOSSES={losses} TEST_FIRST_SEED={first} {NEXTEST}", CRASHES)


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
