"""Runs the examples of docs/embedded, and measures how soon `highwater dev` is ready.

The example in Rust is one of cargo's tests.
"""

import os
import shutil
import statistics
import subprocess
import sys
from pathlib import Path

import pytest

from clients import install
from kit import commands, machine
from kit.binary import ROOT
from kit.highwater import Dev
from suite import needs

pytestmark = pytest.mark.gate

STARTS = 30
LIMIT_S = 600
MEMORY = Path("/dev/shm")


def run_example(args, language, wanted, *command):
    """In a copy of its directory, with the binary on the PATH."""
    with machine.directory("embedded") as directory:
        (directory / "highwater").symlink_to(args.binary)
        copy = shutil.copytree(ROOT / "docs" / "embedded" / language, directory / language)
        path = {"PATH": f"{directory}:{os.environ['PATH']}"}
        done = commands.run(*command, cwd=copy, environment=path, limit_s=LIMIT_S)
        told = done.stdout + done.stderr
        assert done.returncode == 0 and wanted in told, told[-4000:]


def test_a_dev_node_serves_once_it_has_printed_its_address_and_leaves_nothing(args):
    for place, flags in (("in memory", ["--memory"]), ("on disk", [])):
        times_ms = []
        for _ in range(STARTS):
            with machine.directory("embedded") as temporary:
                options = {"environment": {"TMPDIR": str(temporary)}, "stderr": subprocess.PIPE}
                with Dev(args.binary, *flags, **options) as node:
                    times_ms.append(node.ready_s * 1000)
                    commands.output(args.binary, "topic", "create", "t", address=node.address)
                    assert any(temporary.iterdir()) != bool(flags), f"it is not {place}"
                with node.process.stderr as stderr:
                    said = stderr.read()
                assert node.log == [node.ready_line], node.log
                assert ("in memory only" in said) == bool(flags), said
                assert not any(temporary.iterdir())
                assert not (MEMORY / f"highwater-dev-{node.process.pid}").exists()
        print(f"    {place}: ready in {statistics.median(times_ms):.0f} ms, the slowest of "
              f"{STARTS} in {max(times_ms):.0f} ms")


def test_example_in_python(args):
    run_example(args, "python", "Ran 1 test", sys.executable, "-m", "unittest")


@pytest.mark.needs(*needs.JAVA_TOOLS)
def test_example_in_java(args):
    install.java_tools()
    run_example(args, "java", "Tests run: 1, Failures: 0", "mvn", "--batch-mode", "test")


@pytest.mark.needs(needs.GO)
def test_example_in_go(args):
    go = install.go_command(ROOT / "docs" / "embedded" / "go")
    run_example(args, "go", "--- PASS", *go, "test", "-v", "-count=1")
