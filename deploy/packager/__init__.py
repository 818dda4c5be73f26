"""What `scripts/package` builds and tries: archives, Debian packages, an OCI image."""

import platform
import re

from kit.binary import ROOT

DEPLOY = ROOT / "deploy"
CHART, COMPOSE, DEBIAN = DEPLOY / "chart", DEPLOY / "compose", DEPLOY / "debian"
VERSION = re.search(r'^version = "(.*)"', (ROOT / "Cargo.toml").read_text(), re.MULTILINE)[1]
MACHINE = platform.machine()
# As Debian and OCI both call it.
ARCHITECTURE = {"x86_64": "amd64", "aarch64": "arm64"}.get(MACHINE, MACHINE)
