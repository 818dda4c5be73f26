"""Formats, lints, types and licences."""

import re
import shutil

import pytest

from kit import commands, machine
from kit.binary import ROOT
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
    with machine.directory("client-api") as copy:
        # The tool does not follow a re-export into another crate, so the core takes the name.
        files = commands.output("git", "ls-files", cwd=ROOT)
        commands.output("sh", "-c", f"tar -cf - -T - | tar -xf - -C {copy}", stdin=files, cwd=ROOT)
        facade, core = copy / "client" / "client", copy / "client" / "core"
        shutil.copytree(core / "src", facade / "src", dirs_exist_ok=True)
        manifest = (core / "Cargo.toml").read_text().replace("-client-core", "-client")
        default = re.search(r"(?m)^default = .*", (facade / "Cargo.toml").read_text())[0]
        (facade / "Cargo.toml").write_text(manifest.replace("[features]", f"[features]\n{default}"))

        release = copy / "release"
        run("git clone --quiet --shared --no-checkout .", release)
        run("git -C", release, "checkout", "--quiet", needs.LAST_RELEASE)
        # Without --release-type, a step from 0.1 to 0.2 would allow every change.
        run(f"{IDLE} cargo semver-checks --package highwater-client --all-features",
            "--release-type=minor", f"--manifest-path={facade / 'Cargo.toml'}",
            f"--baseline-root={release / 'client' / 'client'}")
