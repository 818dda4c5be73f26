"""What a test needs of the machine: it is there, can be installed, or rules the test out."""

import ctypes
import functools
import os
import shutil
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

from kit import binary, bucket, hosts, kerberos, packages, stores
from kit.binary import ROOT
from kit.refused_calls import SYS_IO_URING_SETUP


@functools.cache
def may_become_root() -> bool:
    """Without asking for a password."""
    if os.geteuid() == 0:
        return True
    probe = ["sudo", "--non-interactive", "true"]
    return bool(shutil.which("sudo")) and _succeeds(probe)


def _succeeds(command: list[str]) -> bool:
    return subprocess.run(command, capture_output=True, check=False).returncode == 0


def _prepare(function: str) -> None:
    """Calls a function of scripts/lib/prepare, and takes over the PATH that it leaves."""
    script = f'set -e; . scripts/lib/prepare; {function} >&2; echo "$PATH"'
    done = subprocess.run(
        ["bash", "-c", script], cwd=ROOT, stdout=subprocess.PIPE, text=True, check=True
    )
    os.environ["PATH"] = done.stdout.strip()


class Need:
    """By default it is met."""

    def obstacle(self, _may_install: bool) -> str | None:
        """Why it cannot be met here."""
        return None

    def installation(self) -> str | None:
        """What `provide` will install."""
        return None

    def provide(self) -> None:
        """Makes it usable for the commands that this process starts."""

    def wrapper(self) -> list[str]:
        """The command under which the test has to run, in a process of its own."""
        return []


@dataclass(frozen=True)
class Package(Need):
    """A program, or a file with an absolute path, that comes with Debian packages."""

    program: str
    names: str

    def is_there(self) -> bool:
        is_path = os.path.isabs(self.program)
        return os.path.exists(self.program) if is_path else bool(shutil.which(self.program))

    def obstacle(self, may_install: bool) -> str | None:
        if self.is_there() or (may_install and shutil.which("apt-get") and may_become_root()):
            return None
        return f"{self.program} is missing (apt-get install {self.names})"

    def installation(self) -> str | None:
        return None if self.is_there() else f"system packages, by apt-get: {self.names}"

    def provide(self) -> None:
        if not self.is_there():
            packages.apt_install(*self.names.split())


class UnpackedPromtool(Package):
    """Installing its package would start a Prometheus."""

    def installation(self) -> str | None:
        return None if self.is_there() else f"promtool, unpacked into {packages.TOOLS}"

    def provide(self) -> None:
        _prepare("unpack_program promtool prometheus usr/bin/promtool")


@dataclass(frozen=True)
class CargoTool(Need):
    """A subcommand of cargo, which needs no privileges."""

    name: str

    def installation(self) -> str | None:
        if shutil.which(self.name) or any(packages.TOOLS.glob(f"{self.name}-*/bin/{self.name}")):
            return None
        return f"{self.name}, into {packages.TOOLS} (compiled, unless micromamba has it)"

    def provide(self) -> None:
        _prepare(f"prepare_{self.name.replace('-', '_')}")


@dataclass(frozen=True)
class Downloads(Need):
    """What a test fetches by itself into the user's cache, once."""

    what: str
    stamp: str

    def installation(self) -> str | None:
        is_there = (packages.CACHE / f"{self.stamp}.stamp").exists()
        return None if is_there else f"{self.what}, into {packages.CACHE}"


@dataclass(frozen=True)
class CondaPackage(Need):
    what: str
    program: Path

    def obstacle(self, _may_install: bool) -> str | None:
        is_possible = self.program.exists() or shutil.which("micromamba")
        return None if is_possible else f"it needs micromamba, or {self.what} as {self.program}"

    def installation(self) -> str | None:
        return None if self.program.exists() else f"{self.what}, into {packages.TOOLS}"


class Root(Need):
    def obstacle(self, _may_install: bool) -> str | None:
        return None if may_become_root() else "it needs root, or sudo without a password"

    def wrapper(self) -> list[str]:
        kept = [f"{name}={os.environ[name]}" for name in ("PATH", "HOME")]
        return [] if os.geteuid() == 0 else ["sudo", "--preserve-env", "env", *kept]


class RootAlready(Need):
    """For the first two tiers, which run no test under sudo."""

    def obstacle(self, _may_install: bool) -> str | None:
        return None if os.geteuid() == 0 else "it needs root"


