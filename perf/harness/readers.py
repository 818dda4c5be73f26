"""`perf/run readers`: consumers that catch up, read cold history or follow a topic."""

import contextlib
import os
import time
from argparse import Namespace
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from kit import machine, packages
from kit.connection import Connection
from kit.kafka import delete_topic

from . import kafka
from .bench import Bench, Line, at_least, median
from .machine import CannotMeasure, say
from .processes import Broker
from .stock_producer import DELETES_AT_ONCE
from .windows import alternate, small_records

HELP = """\
Reads 1.5 GB that were just written, with one consumer and with four, and again with cold caches.
Then 50 consumers follow a topic. Highwater alternates with a warm Apache Kafka that does not sync.
Needs root, 12 GB of memory and 8 GB of disk. Missed targets do not change the exit code.

examples:
  perf/run readers            three rounds: about five minutes
  perf/run readers --quick    a smoke test
"""
LIVE_CONSUMERS, LIVE_RATE, BATCH_BYTES = 50, 1000, 128 << 10
# A line's key, its words, its unit, and the least ratio to Kafka.
LINES: tuple[tuple[str, str, str, float | None], ...] = (
    ("behind_1_rate", "one consumer that is behind", "GB/s", 1.2),
    ("behind_1_cpu", "  per CPU second", "GB", 2),
    ("behind_1_total_cpu", "  per CPU second, with the writing", "GB", None),
    ("behind_4_rate", "four consumers that are behind", "GB/s", 1.2),
    ("behind_4_cpu", "  per CPU second", "GB", 2),
    ("cold_rate", "cold history", "GB/s", 1.2),
    ("cold_cpu", "  per CPU second", "GB", None),
    ("live_cpu", f"{LIVE_CONSUMERS} live consumers, per CPU second", "records", 4),
)
KEYS = [it[0] for it in LINES]
Figures = dict[str, float]


