"""A user's shell: `highwater` is on the PATH, a broker is named, and nothing else is set."""

import contextlib
import json
import os
import subprocess

from kit import machine
from kit.checks import running
from kit.cluster import Cluster

LIMIT_S = 60
# The first rebalance of a group is not worth waiting for.
SETTINGS = ["group_initial_rebalance_delay_ms=0"]


class Shell:
    """Runs lines in bash, in a directory that is the home too."""

    def __init__(self, binary, directory, address):
        self.directory, self.started = directory, []
        (directory / "bin").mkdir()
        (directory / "bin" / "highwater").symlink_to(binary)
        self.environment = {
            "PATH": f"{directory / 'bin'}:{os.environ['PATH']}",
            "HOME": str(directory),
            "HIGHWATER_BOOTSTRAP_SERVER": address,
        }
        if mutant := os.environ.get("HIGHWATER_MUTANT"):
            self.environment["HIGHWATER_MUTANT"] = mutant

    def start(self, line, **streams):
        """A line that goes on beside the test, in a process group of its own."""
        streams = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE} | streams
        process = subprocess.Popen(
            ["bash", "-o", "pipefail", "-c", line], cwd=self.directory, env=self.environment,
            stderr=subprocess.PIPE, start_new_session=True, **streams,
        )
        self.started.append(process)
        return process

    def close(self):
        """Kills the lines that a failed test has left running."""
        for process in self.started:
            if process.poll() is None:
                os.killpg(process.pid, 9)
                process.wait()

    def run(self, line, code=0):
        """(standard output, standard error) as text, of a line that has to end with that code."""
        return ended(self.start(line), code)

    def output(self, line):
        return self.run(line)[0]

    def json(self, line):
        return json.loads(self.output(f"{line} --json"))


def ended(process, code=0):
    """Waits for a started line; what `Shell.run` returns."""
    try:
        streams = process.communicate(timeout=LIMIT_S)
    except subprocess.TimeoutExpired:
        os.killpg(process.pid, 9)
        raise
    out, said = ((stream or b"").decode(errors="replace") for stream in streams)
    told = f"{process.args[-1]}: exit code {process.returncode}, expected {code}"
    assert process.returncode == code, f"{told}\n{out[-2000:]}{said[-2000:]}"
    return out, said


@contextlib.contextmanager
def on_a_node(args, sets=()):
    """(a shell, its broker)"""
    with machine.directory("shell") as home, running(args, sets=[*SETTINGS, *sets]) as broker:
        with contextlib.closing(Shell(args.binary, home, broker.address)) as shell:
            yield shell, broker


@contextlib.contextmanager
def on_a_cluster(args):
    """(a shell, its three nodes)"""
    with machine.directory("shell") as home, Cluster(args.binary, home, sets=SETTINGS) as cluster:
        with contextlib.closing(Shell(args.binary, home, cluster.address)) as shell:
            yield shell, cluster
