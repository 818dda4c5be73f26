"""Runs the applications in examples/ as their README does. Each checks its own result."""

import subprocess

import pytest

from kit.binary import ROOT
from suite import needs

pytestmark = [
    pytest.mark.gate, pytest.mark.needs(*needs.APPLICATIONS), pytest.mark.timeout(1800),
    # One at a time: a JVM with a fraction of a core cannot log in between two kills.
    pytest.mark.xdist_group("examples"),
]


def run(args, program, *flags):
    command = [ROOT / "examples" / program, "--binary", args.binary, *flags]
    with subprocess.Popen(command, stdin=subprocess.DEVNULL) as example:
        try:
            assert example.wait() == 0
        finally:
            # After a time-out, SIGTERM lets the example stop its nodes.
            example.terminate()


@pytest.mark.parametrize("flags", [
    pytest.param([], id="standalone"),
    pytest.param(["--nodes=3"], id="cluster"),
    pytest.param(["--secure"], id="secure", marks=pytest.mark.needs(needs.OPENSSL)),
])
@pytest.mark.parametrize(
    "name", ["streams", "streams-exactly-once", "flink", "connect", "migration", "mirror-maker"]
)
def test_example(args, name, flags):
    run(args, f"{name}/run", *flags)


def test_streams_group(args):
    run(args, "streams-exactly-once/run-group", "--nodes=3")


def test_queue(args):
    run(args, "queue/run")
