"""The two binaries, without their debug information, and the archives that hold them."""

import gzip
import os
import re
import shutil
import subprocess
import time
from dataclasses import dataclass
from pathlib import Path

from kit import commands, machine
from kit.binary import DIST_BUILD, ROOT, target_dir
from kit.highwater import Highwater
from kit.packages import require, run
from packager import MACHINE, VERSION, c_library, notices

STATIC_TARGET = f"{MACHINE}-unknown-linux-musl"
# Where each shell looks, below `share`.
COMPLETIONS = {
    "bash": "bash-completion/completions/highwater",
    "zsh": "zsh/vendor-completions/_highwater",
    "fish": "fish/vendor_completions.d/highwater.fish",
}


@dataclass
class Build:
    """A binary as it is shipped."""

    name: str
    tree: Path  # bin/, share/ and the C library, as below /usr
    debug: Path

    @property
    def program(self):
        return self.tree / "bin" / "highwater"

    @property
    def build_id(self):
        return re.search(r"Build ID: (\w+)", run(["readelf", "--notes", self.program]))[1]


def static_obstacle() -> str | None:
    """Installs the Rust target of the static binary; returns the reason if that fails."""
    if not shutil.which("rustup"):
        return "rustup is missing"
    installed = commands.run("rustup", "target", "list", "--installed", cwd=ROOT).stdout.split()
    if STATIC_TARGET in installed:
        return None
    added = commands.run("rustup", "target", "add", STATIC_TARGET, cwd=ROOT, limit_s=None)
    if added.returncode == 0:
        return None
    cause = added.stderr.strip().rpartition("\n")[2]
    return f"`rustup target add {STATIC_TARGET}` failed: {cause}"


def compile_binary(libc):
    """Cargo shows its progress."""
    environment, directory = dict(os.environ), target_dir()
    if libc == "musl":
        require(**{"musl-gcc": "musl-tools"})
        environment[f"CC_{STATIC_TARGET.replace('-', '_')}"] = "musl-gcc"
        words = ["build", "--profile=dist", "--package=highwater-node", f"--target={STATIC_TARGET}"]
        directory /= STATIC_TARGET
    else:
        # The gate's command, so that the packages get the binary which the gate has tested.
        words = DIST_BUILD.split()
    subprocess.run(["cargo", *words, "--locked"], cwd=ROOT, env=environment, check=True)
    return directory / "dist" / "highwater"


def stage(compiled: Path, libc: str, work: Path) -> Build:
    """`libc` is gnu for the dynamic binary, musl for the static one."""
    require(objcopy="binutils", xz="xz-utils")
    version = commands.output(compiled, "--version")
    if "MUTANTS" in version:
        raise RuntimeError("this build can lack rules; unset HIGHWATER_MUTANTS")
    if version.split()[:2] != ["highwater", VERSION]:
        raise RuntimeError(f"{compiled} is {version.strip()}, but this checkout packages {VERSION}")
    if ("INTERP" in run(["readelf", "--program-headers", compiled])) != (libc == "gnu"):
        raise RuntimeError(f"{compiled} is not linked as a {libc} build is")
    name = f"highwater-{VERSION}-{MACHINE}-linux-{libc}"
    built = Build(name, work / name, work / f"{name}.debug")
    built.program.parent.mkdir(parents=True)
    run(["objcopy", "--only-keep-debug", "--compress-debug-sections", compiled, built.debug])
    run(["objcopy", "--strip-all", f"--add-gnu-debuglink={built.debug}", compiled, built.program])
    add_documents(built.program, built.tree / "share")
    if libc == "gnu" and compiled.with_name(c_library.COMPILED).exists():
        c_library.stage(compiled.with_name(c_library.COMPILED), built.tree)
    return built


def build(compiled: Path, libc: str, work: Path) -> Build:
    """Like `stage`, with the licence notices, for which cargo may download crates."""
    built = stage(compiled, libc, work)
    notices.write(built.tree / "share" / "doc" / "highwater" / notices.NAME, libc)
    return built


def add_documents(program, share):
    commands.output(program, "man", share / "man" / "man1")
    for page in list((share / "man" / "man1").iterdir()):
        page.with_suffix(".1.gz").write_bytes(gzip.compress(page.read_bytes(), mtime=0))
        page.unlink()
    for shell, path in COMPLETIONS.items():
        (share / path).parent.mkdir(parents=True)
        (share / path).write_text(commands.output(program, "completions", shell))
    documents = share / "doc" / "highwater"
    documents.mkdir(parents=True)
    for name in ("README.md", "CHANGELOG.md", "LICENSE"):
        shutil.copy(ROOT / name, documents)


def pack(built, output):
    """(the archive, the debug information)"""
    archive = output / f"{built.name}.tar.xz"
    run(["tar", "--create", "--xz", "--sort=name", "--owner=0", "--group=0", "--numeric-owner",
         "--file", archive, "--directory", built.tree.parent, built.name])
    return archive, Path(shutil.copy(built.debug, output))


def a_record_comes_back(*client, **options):
    """`client` is what runs the commands of highwater."""
    commands.output(*client, "topic", "create", "t", **options)
    commands.output(*client, "produce", "t", "--message", "kept", "-z", "zstd", **options)
    assert commands.output(*client, "consume", "t", "--tail", "1", **options) == "kept\n"


def has_line_tables(program: Path) -> bool:
    return ".debug_line" in run(["readelf", "--wide", "--sections", program])


def try_out(archive, debug, has_lines):
    """Unpacks and starts it; the seconds until it served."""
    with machine.directory("archive") as directory:
        run(["tar", "--extract", "--strip-components=1", "--file", archive, "-C", directory])
        program = directory / "bin" / "highwater"
        headers = run(["readelf", "--wide", "--program-headers", "--sections", program])
        assert ("INTERP" not in headers) == ("musl" in archive.name), "it is linked the other way"
        assert ".symtab" not in headers and ".debug_line" not in headers, "it is not stripped"
        if has_lines:
            # Tools find the debug information beside the binary.
            shutil.copy(debug, program.parent)
            main = re.search(r"(\w+) [tT] _RNvC\w+_9highwater4main\n", run(["nm", debug]))[1]
            assert "main.rs:" in run(["addr2line", "--exe", program, main])
        began = time.monotonic()
        with Highwater(program, directory / "data") as broker:
            seconds = time.monotonic() - began
            a_record_comes_back(program, address=broker.address)
            if (directory / "lib").exists():
                commands.output(program, "topic", "create", "c", "-p1", address=broker.address)
                c_library.try_out(directory, directory, f"bootstrap.servers={broker.address}", "c")
    return seconds
