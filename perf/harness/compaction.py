"""`perf/run compaction`: how fast passes are beside Apache Kafka's, and what they cost."""

import contextlib
import json
import subprocess
import time
from argparse import Namespace
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

from kit import commands
from kit.cluster import Cluster
from kit.procedures import metric
from kit.waiting import until

from . import kafka
from .bench import Bench, Line, at_least, at_most, median
from .load_generator import PRODUCE, LoadGenerator, produce_arguments, series_of
from .machine import CannotMeasure, say

HELP = """\
Measures log compaction beside Apache Kafka, each on one core with its default memory.

A partition gets 10 million distinct keys with records of 100 bytes, and then every fourth key once
more. Setting cleanup.policy=compact starts the clock. docs/internals/methods.md has the method.
Missed targets do not change the exit code; it is 1 only when something could not be measured.

examples:
  perf/run compaction                     three rounds: about ten minutes
  perf/run compaction --quick             a smoke test
"""
KEYS = [
    "compaction_rate_ratio", "compaction_p99_ratio", "compaction_memory_ratio",
    "compaction_disk_ratio", "compaction_follower_ratio",
]
HEAD = ["measured", "unit", "against (min..max)", "Highwater (min..max)", "value", "target", "met"]
MB = 1e6
RECORD_BYTES = 100
RATE_PER_S = 2000
LIMIT_S = 600
QUIET_WINDOWS = 5
BUSY_WINDOWS_MAX = 15
KAFKA_PROPERTIES = "log.cleaner.backoff.ms=100\n"
SETTINGS = ("log_cleaner_backoff_ms=100",)


def produce(binary: Path, address: str, topic: str, numbers: range) -> None:
    """One record for each number, which is its key."""
    text = "key-%010.0f:" + "v" * (RECORD_BYTES - 14)
    bounds = map(str, (numbers.start, numbers.step, numbers.stop - 1))
    with subprocess.Popen(["seq", "-f", text, *bounds], stdout=subprocess.PIPE) as lines:
        words = [str(binary), "produce", topic, "-K", ":", "-b", address]
        subprocess.run(words, stdin=lines.stdout, check=True, capture_output=True)


def disk_bytes(directory: Path) -> int:
    listed = subprocess.run(["du", "-sB1", directory], capture_output=True, check=False)
    return int(listed.stdout.split()[0])


class Backlog:
    """A partition that has never been compacted."""

    def __init__(self, bench: Bench, server: Any, topic: str, keys: int) -> None:
        self.bench, self.server, self.topic = bench, server, topic
        self.end = keys + keys // 4
        self.command("topic", "create", topic, "--config", "min.cleanable.dirty.ratio=0")
        for numbers in (range(keys), range(0, keys, 4)):
            produce(Path(str(bench.broker)), server.address, topic, numbers)
        # Both compact a segment only when another one follows.
        self.command("config", "set", topic, "segment.ms=500")
        time.sleep(1)
        self.command("produce", topic, "--key", "last", "--message", "record")
        self.bytes = self.described()["size_bytes"]

    def command(self, *words: str) -> str:
        return str(commands.output(self.bench.broker, *words, address=self.server.address))

    def described(self) -> Any:
        return json.loads(self.command("topic", "describe", self.topic, "--json"))["partitions"][0]

    def set_policy(self, policy: str) -> None:
        self.command("config", "set", self.topic, f"cleanup.policy={policy}", "--accept-loss")

    def is_compacted(self) -> bool:
        """By the files, since a request would take time from the pass."""
        if isinstance(self.server, kafka.KafkaServer):
            paths = Path(str(self.bench.work)).glob("kafka/data/cleaner-offset-checkpoint")
            return any(f"{self.topic} 0 {self.end}" in it.read_text() for it in paths)
        name = f"topics/{self.topic}/*/0/compacted-{self.end:020}-*/manifest"
        return any(self.bench.data_dir.glob(name))

    def compact(self, watch: Callable[[], object] = lambda: None) -> float:
        """Megabytes of the log per second."""
        self.set_policy("compact")
        began = time.monotonic()
        until(lambda: watch() or self.is_compacted(), "it is compacted", LIMIT_S, 0.1)
        return float(self.bytes / MB / (time.monotonic() - began))

    def delete(self) -> None:
        self.command("topic", "delete", self.topic, "--yes")


