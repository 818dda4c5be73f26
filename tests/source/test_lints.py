"""Formats, lints, types and licences."""

import pytest

from kit import machine
from kit.binary import ROOT
from source.programs import IDLE, run
from suite import needs

pytestmark = pytest.mark.middle

BREAKS = "### Breaking changes in the Rust client"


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


@pytest.mark.gate
@pytest.mark.computing
@pytest.mark.needs(needs.SEMVER_CHECKS, needs.Commit(needs.LAST_RELEASE))
def test_client_api():
    """A break needs a version that allows it, or a new section of the changelog under `BREAKS`."""
    with machine.directory("client-api") as directory:
        release = directory / "release"
        run("git clone --quiet --shared --no-checkout .", release)
        run("git -C", release, "checkout", "--quiet", needs.LAST_RELEASE)

        before, now = ((it / "CHANGELOG.md").read_text().count(BREAKS) for it in (release, ROOT))
        # Without --release-type, the tool allows what the two versions allow.
        declared = ["--release-type=major"] if now > before else []
        run(f"{IDLE} cargo semver-checks --package highwater-client --all-features", *declared,
            f"--baseline-root={release / 'client' / 'client'}")
