"""A node that stands still lets its clients go, and serves them again when it goes on.

Its watchdog does that, a process of its own. Whoever starts and ends the node has to do with one
process all the same, and nothing is left of the other.
"""

import contextlib
import os
import re
import signal
from dataclasses import replace
from pathlib import Path

import pytest

from kit import kafka, machine
from kit.checks import running
from kit.cluster import Cluster, format_nodes, loopback_places
from kit.highwater import Highwater
from kit.protocol import Api
from kit.refused_calls import refuse_pidfd_getfd
from kit.waiting import until

pytestmark = pytest.mark.gate

TOLD_S = 10


def watchdog_of(node):
    """Its process id."""
    found = machine.children(node.process.pid)
    assert len(found) == 1, f"the node has {len(found)} processes of its own"
    return found[0]


def is_gone(process_id):
    """Whether it has ended; not every machine's first process takes note of that."""
    with contextlib.suppress(OSError):
        stat = Path(f"/proc/{process_id}/stat").read_text(encoding="ascii")
        return stat.rpartition(")")[2].split()[0] == "Z"
    return True


def is_refused(node):
    """Whether nobody listens; a client that is let in would wait."""
    try:
        with node.connect(timeout=1):
            return False
    except ConnectionRefusedError:
        return True


def serves(node):
    with contextlib.suppress(OSError), node.connect() as connection:
        return bool(kafka.api_versions(connection))


def test_clients_of_a_node_that_stands_still_are_let_go(args, directory):
    # A shell stops the whole group of a process that it has in the foreground.
    places = [replace(place, prefix=("setsid",)) for place in loopback_places(machine.free_ports())]
    with Cluster(args.binary, directory, places=places) as cluster:
        node = cluster[2]
        for _ in range(2):
            said = node.output.count
            with node.connect() as idle, node.connect() as asking:
                kafka.api_versions(idle)
                os.killpg(node.process.pid, signal.SIGSTOP)
                until(lambda: machine.is_stopped(node.process.pid), "it stands still")
                asking.send(Api.API_VERSIONS, 0, b"")
                assert idle.is_closed() and asking.is_closed()
            assert is_refused(node)
            assert serves(cluster[1]) and serves(cluster[3])
            os.killpg(node.process.pid, signal.SIGCONT)
            until(lambda: serves(node), "it serves again")
            for words in ("connections=2", "has resumed"):
                node.line(re.compile(words).search, TOLD_S, f"say {words!r}", said)


def test_nothing_is_left_of_a_node_that_ends(args, directory):
    with Cluster(args.binary, directory) as cluster:
        node = cluster[1]
        watchdog = watchdog_of(node)
        for how in (signal.SIGTERM, signal.SIGHUP, signal.SIGUSR1):
            os.kill(watchdog, how)
        node.stop()
        until(lambda: is_gone(watchdog), "the watchdog ends with a node that stops")
        node.start_again()
        watchdog = watchdog_of(node)
        os.kill(watchdog, signal.SIGSTOP)
        node.kill()
        # The directory is free at once.
        node.start_again()
        until(lambda: is_gone(watchdog), "the watchdog ends with a node that is killed")
        assert watchdog_of(node) != watchdog


def test_a_node_runs_without_it_where_the_kernel_refuses_it(args, directory):
    places = loopback_places(machine.free_ports())
    format_nodes(args.binary, [directory / str(node) for node in (1, 2, 3)], places)

    def says_so(node):
        node.line(lambda line: "without a watchdog" in line, node.START_S, "say so")

    with Highwater(
        args.binary, directory / "1", port=places[0].port, before=refuse_pidfd_getfd, ready=says_so
    ) as node:
        assert machine.children(node.process.pid) == []


def test_there_is_none_where_it_is_not_wanted_or_of_no_use(args, directory):
    with Cluster(args.binary, directory, sets=["watchdog=false"]) as cluster:
        for node in cluster.nodes.values():
            assert machine.children(node.process.pid) == []
    with running(args) as alone:
        assert machine.children(alone.process.pid) == []