@dataclass
class Side:
    """A broker that runs through all rounds."""

    bench: Bench
    server: Any
    data: Path
    log_bytes: int
    topics: int = 0

    def cpu_s(self) -> float:
        """The clock of the whole process, which is finer than its ticks."""
        return time.clock_gettime(~self.server.process.pid << 3 | 2)

    @contextlib.contextmanager
    def topic(self) -> Iterator[str]:
        self.topics += 1
        name = f"read-{self.topics}"
        self.bench.open_topic(self.server, name)
        yield name

        with Connection.to(self.server.address) as connection:
            delete_topic(connection, name)

    def fill(self, topic: str, total_bytes: int) -> float:
        """Returns the CPU seconds."""
        before = self.cpu_s()
        self.bench.load("durable-load", "kafka", self.server, "--topic", topic,
                        "--batch-bytes", BATCH_BYTES, "--in-flight", 5, "--warm-up-seconds", 0,
                        "--total-bytes", total_bytes, "--seconds", 600).result()
        # Kafka's writeback must neither slow down its readers nor the other side.
        os.sync()
        return self.cpu_s() - before

    def read(self, topic: str, consumers: int) -> tuple[float, float, float]:
        """Each consumer reads the whole log. Returns their GB, the seconds and the CPU seconds."""
        with small_records(self.bench, self.server):
            before = self.cpu_s()
            figures = self.bench.load("fetch-load", "kafka", self.server, "--topic", topic,
                                      "--connections", consumers, "--together").result()
            cpu_s = self.cpu_s() - before

        if figures["bytes"] < consumers * self.log_bytes:
            raise CannotMeasure(f"{consumers} consumers have read only {figures['bytes']} bytes")
        return figures["bytes"] / 1e9, figures["seconds"], cpu_s

    def behind(self, consumers: int) -> Figures:
        with self.topic() as topic:
            writing_s = self.fill(topic, self.log_bytes)
            gigabytes, seconds, cpu_s = self.read(topic, consumers)
        return {
            f"behind_{consumers}_rate": gigabytes / seconds,
            f"behind_{consumers}_cpu": gigabytes / cpu_s,
            f"behind_{consumers}_total_cpu": gigabytes / (writing_s + cpu_s),
        }

    def live(self) -> Figures:
        bench, server = self.bench, self.server
        window = ["--seconds", bench.seconds, "--warm-up-seconds", 0]
        with self.topic() as topic:
            before = self.cpu_s()
            consumers = bench.load("fetch-load", "kafka", server, "--topic", topic, *window,
                                   "--connections", LIVE_CONSUMERS, "--together", "--follow")
            bench.load("durable-load", "kafka", server, "--topic", topic, *window,
                       "--rate", LIVE_RATE, "--in-flight", 5).result()
            return {"live_cpu": consumers.result()["records"] / (self.cpu_s() - before)}

    def cold(self, topic: str) -> Figures:
        # Only a restart empties Highwater's cache. Kafka's JVM stays warm.
        if isinstance(self.server, Broker):
            self.server.stop()
            self.server.start_again()
        machine.drop_page_cache(self.data)
        gigabytes, seconds, cpu_s = self.read(topic, 1)
        return {"cold_rate": gigabytes / seconds, "cold_cpu": gigabytes / cpu_s}

    def warm_up(self) -> None:
        # Beside small records, a cache that shares the shard's CPU takes minutes to reach its size.
        self.bench.create_topic(self.server, "first")
        self.fill("first", self.log_bytes * 5 // 4)
        with Connection.to(self.server.address) as connection:
            delete_topic(connection, "first")
        self.warm_round()

    def warm_round(self) -> Figures:
        return self.behind(1) | self.behind(4) | self.live()


def cold_rounds(bench: Bench, sides: dict[str, Side]) -> dict[str, list[Figures]]:
    with contextlib.ExitStack() as stack:
        reads = {}
        for name, side in sides.items():
            topic = stack.enter_context(side.topic())
            side.fill(topic, side.log_bytes)
            reads[name] = partial(side.cold, topic)
        return alternate("cold history", bench.rounds, reads)


def use_unpaced_loopback() -> None:
    """Moves this process and its later children into a network of their own.

    A host may default to BBR, whose timers then take more CPU than either broker.
    """
    packages.require(ip="iproute2")
    try:
        os.unshare(os.CLONE_NEWNET)
    except PermissionError:
        raise CannotMeasure("a network namespace needs root") from None
    machine.run("ip", "link", "set", "lo", "up")
    Path("/proc/sys/net/ipv4/tcp_congestion_control").write_text("reno")


def measure(bench: Bench, options: Namespace) -> list[Line]:
    kafka.fetch()
    use_unpaced_loopback()
    bench.serve_where_the_disk_interrupts()
    log_bytes = 100_000_000 if options.quick else 1_500_000_000
    home = Path(f"{bench.work}/kafka")
    # Its default of 100 KiB would turn off the kernel's tuning, which Highwater has.
    properties = f"socket.send.buffer.bytes=-1\nsocket.receive.buffer.bytes=-1\n{DELETES_AT_ONCE}"

    with (
        kafka.new_node(home, {bench.cores.server}, properties) as peer,
        bench.start_broker() as broker,
    ):
        sides = {"Kafka": Side(bench, peer, home, log_bytes),
                 "Highwater": Side(bench, broker, Path(bench.data_dir), log_bytes)}
        for name, side in sides.items():
            say(f"warming up {name}")
            side.warm_up()

        warm = alternate("warm caches", bench.rounds,
                         {name: side.warm_round for name, side in sides.items()})
        cold = cold_rounds(bench, sides)
        peer.kill()

    lines = []
    for key, words, unit, target in LINES:
        theirs, ours = ([it[key] for it in warm[name] + cold[name] if key in it] for name in sides)
        ratio = median([own / other for own, other in zip(ours, theirs, strict=True)])
        line = Line(key, words, unit, theirs, ours, ratio)
        lines.append(at_least(line, ratio, target) if target else line)
    return lines
