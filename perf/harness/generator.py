"""`perf/run generator`: what `highwater bench` itself costs, beside other load generators."""

import json
import re
from argparse import Namespace
from collections.abc import Callable
from typing import Any

from kit import commands, packages
from kit.apache_kafka import SCRIPT
from kit.binary import ROOT
from kit.packages import CACHE

from . import client, kafka
from .bench import Bench, Line, at_least, at_most, median
from .load_generator import WORKLOADS
from .machine import CannotMeasure, say
from .processes import children_cpu_s, pinned

HELP = """\
Measures the CPU time of `highwater bench` beside Kafka's ProducerPerformance and
ConsumerPerformance and librdkafka's rdkafka_performance, and then its lateness and its memory.
docs/internals/methods.md has the method. Missed targets do not change the exit code.

examples:
  perf/run generator            three rounds: about seven minutes
  perf/run generator --quick    a smoke test
"""
KEYS = [
    "generator_produce_ratio", "generator_consume_ratio", "generator_lateness_p99_us",
    "generator_memory_ratio",
]
TOPIC, PARTITIONS, RECORD_BYTES = "keyed", 100, 1024
# The same as in the workload files.
SETTINGS = ("acks=all", "linger.ms=5", "batch.size=131072")
RDKAFKA_PERFORMANCE = CACHE / "rdkafka-target" / "rdkafka_performance"
# Handles so many records.
Tool = Callable[[int], object]


def build_rdkafka_performance() -> None:
    """From the source of the librdkafka that the other measurements use."""
    client.build_peers()
    built = sorted((CACHE / "rdkafka-target").rglob("src/librdkafka.a"))
    if not built:
        raise CannotMeasure("the build of the rdkafka crate has left no librdkafka.a")
    source = built[-1].parent
    codecs = (CACHE / "rdkafka-target").rglob("libzstd.a")
    commands.output(
        "cc", "-O2", f"-I{source}", source.parent / "examples/rdkafka_performance.c", built[-1],
        *codecs, "-lssl", "-lcrypto", "-lz", "-lm", "-o", RDKAFKA_PERFORMANCE, cwd=ROOT,
    )


class Comparison:
    """Every program runs on the client's core, against one broker."""

    def __init__(self, bench: Bench, address: str, records: int) -> None:
        self.bench, self.address, self.records = bench, address, records
        self.is_created = False

    def run(self, *words: object) -> str:
        own_core = pinned({self.bench.cores.client})
        return str(commands.output(*words, address=self.address, preexec_fn=own_core, limit_s=600))

    def renew_topic(self) -> None:
        if self.is_created:
            self.run(self.bench.broker, "topic", "delete", TOPIC, "--yes")
        self.run(self.bench.broker, "topic", "create", TOPIC, "-p", PARTITIONS)
        self.is_created = True

    def per_cpu_second(self, tool: Tool) -> float:
        """The cost of a short run is subtracted, so that a JVM's start does not count."""
        seconds, few = [], self.records // 4
        for records in (few, self.records):
            before = children_cpu_s()
            tool(records)
            seconds.append(children_cpu_s() - before)
        return float((self.records - few) / (seconds[1] - seconds[0]))

    def java(self, tool: str, *words: object) -> str:
        return self.run(SCRIPT, "java", f"org.apache.kafka.tools.{tool}", "--topic", TOPIC,
                        "--bootstrap-server", self.address, *words)

    def java_producer(self, records: int) -> None:
        said = self.java("ProducerPerformance", "--num-records", records, "--throughput=-1",
                         "--record-size", RECORD_BYTES, "--command-property", *SETTINGS)
        require(f"{records} records sent" in said, said)

    def java_consumer(self, records: int) -> None:
        said = self.java("ConsumerPerformance", "--num-records", records, "--timeout", 60_000)
        require(int(said.splitlines()[-1].split(",")[4]) >= records, said)

    def rdkafka(self, records: int, *words: object) -> str:
        return self.run(RDKAFKA_PERFORMANCE, "-t", TOPIC, "-b", self.address, "-c", records, *words)

    def rdkafka_producer(self, records: int) -> None:
        settings = (f"-X{it}" for it in (*SETTINGS, "enable.idempotence=true"))
        said = self.rdkafka(records, "-P", "-s", RECORD_BYTES, *settings)
        require(f"{records} delivered" in said, said)

    def rdkafka_consumer(self, records: int) -> None:
        partitions = (f"-p{it}" for it in range(PARTITIONS))
        said = self.rdkafka(records, "-C", "-o", "beginning", "-Xcheck.crcs=true", *partitions)
        # It finishes the batch that it has begun.
        require(any(int(it) >= records for it in re.findall(r"(\d+) messages", said)), said)

    def ours(self, file: str, *flags: object) -> Any:
        """The report's only run."""
        words = ("bench", "run", WORKLOADS / file, "--json", "--quiet", *flags)
        return json.loads(self.run(self.bench.broker, *words))["runs"][0]


