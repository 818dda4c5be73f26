"""Python packages that some programs need, pinned, each set in a virtual environment of its own."""

import importlib
import os
import shutil
import site
import subprocess
import sys
from pathlib import Path
from types import ModuleType

from kit import packages


def create(directory):
    """A virtual environment without packages; the command that is its pip."""
    shutil.rmtree(directory, ignore_errors=True)
    # Debian's python3 has the venv module but, without python3-venv, not what it needs.
    probe = [sys.executable, "-c", "import ensurepip, venv"]
    if subprocess.run(probe, capture_output=True, check=False).returncode != 0:
        packages.apt_install("python3-venv")
    packages.run([sys.executable, "-m", "venv", directory])
    return [directory / "bin" / "python", "-m", "pip"]


class Environment:
    """A virtual environment with those packages, and what they need, and no others."""

    def __init__(self, name, directory, *requirements):
        self.name, self.requirements = name, requirements
        self.directory = packages.CACHE / directory
        self.python = self.directory / "bin" / "python"

    def install(self):
        """Makes it, if that is still to be done; its interpreter."""
        digest = packages.digest_of(*self.requirements, sys.version)
        packages.stamped(self.name, digest, self._build)
        return self.python

    def _build(self):
        packages.say(f"{' '.join(self.requirements)} into {self.directory}")
        install = [*create(self.directory), "install", "--quiet", "--only-binary=:all:"]
        packages.run([*install, *self.requirements])

    def load(self, module: str) -> ModuleType:
        """Imports one of its modules into the running program."""
        self.install()
        site.addsitedir(str(next(self.directory.glob("lib/*/site-packages"))))
        return importlib.import_module(module)

    def enter(self):
        """Starts the running program again with this interpreter, unless it is that already."""
        if Path(sys.prefix) != self.directory:
            self.install()
            os.execv(self.python, [str(self.python), *sys.argv])


# pytest, and the clients and libraries that tests and benchmarks import.
TESTS = Environment(
    "tests", "tests",
    "pytest==9.2.0", "pytest-xdist==3.9.0", "pytest-timeout==2.4.0",
    # With its serializers, and protoc.
    "confluent-kafka[avro,json,protobuf]==2.16.2", "grpcio-tools==1.86.1",
    # These two clients are Python alone; the codecs they use are packages of their own.
    "kafka-python==3.0.13", "aiokafka==0.15.0",
    # lz4 has no wheel for Python 3.15 yet, so .python-version selects 3.14.
    "cramjam==2.15.1", "lz4==4.4.5", "python-snappy==0.7.3", "zstandard==0.26.0",
    # A terminal emulator, a validator of JSON, and a reader of Compose files and Helm values.
    "pyte==0.8.2", "jsonschema==4.26.0", "PyYAML==6.0.5",
)
# Drives the system's Chromium through the web console.
BROWSER = Environment("browser", "browser", "playwright==1.66.1")
# The schema of Compose files.
COMPOSE = Environment("compose", "compose", "check-jsonschema==0.40.0")
# For the plots of perf/.
PLOTS = Environment("plots", "plots", "matplotlib==3.11.2")
# What `scripts/python-checks` lints with.
RUFF = Environment("ruff", "ruff", "ruff==0.17.8")
# What it checks types with.
MYPY = Environment("mypy", "mypy", "mypy==2.5.0")
