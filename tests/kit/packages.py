"""Installs what is missing and nothing else: Debian packages, and whatever is built into the cache.

One cache directory has it all. A stamp holds the digest of what each part was built from, so that a
second run does nothing. A failure ends the program with the output of the failed command.
"""

import contextlib
import fcntl
import hashlib
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

CACHES = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
CACHE = Path(os.environ.get("HIGHWATER_INTEROP_CACHE") or CACHES / "highwater-interop")
# Programs that are unpacked and not installed; scripts/lib/prepare has its own there.
TOOLS = CACHES / "highwater-tools"


def say(text):
    print(f"install: {text}", file=sys.stderr, flush=True)


def run(command, **options):
    """Runs quietly; what the command printed is shown only when it fails."""
    result = subprocess.run(
        [str(word) for word in command],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        check=False,
        **options,
    )
    if result.returncode != 0:
        sys.stderr.write(result.stdout[-8000:])
        words = " ".join(map(str, command))
        sys.exit(f"install: {words} failed, exit code {result.returncode}")
    return result.stdout


def apt_install(*packages):
    if shutil.which("apt-get") is None:
        sys.exit(f"install: no apt-get here; install these yourself: {' '.join(packages)}")
    say(f"apt-get install {' '.join(packages)}")
    sudo = [] if os.geteuid() == 0 else ["sudo"]
    apt = [*sudo, "env", "DEBIAN_FRONTEND=noninteractive", "apt-get"]
    apt += ["-o", "DPkg::Lock::Timeout=120"]
    # `apt-get update` does not wait for another one, so workers take turns.
    with open(__file__, "rb") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        run([*apt, "update"])
        run([*apt, "install", "-y", "--no-install-recommends", *packages])


def require(**programs):
    """Installs the packages of those programs that are missing, given as program="package"."""
    missing = [package for name, package in programs.items() if not shutil.which(name)]
    if missing:
        apt_install(*missing)


def digest_of(*parts):
    return hashlib.sha256("\n".join(parts).encode()).hexdigest()


@contextlib.contextmanager
def locked(name: str) -> Iterator[None]:
    """Tests run side by side, and an installation may begin by deleting its directory."""
    path = CACHE / f"{name}.lock"
    path.parent.mkdir(parents=True, exist_ok=True)
    # The lock is read-only, because a step under sudo may have created it.
    with open(os.open(path, os.O_RDONLY | os.O_CREAT, 0o644), "rb") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


def stamped(name, digest, build):
    """Calls `build` unless the stamp of that name already holds the digest."""
    stamp = CACHE / f"{name}.stamp"
    with locked(name):
        if not stamp.exists() or stamp.read_text() != digest:
            build()
            stamp.write_text(digest)


def conda_install(program: Path, *specifications: str) -> None:
    """Installs packages of conda-forge so that `program`, which is PREFIX/bin/NAME, exists."""
    with locked("conda"):
        if not program.exists():
            run(["micromamba", "create", "--yes", "--prefix", program.parents[1],
                 "--channel", "conda-forge", *specifications])
