"""Servers under measurement and the loads run against them.

A server runs pinned to one core (unless it is given more), a load pins itself to another.
"""

import json
import os
import resource
import signal
import subprocess
from collections import namedtuple

from kit.highwater import Highwater
from kit.machine import free_port, process_ticks
from kit.server import Server

from .machine import CannotMeasure, yield_to_others

# Where a server and its load run.
Cores = namedtuple("Cores", "server client")
COUNTERS_S = 10
LOAD_S = 900
# What a measurement deletes makes room for the next. The counters are told as JSON.
OF_BROKERS = {"HIGHWATER_DELETE_RETENTION_HOURS": "0", "HIGHWATER_LOG_FORMAT": "json"}


def pinned(cores):
    """For a server's `before`: all of its threads stay on these cores."""
    return lambda: os.sched_setaffinity(0, cores)


class FloorServer(Server):
    """A yardstick; the port is in its ready line."""

    NAME = "highwater-floor"
    # It leaves SIGTERM to the kernel.
    CODES = (0, -signal.SIGTERM)
    Failure = CannotMeasure

    def __init__(self, floor, core, subcommand, *arguments):
        listen = ["--listen", "127.0.0.1:0", "--core", core]
        super().__init__([floor, subcommand, *listen, *arguments], before=pinned({core}))
        self.address = self.ready_line.split()[-1]


class Broker(Highwater):
    """The broker, reached by its documented command line only."""

    Failure = CannotMeasure

    def __init__(self, binary, data_dir, first_core, cores, settings):
        own = range(first_core, first_core + cores)
        super().__init__(
            binary, data_dir, free_port(), cores, [f"first_core={first_core}", *settings],
            environment=OF_BROKERS, before=pinned(own),
        )

    def told(self):
        """What the broker tells about itself when asked by SIGUSR1."""
        before = self.output.count
        self.process.send_signal(signal.SIGUSR1)
        line = self.line(
            lambda line: '"event":"counters"' in line.replace(" ", ""), COUNTERS_S,
            "print its counters", before,
        )
        return json.loads(line[line.index("{") :])

    def counters(self):
        """The per-core counters."""
        return self.told()["cores"]

    def memory_budget_bytes(self):
        """The memory the broker says it stays within."""
        return self.told()["memory_budget_bytes"]


class Load:
    """A load running on the client's core; `result` waits for its figures.

    One that `yields` is of the scheduling class SCHED_IDLE: it runs while nothing else wants to.
    """

    def __init__(self, floor, core, subcommand, protocol, address, *arguments, yields=False):
        command = [floor, subcommand, "--protocol", protocol, "--connect", address]
        command += ["--core", core, *arguments]
        self.command = [str(part) for part in command]
        self.process = subprocess.Popen(
            self.command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True,
            preexec_fn=yield_to_others if yields else None,
        )

    def cpu_ticks(self):
        """CPU time this process has used, in clock ticks."""
        return process_ticks(self.process.pid)

    def result(self):
        """The figures the load printed."""
        return finish(self.process, self.command)


class Holder:
    """A command that holds something open until the end of the `with`, which is that of its input.

    Its first line, one JSON object, says that all is open; `figures` has it.
    """

    def __init__(self, command):
        self.command = [str(part) for part in command]
        self.process = subprocess.Popen(
            self.command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE,
            text=True,
        )
        line = self.process.stdout.readline()
        if not line:
            _, errors = self.process.communicate()
            raise CannotMeasure(f"{' '.join(self.command)}: {errors.strip()}")
        self.figures = json.loads(line)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.communicate()


def ended_ticks():
    """CPU time of all our children that have ended, in clock ticks."""
    return round(children_cpu_s() * os.sysconf("SC_CLK_TCK"))


def children_cpu_s() -> float:
    """The CPU time of the child processes that have ended."""
    return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])


def finish(process, command, reports_failures=False):
    """Waits for a command that prints one JSON object."""
    try:
        output, errors = process.communicate(timeout=LOAD_S)
    except subprocess.TimeoutExpired:
        process.kill()
        process.communicate()
        raise CannotMeasure(f"took more than {LOAD_S} s: {' '.join(command)}") from None
    if process.returncode != 0 and not (reports_failures and output.strip()):
        raise CannotMeasure(f"{' '.join(command)}: {errors.strip()}")
    return json.loads(output) if output.strip() else {}


def run_tool(floor, subcommand, *arguments):
    """Runs a subcommand that is no server and gives the JSON object it printed."""
    command = [str(part) for part in (floor, subcommand, *arguments)]
    process = subprocess.Popen(
        command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    )
    return finish(process, command)
