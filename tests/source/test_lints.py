"""Formats, lints, types and licences."""

import pytest

from source.programs import IDLE, run
from suite import needs

pytestmark = pytest.mark.middle


@pytest.mark.default
def test_format():
    run("cargo fmt --all --check")


@pytest.mark.computing
def test_clippy():
    run(f"{IDLE} cargo clippy --workspace --all-targets -- -D warnings")


@pytest.mark.needs(needs.Downloads("ruff", "ruff"), needs.Downloads("mypy", "mypy"))
def test_python():
    run("scripts/python-checks")


@pytest.mark.needs(needs.NPM)
def test_web():
    run("scripts/web-checks")


@pytest.mark.needs(needs.CARGO_DENY)
def test_licences():
    # Advisories come and go without a change of ours: scripts/release looks at those.
    run("cargo deny --log-level error check bans licenses sources")


@pytest.mark.full
@pytest.mark.computing
@pytest.mark.needs(needs.SEMVER_CHECKS, needs.Commit(needs.LAST_RELEASE))
def test_client_api():
    # Without --release-type, a step from 0.1 to 0.2 would allow every change.
    run(f"{IDLE} cargo semver-checks --package highwater-client --all-features",
        "--release-type=minor", f"--baseline-rev={needs.LAST_RELEASE}")
