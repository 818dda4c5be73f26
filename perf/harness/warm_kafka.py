"""One Kafka for all rounds of `perf/run floor --kafka`, without sync, on the broker's core.

Java compiles while it runs, and on one core that takes longer than a round. So the process is kept,
and stands still (SIGSTOP) while others are measured.
"""

import contextlib
import os
import signal

from . import kafka
from .machine import check_descriptors, say
from .many_partitions import DESCRIPTORS

WINDOW_S = 5
WINDOWS_MAX = 24
# It is warm when so many windows have not been better, by this factor, than all before them.
LEVEL_WINDOWS, GROWTH = 3, 1.1
# Its controller is not to take the pauses for a failure.
PROPERTIES = "broker.session.timeout.ms=3600000\n"


def has_levelled(rates):
    before, last = rates[:-LEVEL_WINDOWS], rates[-LEVEL_WINDOWS:]
    return len(before) >= LEVEL_WINDOWS and max(last) <= GROWTH * max(before)


def warm_up(bench, server):
    bench.open_topic(server, "floor")
    window = ["--connections", 64, "--seconds", WINDOW_S, "--warm-up-seconds", 0]
    rates = []
    while len(rates) < WINDOWS_MAX and not has_levelled(rates):
        rates.append(bench.load("durable-load", "kafka", server, *window).result()["rate_per_s"])
        say(f"Kafka warms up: {rates[-1]:,.0f} requests a second")


@contextlib.contextmanager
def warm_kafka(bench):
    """Gives a function: Kafka runs in the `with` of its result."""
    kafka.fetch()
    check_descriptors(DESCRIPTORS)
    start = kafka.new_node(bench.work / "kafka", {bench.cores.server}, False, PROPERTIES)
    with start() as server:

        @contextlib.contextmanager
        def running():
            server.process.send_signal(signal.SIGCONT)
            try:
                yield server
            finally:
                server.process.send_signal(signal.SIGSTOP)
                # What it has left in the page cache is not to be written in another's window.
                os.sync()

        with running():
            warm_up(bench, server)
        yield running
        server.kill()
