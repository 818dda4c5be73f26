"""What these tests need. A private network reaches no server, so downloads come before the test."""

import sys
from dataclasses import dataclass

import pytest

from kit import environments, kubernetes, packages
from kit.binary import ROOT
from packager.debian import SUITE
from suite import needs
from suite.needs import Package


@dataclass(frozen=True)
class Kubernetes(needs.CondaPackage):
    distribution: kubernetes.Distribution

    def provide(self) -> None:
        self.distribution.install()


class ComposeSchema(needs.Downloads):
    def provide(self) -> None:
        environments.COMPOSE.install()


class BareDebian(needs.Downloads):
    def provide(self) -> None:
        # mmdebstrap needs root, which this process may lack.
        code = "from packager import debian; debian.bare_system(debian.SUITE)"
        python = ["env", f"PYTHONPATH={ROOT / 'tests'}", sys.executable]
        packages.run([*needs.ROOT_USER.wrapper(), *python, "-Bc", code], cwd=ROOT / "deploy")


KUBERNETES, OLDEST_KUBERNETES = (
    Kubernetes(f"Helm and Kubernetes {it.version}", it.program("helm"), it)
    for it in (kubernetes.NEWEST, kubernetes.OLDEST)
)
on_each_version = pytest.mark.parametrize("distribution", [
    pytest.param(kubernetes.NEWEST, id="newest"),
    pytest.param(kubernetes.OLDEST, id="oldest", marks=pytest.mark.needs(OLDEST_KUBERNETES)),
])
COMPOSE_SCHEMA = ComposeSchema("the schema of Compose files", "compose")
HOSTS = (needs.ROOT_USER, needs.PRIVATE_NETWORK, needs.IP)
ARCHIVE = (Package("objcopy", "binutils"), Package("xz", "xz-utils"))
IMAGE = (
    *ARCHIVE, Package("runc", "runc"), Package("umoci", "umoci"),
    Package("/usr/sbin/update-ca-certificates", "ca-certificates"),
)
DEBIAN = (
    *ARCHIVE, Package("dpkg-shlibdeps", "dpkg-dev"), Package("mmdebstrap", "mmdebstrap"),
    Package("systemd-nspawn", "systemd-container"),
    BareDebian("a minimal Debian", f"debian-{SUITE}"),
)