def latencies(bench: Bench, server: Any, keys: int) -> tuple[list[float], list[float]]:
    """The p99 of a producer to another topic of the same core, without and with a pass."""
    backlog = Backlog(bench, server, "beside", keys)
    bench.open_topic(server, "orders")
    generator = LoadGenerator(bench.broker, bench.cores.client)
    arguments = produce_arguments(RECORD_BYTES, 4, ["--rate", RATE_PER_S], 1)

    def window(what: str) -> float:
        run = (PRODUCE, server.address, "orders", *arguments)
        report = generator.run(*run, seconds=bench.seconds, what=what)
        return float(series_of(report, PRODUCE)["latency"]["p99_us"])

    quiet = [window("no pass") for _ in range(1 + QUIET_WINDOWS * bench.rounds)][1:]
    backlog.set_policy("compact")
    busy: list[float] = []
    while len(busy) < BUSY_WINDOWS_MAX * bench.rounds:
        p99_us = window("a pass")
        if backlog.is_compacted():
            break
        busy.append(p99_us)
    backlog.delete()
    if not busy:
        raise CannotMeasure("the pass has ended before the first window did")
    return quiet, busy


def own_pass(bench: Bench, keys: int) -> tuple[float, float, float]:
    """Megabytes per second, the growth of resident memory in MB, and that of the disk's use."""
    with bench.start_broker(settings=SETTINGS) as server:
        backlog = Backlog(bench, server, "table", keys)
    with bench.start_broker(fresh=False, settings=SETTINGS) as server:
        backlog.server, memory = server, server.resident_bytes()
        used = [disk_bytes(bench.data_dir)]
        rate = backlog.compact(lambda: used.append(disk_bytes(bench.data_dir)))
        grown = (server.resident_bytes_max() - memory) / MB
        return rate, grown, (max(used) - used[0]) / backlog.bytes


def follower_ratio(bench: Bench, keys: int) -> float:
    """Bytes that a follower copies per byte produced. No key repeats, which is the worst case."""
    binary = Path(str(bench.broker))
    with Cluster(binary, Path(str(bench.work), "cluster"), sets=SETTINGS) as cluster:
        run = partial(commands.output, binary, address=cluster.address)
        settings = ("--config=cleanup.policy=compact", "--config=segment.bytes=1048576")
        run("topic", "create", "table", *settings)
        for first in range(0, keys, keys // 100):
            produce(binary, cluster.address, "table", range(first, first + keys // 100))
            time.sleep(0.2)
        time.sleep(3)
        described = json.loads(run("topic", "describe", "table", "--json"))["partitions"][0]
        copied = (metric(cluster, it, "compaction_copied_bytes_total") for it in cluster.nodes)
        return float(max(copied) / described["size_bytes"])


def measure_kafka(bench: Bench, keys: int) -> tuple[list[float], tuple[list[float], list[float]]]:
    kafka.fetch()
    directory = Path(str(bench.work), "kafka")
    rates = []
    with kafka.new_node(directory, {bench.cores.server}, KAFKA_PROPERTIES) as server:
        # The first round warms java up.
        for number, count in enumerate([keys // 5, *[keys] * bench.rounds]):
            backlog = Backlog(bench, server, f"table-{number}", count)
            rates.append(backlog.compact())
            say(f"Kafka compacts {count:,} keys at {rates[-1]:.0f} MB/s")
            backlog.delete()
        with contextlib.suppress(CannotMeasure):
            return rates[1:], latencies(bench, server, keys)
    return rates[1:], ([], [])


def measure(bench: Bench, options: Namespace) -> list[Line]:
    keys = 2_000_000 if options.quick else 10_000_000
    bench.seconds = 1 if options.quick else 3
    small = [own_pass(bench, keys // 10) for _ in range(bench.rounds)]
    large = [own_pass(bench, keys) for _ in range(bench.rounds)]
    rates, memory, disk = map(list, zip(*large, strict=True))
    say(f"Highwater compacts {keys:,} keys at {median(rates):.0f} MB/s")
    with bench.start_broker(settings=SETTINGS) as server:
        quiet, busy = latencies(bench, server, keys)
    copied = follower_ratio(bench, keys // 10)
    theirs, (their_quiet, their_busy) = measure_kafka(bench, keys)
    less = [it[1] for it in small]
    rate, p99, grown, extra, follower = (
        Line(KEYS[0], "log compacted, against Kafka", "MB/s", theirs, rates),
        Line(KEYS[1], "producer's p99 during a pass, against none", "us", quiet, busy),
        Line(KEYS[2], "memory of passes, against a tenth of the keys", "MB", less, memory),
        Line(KEYS[3], "extra disk space per byte of the log", "", [], disk, median(disk)),
        Line(KEYS[4], "bytes to a follower per byte produced", "", [], [copied]),
    )
    grown.value = median(memory) / median(less)
    return [
        at_least(rate, median(rates) / median(theirs), 1.5),
        at_most(p99, median(busy) / median(quiet), 1.3),
        Line("", "  the same of Kafka, without sync", "us", their_quiet, their_busy),
        grown,
        extra,
        at_most(follower, copied, 2),
    ]
