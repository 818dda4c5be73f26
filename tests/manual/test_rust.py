"""The Rust tests that read the manual, and the examples in the crates' documentation."""

import pytest

from source.programs import IDLE, run
from source.rust_tests import MANUAL, NEXTEST
from suite import needs

pytestmark = pytest.mark.needs(needs.NEXTEST, needs.QUICK_BUILD)


@pytest.mark.default
@pytest.mark.alone
def test_rust_manual():
    run(NEXTEST, MANUAL)


@pytest.mark.middle
@pytest.mark.computing
def test_rust_documentation():
    run(f"{IDLE} cargo test --profile quick --workspace --doc --quiet")