def require(holds: bool, said: str) -> None:
    if not holds:
        raise CannotMeasure(f"a tool has not handled all records: {said[-500:]}")


def one_round(it: Comparison) -> dict[str, float]:
    """Records per CPU second by tool, and our lateness."""
    it.renew_topic()
    write, read = it.ours("keyed.toml", "--seconds", 2 * it.bench.seconds)["phases"]
    found = {
        "produce": write["series"][0]["records"] / write["client_cpu_s"],
        "consume": read["series"][1]["records"] / read["client_cpu_s"],
    }

    it.renew_topic()
    half = write["series"][0]["records_per_s"] / 2
    steady = it.ours("keyed-steady.toml", "--scale", half, "--seconds", it.bench.seconds)
    found |= {"rate": half, "lateness": steady["series"][0]["lateness"]["p99_us"]}

    it.renew_topic()
    found["java produce"] = it.per_cpu_second(it.java_producer)
    found["java consume"] = it.per_cpu_second(it.java_consumer)
    found["rdkafka consume"] = it.per_cpu_second(it.rdkafka_consumer)
    it.renew_topic()
    found["rdkafka produce"] = it.per_cpu_second(it.rdkafka_producer)
    say(", ".join(f"{name} {value:,.0f}" for name, value in found.items()))
    return found


def peak_mib(bench: Bench, address: str, seconds: float) -> float:
    """Of an example with keys, two kinds of groups and all checks."""
    file = ROOT / "bench-harness/workloads/telemetry.toml"
    done = commands.run("time", "-f%M", bench.broker, "bench", "run", file, "--scale=0.1", "-q",
                        "--json", "--seconds", seconds, address=address, limit_s=600)
    if not done.stdout:
        raise CannotMeasure(f"the run has no report: {done.stderr}")
    return int(done.stderr.split()[-1]) / 1024


def measure(bench: Bench, options: Namespace) -> list[Line]:
    packages.require(time="time")
    kafka.fetch()
    build_rdkafka_performance()
    bench.serve_where_the_disk_interrupts()

    settings = ("delete_retention_hours=0", "group_initial_rebalance_delay_ms=0")
    with bench.start_broker(settings=settings) as node:
        comparison = Comparison(bench, node.address, 200_000 if options.quick else 1_000_000)
        rounds = [one_round(comparison) for _ in range(bench.rounds)]
        short, long = (peak_mib(bench, node.address, it * bench.seconds) for it in (1, 10))

    def samples(name: str) -> list[float]:
        return [it[name] for it in rounds]

    lines = []
    for key, job, target in zip(KEYS, ("produce", "consume"), (3, 2), strict=False):
        best, other = sorted(("java", "rdkafka"), key=lambda it: -median(samples(f"{it} {job}")))
        theirs, ours = samples(f"{best} {job}"), samples(job)
        line = Line(key, f"{job}: records per CPU second, against {best}", "/s", theirs, ours)
        lines.append(at_least(line, median(ours) / median(theirs), target))
        lines.append(Line("", f"  {other}", "/s", samples(f"{other} {job}")))

    title = f"p99 lateness at {median(samples('rate')):,.0f} records/s"
    late = Line(KEYS[2], title, "us", [], samples("lateness"))
    memory = Line(KEYS[3], "memory of a run ten times as long", "MiB", [short], [long])
    return [*lines, at_most(late, median(late.broker), 100), at_most(memory, long / short, 1.1)]