@dataclass(frozen=True)
class Wrapper(Need):
    words: tuple[str, ...]

    def wrapper(self) -> list[str]:
        return list(self.words)


@dataclass(frozen=True)
class Build(Need):
    """Arguments of cargo. A failed build ends the run."""

    words: str

    def provide(self) -> None:
        print(f"== cargo {self.words}", flush=True)
        if subprocess.call(["cargo", *self.words.split()], cwd=ROOT):
            sys.exit("scripts/test: the build has failed")


@dataclass(frozen=True)
class Commit(Need):
    """A shallow clone or a source archive lacks it."""

    name: str

    def obstacle(self, _may_install: bool) -> str | None:
        probe = ["git", "-C", str(ROOT), "cat-file", "-e", f"{self.name}^{{commit}}"]
        is_there = shutil.which("git") and _succeeds(probe)
        return None if is_there else f"the git history of this checkout lacks {self.name}"


class Ring(Need):
    def obstacle(self, _may_install: bool) -> str | None:
        libc = ctypes.CDLL(None, use_errno=True)
        parameters = ctypes.create_string_buffer(120)
        ring = libc.syscall(ctypes.c_long(SYS_IO_URING_SETUP), ctypes.c_long(8), parameters)
        if ring < 0:
            return f"the kernel refuses io_uring: {os.strerror(ctypes.get_errno())}"
        os.close(ring)
        return None


LAST_RELEASE = "ed2ec465"

# With all tests, so that nothing is built twice: each set of packages has other features.
QUICK_BUILD = Build("test --profile quick --workspace --no-run")
DIST_BUILD = Build(binary.DIST_BUILD)

ROOT_USER, ROOT_ALREADY, RING = Root(), RootAlready(), Ring()
# For `kit.hosts`. It needs ROOT_USER too.
PRIVATE_NETWORK = Wrapper(("unshare", "--net", "--mount", "env", f"{hosts.MARKER}=1"))
EPOLL = Wrapper((str(ROOT / "scripts" / "without-io-uring"),))
# For a test that changes its process for good.
OWN_PROCESS = Wrapper(("env",))
# From the outermost to the innermost. A test's other wrappers come inside these.
WRAPPERS = (ROOT_USER, PRIVATE_NETWORK, EPOLL, OWN_PROCESS)

CC = Package("cc", "gcc libc6-dev")
CXX = Package("g++", "g++")
C_BUILD_TOOLS = (
    Package("cmake", "cmake"), Package("make", "make"), Package("pkg-config", "pkgconf")
)
JAVA_TOOLS = (Package("javac", "default-jdk-headless"), Package("mvn", "maven"))
JAVA = (*JAVA_TOOLS, Downloads("Kafka's Java client", "java"))
APPLICATIONS = (
    *JAVA_TOOLS, Downloads("Kafka Streams, Connect, MirrorMaker and a Kafka broker", "examples")
)
NPM = Package("npm", "npm")
BROWSER = (Package("chromium", "chromium"), NPM, Downloads("Playwright", "browser"))
IP = Package("ip", "iproute2")
KERBEROS = Package(str(kerberos.KDC), kerberos.PACKAGES)
KCAT = Package("kcat", "kcat")
GO = Package("go", "golang-go")
NEXTEST, CARGO_DENY = CargoTool("cargo-nextest"), CargoTool("cargo-deny")
SEMVER_CHECKS, CBINDGEN = CargoTool("cargo-semver-checks"), CargoTool("cbindgen")
PROMTOOL = UnpackedPromtool("promtool", "prometheus")
OPENSSL = Package("openssl", "openssl")
CURL = Package("curl", "curl")
# Each store takes its process into a network namespace.
SEAWEEDFS = (CondaPackage("SeaweedFS", bucket.PROGRAM), CURL, IP, OWN_PROCESS)
MINIO = (CondaPackage("MinIO", stores.MINIO), CURL, OPENSSL, IP, OWN_PROCESS)
AZURITE = (NPM, Downloads("Azurite", "azurite"), IP, OWN_PROCESS)
MOCK_STORE = (ROOT_ALREADY, OPENSSL, IP, OWN_PROCESS)
VALGRIND = Package("valgrind", "valgrind")
SHELL_TOOLS = (
    Package("jq", "jq"), Package("zsh", "zsh"), Package("fish", "fish"),
    Package("groff", "groff-base"),
)
