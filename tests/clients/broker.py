"""The broker under test, started on fresh directories and stopped as an operator does.

It is one node, or a cluster of three whose topics have three replicas; a cluster may have one of
the `disturbances` while clients work. Start and stop are checks of their own: it must say `ready`
in time, and end with exit code 0 on SIGTERM.
"""

import contextlib
import functools
import time

from kit import machine
from kit.cluster import Cluster
from kit.highwater import Highwater
from kit.secure_clients import ClientCluster

# A new group waits this long for more members. Dozens of groups one after the other would spend
# most of a run there; `apache-kafka` leaves it out in the same way.
SETTINGS = ("group_initial_rebalance_delay_ms=0",)
LOG_LINES_TOLD = 40


class TimelyHighwater(Highwater):
    START_S = 30
    STOP_S = 30


class OneNode:
    """The interface that `Broker` needs, which `Cluster` has as well."""

    def __init__(self, binary, directory, sets):
        self.server = TimelyHighwater(binary, directory / "data", sets=sets)
        self.data_dirs = [directory / "data"]
        self.address = self.server.address
        self.stop, self.kill = self.server.stop, self.server.kill

    def said(self, lines):
        return self.server.output.tail(lines)


class Broker:
    """A context manager: whatever happens inside, no process is left behind."""

    def __init__(self, binary, report, sets=(), is_cluster=False, security=None):
        self.binary, self.report, self.sets = binary.resolve(), report, [*SETTINGS, *sets]
        self.cleanups = contextlib.ExitStack()
        self.make, self.nodes = Cluster if is_cluster else OneNode, None
        if security:
            self.make = functools.partial(ClientCluster, method=security)

    def __enter__(self):
        self.directory = self.cleanups.enter_context(machine.directory("interop"))
        return self

    def __exit__(self, *_):
        if self.nodes:
            self.nodes.kill()
        self.cleanups.close()

    @property
    def bootstrap(self):
        """The address of each node, with commas between them."""
        return self.nodes.address

    @property
    def data_dirs(self):
        return self.nodes.data_dirs

    def start(self):
        """Starts it; returns whether it became ready in time."""
        began, why = time.monotonic(), None
        try:
            self.nodes = self.make(self.binary, self.directory, sets=self.sets)
        except (AssertionError, OSError, RuntimeError) as failure:
            why = str(failure)
        self.report.add("broker", "start", "fail" if why else "ok", elapsed_ms(began), why)
        return why is None

    @contextlib.contextmanager
    def disturbed(self, kind):
        """Meanwhile that happens to the cluster. That no step of it fails is a check."""
        began = time.monotonic()
        with kind(self.nodes) as rounds:
            yield
        status, note = "fail" if rounds.failure else "ok", f"{rounds.count} {kind.COUNTED}"
        self.report.add("broker", kind.NAME, status, elapsed_ms(began), rounds.failure or note)

    def stop(self):
        """SIGTERM; anything but exit code 0 in time is a failure."""
        began, why = time.monotonic(), None
        try:
            self.nodes.stop()
        except RuntimeError as failure:
            why = str(failure)
        self.report.add("broker", "stop", "fail" if why else "ok", elapsed_ms(began), why)
        if self.report.count("fail"):
            tail = self.nodes.said(LOG_LINES_TOLD).strip() or "(nothing)"
            self.report.say(f"what the broker wrote, at the end:\n{tail}")


def elapsed_ms(began):
    return round((time.monotonic() - began) * 1000)
