"""Nothing is compiled twice, and a change of documents compiles nothing.

The binary needs no later glibc than RHEL 9 has.
"""

import json
import platform
import re
import shlex
import shutil

import pytest

from kit import commands
from kit.binary import ROOT
from source.rust_tests import MANUAL_CRATES
from suite import needs

pytestmark = pytest.mark.middle

DOCUMENT = re.compile(r'(include_\w+!\(\s*)?"[./]*(docs/[\w./-]+|README[.]md)"')
GLIBC_OF_RHEL_9 = (2, 34)
# The headers of this version redirect functions such as strtol to new symbols.
GLIBC_WITH_NEW_NAMES = (2, 38)


@pytest.mark.needs(needs.Package("readelf", "binutils"))
def test_the_binary_needs_no_later_glibc_than_rhel_9_has(args):
    def version(text):
        return tuple(map(int, text.split(".")))

    library, here = platform.libc_ver()
    if library != "glibc" or version(here) >= GLIBC_WITH_NEW_NAMES:
        pytest.skip("only a build against glibc 2.37 or earlier runs on RHEL 9")

    printed = commands.output("readelf", "--dyn-syms", "--wide", args.binary)
    symbols = re.findall(r"(\w+)@GLIBC_([\d.]+)", printed)
    assert symbols, "it is not a glibc build"
    assert [name for name, needed in symbols if version(needed) > GLIBC_OF_RHEL_9] == []


@pytest.mark.needs(needs.QUICK_BUILD)
def test_the_run_command_reuses_the_build_of_the_tests():
    (line,) = re.findall(r"(?m)^cargo build .*", (ROOT / "scripts/run").read_text())
    printed = commands.output(*shlex.split(line), "--message-format=json", cwd=ROOT, limit_s=None)

    artifacts = [it for it in map(json.loads, printed.splitlines()) if "fresh" in it]
    assert any(it["target"]["name"] == "highwater" for it in artifacts)
    assert [it["target"]["name"] for it in artifacts if not it["fresh"]] == []


def test_rust_reads_documents_only_at_run_time_and_in_known_crates():
    readers = set()
    for name in commands.output("git", "ls-files", "*.rs", cwd=ROOT).splitlines():
        # Only `cargo test --doc` compiles the client's guide.
        text = (ROOT / name).read_text().replace('#[doc = include_str!("../README.md")]', "")
        for included, _ in DOCUMENT.findall(text):
            assert not included, f"{name} is compiled again whenever a document changes"
            readers.add("/".join(name.split("/")[:2]))

    assert "engine/ops" in readers
    assert readers <= MANUAL_CRATES.keys()


def test_the_version_follows_the_source_and_not_the_documents(directory):
    """Our build script in a repository with one small crate."""
    crate = directory / "engine/node"
    (crate / "src").mkdir(parents=True)
    shutil.copy(ROOT / "engine/node/build.rs", crate)
    shutil.copy(ROOT / "rust-toolchain.toml", directory)
    (directory / "Cargo.toml").write_text('[workspace]\nmembers = ["engine/node"]\nresolver = "3"')
    (crate / "Cargo.toml").write_text('[package]\nname = "node"\nedition = "2024"')
    main = 'fn main() { print!("{}", env!("HIGHWATER_BUILD_COMMIT")) }\n'
    (crate / "src/main.rs").write_text(main)

    def output(*words):
        return commands.output("env", "--unset=HIGHWATER_COMMIT", *words, cwd=directory).strip()

    def commit():
        output("git", "add", "--all", ":!target")
        output("git", "-c", "user.name=t", "-c", "user.email=t@example.com", "commit", "-m", "t")
        return output("git", "rev-parse", "--short=7", "HEAD")

    def version():
        return output("cargo", "run", "--offline", "--quiet", "--target-dir=target")

    output("git", "init")
    output("cargo", "generate-lockfile", "--offline")
    first = commit()
    assert version() == first

    built_at = (directory / "target/debug/node").stat().st_mtime_ns
    (crate / "README.md").write_text("A sentence.\n")
    second = commit()
    assert version() == first
    assert (directory / "target/debug/node").stat().st_mtime_ns == built_at

    (crate / "src/main.rs").write_text(main + "// An edit.\n")
    assert version() == f"{second}-modified"
    assert commit() == version()
