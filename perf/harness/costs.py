"""`perf/run costs`: the table of what a request costs. test_limits.py limits its counts."""

from argparse import Namespace
from collections.abc import Iterator, Sequence
from pathlib import Path

from kit import packages, pages
from kit.records import record_batch

from . import cost_paths, counters, volumes
from .bench import Bench
from .cost_paths import Rig
from .counters import Counts, Work
from .machine import say
from .report import judged, number
from .volumes import Volume

HELP = """\
Counts system calls, sleeps, allocations, cross-core messages, copies, page faults, device writes
and filesystem commits for each kind of request. Needs root. docs/internals/benchmarking.md has the
method.

examples:
  perf/run costs --write                      about a minute
  perf/run costs --only consumer sessions --baseline OLD
"""
ROUNDS, VOLUMES = 1, ("ext4-memory",)
COLUMNS = (
    "system calls", "ring operations", "sleeps", "allocations", "messages", "device writes",
    "commits", "copies", "zeroed", "device bytes", "page faults",
)
Rows = Iterator[tuple[str, Counts]]


def small_requests(bench: Bench) -> int:
    return bench.fill_bytes >> 15


def many_connections(bench: Bench, rig: Rig) -> Counts:
    with rig.connected(1, 1) as (broker, _):

        def load() -> Work:
            flags = ("--connections", 64, "--warm-up-seconds", 0, "--seconds", bench.seconds)
            requests = bench.load("durable-load", "kafka", broker, *flags).result()["count"]
            return Work(requests, requests * len(record_batch([bytes(1024)])))

        load()
        return rig.count(broker, load)


def produce(bench: Bench, rig: Rig) -> Rows:
    yield "1 KiB, one in flight", cost_paths.small_produce(rig, small_requests(bench))
    yield "1 KiB, 64 connections", many_connections(bench, rig)
    yield "15 KiB, five in flight, 16 partitions", cost_paths.default_batches(rig, 8000)
    yield "124 KiB, five in flight", cost_paths.large_produce(rig, 1)
    yield "124 KiB, 4 shards", cost_paths.large_produce(rig, 4)
    yield "124 KiB, TLS", cost_paths.large_produce(rig, 1, tls=True)
    yield "1 MiB, five in flight", cost_paths.largest_produce(rig)


def replicas(bench: Bench, rig: Rig) -> Rows:
    assert rig.volume
    with (
        volumes.mounted(rig.volume.name, rig.work, 1024) as second,
        volumes.mounted(rig.volume.name, rig.work, 1024) as third,
    ):
        leader, one, other = cost_paths.replicated_produce(
            rig, [rig.volume, second, third], small_requests(bench) // 2)
        _, large, _ = cost_paths.replicated_produce(rig, [rig.volume, second, third], 100, 256)
    yield "1 KiB, three replicas: leader", leader
    yield "1 KiB, three replicas: follower", {it: (one[it] + other[it]) / 2 for it in one}
    yield "256 KiB, three replicas: follower", large


def consumer(_bench: Bench, rig: Rig) -> Rows:
    for shards, name in ((1, "1 shard"), (8, "8 shards"), (64, "64 shards")):
        consumed, alone = cost_paths.waiting_consumer(rig, shards, laps=3)
        yield f"a record to a waiting consumer, {name}", consumed
        yield f"its produce alone, {name}", alone


def fetch(_bench: Bench, rig: Rig) -> Rows:
    yield "1 MiB from the tail cache", cost_paths.tail_fetch(rig, 1)
    yield "1 MiB from the tail cache, 4 shards", cost_paths.tail_fetch(rig, 4)
    yield "1 MiB from the tail cache, TLS", cost_paths.tail_fetch(rig, 1, tls=True)
    yield "1 MiB beside small records", cost_paths.fetch_beside_small_records(rig, 1024)
    first, later = cost_paths.file_fetch(rig)
    yield "1 MiB from a file, first read", first
    yield "1 MiB from a file, later reads", later


ROWS = {"produce": produce, "replicas": replicas, "consumer": consumer, "fetch": fetch}
PARTS = (*ROWS, "sessions")


def cell(count: float | None) -> str:
    return "" if count is None else number(count) if count >= 10 else f"{round(count, 2):g}"


def table(title: str, bench: Bench, rig: Rig, parts: Sequence[str]) -> str:
    rows = []
    for name, counts in (row for it in parts if it in ROWS for row in ROWS[it](bench, rig)):
        say(f"{title}: {name}")
        rows.append([name, *(cell(counts.get(it)) for it in COLUMNS)])
    return pages.table([title, *COLUMNS], rows) if rows else ""


def sessions_row(name: str, rig: Rig) -> list[str]:
    one, many = cost_paths.instructions_per_record(rig, 12)
    return [name, number(one), number(many), judged(many / one, many / one <= 1.1)]


def measure(bench: Bench, options: Namespace, mounted: Sequence[Volume]) -> list[str]:
    work, binaries = Path(str(bench.work)), {"Highwater": Path(str(bench.broker))}
    binaries |= {"baseline": options.baseline} if options.baseline else {}
    parts = [table(f"{name} on {volume.name}", bench, Rig(binary, work, volume), options.only)
             for volume in mounted for name, binary in binaries.items()]
    if obstacle := counters.tracing_obstacle():
        parts.append(f"System calls are not counted: {obstacle}.")
    if "sessions" in options.only:
        packages.require(valgrind="valgrind")
        head = ["instructions per record", "one partition in the session", "999 idle ones more",
                "ratio; target ≤ 1.1"]
        rows = (sessions_row(name, Rig(it, work, mounted[0])) for name, it in binaries.items())
        parts.append(pages.table(head, rows))
    return parts
