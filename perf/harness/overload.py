"""A cluster under twice the load that it can take, for one resource after another."""

import contextlib
import os
import random
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any, NamedTuple

from kit import kafka, machine, operations
from kit.records import record_batch
from kit.topic import Topic

from .changes import Figure, Stage
from .disturbances import disturbance_figures, disturbances
from .load_generator import LoadGenerator
from .machine import say

OVERLOAD_S, PEAK_S, WARM_UP_S = 30, 6, 2
QUICK_S = 2
PEAK_SHARE_MIN = 0.8
NETWORK_KBIT_PER_S, NETWORK_QUEUE_MS = 100_000, 20
RETENTION = ("retention.ms=5000", "segment.bytes=67108864")
TICKS_PER_S = 100
# A sticky producer fills its buffer for the slowest leader, and then starves the others.
ROUND_ROBIN = ("--spread", "round-robin")
# They take most of the CPU of the nodes, so that one load generator can outpace these.
BUSY_PROCESSES = 6


class Load(NamedTuple):
    """Flags of `highwater bench`. The best of the closed loops in `depths` is the peak."""

    title: str
    partitions: int
    record_bytes: int
    flags: tuple[Any, ...]
    depths: tuple[int, ...]


LOADS = {
    "network": Load("links of 100 Mbit/s", 6, 65_536, ("--connections", 12, *ROUND_ROBIN), (4, 32)),
    "cpu": Load(
        "a busy CPU, single-record batches",
        12,
        600,
        ("--connections", 12, *ROUND_ROBIN, "--batch-bytes-max", 1024),
        (20, 200),
    ),
    "disk": Load("batches of 1 MB", 6, 65_536, ("--connections", 12), (16, 128)),
    "cold": Load("cold reads", 6, 900_000, (), (6, 18)),
}


class Window(NamedTuple):
    """What the nodes did during a run, by their own counters."""

    records_per_s: float
    cpu_cores: float
    rejections: int


def counters(stage: Stage, metric: str) -> tuple[float, float, float]:
    """Seconds, records and CPU seconds."""
    nodes = stage.cluster.nodes.values()
    values = [operations.samples(operations.get(node, "/metrics"))[0] for node in nodes]
    records = sum(operations.total(it, metric) for it in values)
    return time.monotonic(), records, sum(node.cpu_ticks() for node in nodes) / TICKS_PER_S


def window(
    stage: Stage, metric: str, seconds: float, meanwhile: Callable[[], None]
) -> tuple[float, ...]:
    """Records per second and CPU cores, after the warm-up."""
    time.sleep(WARM_UP_S)
    first = counters(stage, metric)
    while time.monotonic() < first[0] + seconds:
        time.sleep(0.25)
        meanwhile()
    elapsed_s, *amounts = (b - a for a, b in zip(first, counters(stage, metric), strict=True))
    return tuple(it / elapsed_s for it in amounts)


def produce(stage: Stage, topic: Topic, flags: tuple[Any, ...], seconds: float) -> Window:
    generator = LoadGenerator(stage.bench.broker, stage.bench.cores.client)
    with ThreadPoolExecutor(1) as pool:
        # One more second, so that the load outlasts the window.
        running = pool.submit(
            generator.run,
            "produce",
            stage.cluster.address,
            topic.name,
            *flags,
            "--warm-up-seconds",
            0,
            "--drain-seconds",
            120,
            seconds=WARM_UP_S + seconds + 1,
            what=topic.name,
        )
        rate, cores = window(stage, "highwater_records_in_total", seconds, lambda: None)
        failed = [it for it in running.result()["runs"][0]["series"] if it["errors"]]
    for series in failed:
        say(f"    {series['errors']} errors: {series.get('error_examples')}")
    return Window(rate, cores, sum(it["errors"] for it in failed))


def read_cold(stage: Stage, topic: Topic, end: int, readers: int, seconds: float) -> Window:
    """Each reader fetches at random offsets, while the page cache is emptied again and again."""
    placements, is_over = topic.placements(), threading.Event()

    def read(number: int) -> int:
        partition, rejections = number % topic.partitions, 0
        with topic.connect(placements[partition].leader) as connection:
            while not is_over.is_set():
                offset = random.randrange(end)
                rejections += (
                    kafka.fetch(connection, topic.name, partition, offset, 1 << 20)[0] != 0
                )
        return rejections

    def evict() -> None:
        for directory in stage.cluster.data_dirs:
            # The node renames and deletes files meanwhile.
            with contextlib.suppress(FileNotFoundError):
                machine.drop_page_cache(directory / "topics" / topic.name)

    with ThreadPoolExecutor(readers) as pool:
        rejections = pool.map(read, range(readers))
        try:
            rate, cores = window(stage, "highwater_records_out_total", seconds, evict)
        finally:
            is_over.set()
        return Window(rate, cores, sum(rejections))


def peak_and_overload(stage: Stage, name: str, topic: Topic) -> tuple[float, Window]:
    load, is_quick = LOADS[name], stage.bench.seconds <= QUICK_S
    peak_s, overload_s = (QUICK_S, QUICK_S) if is_quick else (PEAK_S, OVERLOAD_S)
    if name == "cold":
        end = stage.bench.fill_bytes // (load.record_bytes * topic.partitions)
        topic.write(record_batch([os.urandom(load.record_bytes)]), end)
        read = partial(read_cold, stage, topic, end)
        peak = max(read(it, peak_s).records_per_s for it in load.depths)
        # A consumer waits for each response, so twice the load means twice the consumers.
        return peak, read(2 * max(load.depths), overload_s)
    flags = ("--record-bytes", load.record_bytes, *load.flags)
    closed = ((*flags, "--closed-loop", "--in-flight", it) for it in load.depths)
    peak = max(produce(stage, topic, it, peak_s).records_per_s for it in closed)
    return peak, produce(stage, topic, (*flags, "--rate", round(2 * peak)), overload_s)


@contextlib.contextmanager
def prepared(stage: Stage, name: str) -> Iterator[Topic]:
    configs = () if name == "cold" else RETENTION
    topic = stage.topic(f"overload-{name}", LOADS[name].partitions, configs=configs)
    with contextlib.ExitStack() as stack:
        for node in stage.cluster.nodes if name == "network" else ():
            stack.enter_context(
                stage.cut.network.delayed(node, NETWORK_KBIT_PER_S, NETWORK_QUEUE_MS)
            )
        for _ in range(BUSY_PROCESSES if name == "cpu" else 0):
            busy = stack.enter_context(subprocess.Popen(["sh", "-c", "while :; do :; done"]))
            stack.callback(busy.kill)
            os.sched_setaffinity(busy.pid, os.sched_getaffinity(0) - {stage.bench.cores.client})
        yield topic
    topic.command("topic", "delete", topic.name, "--yes")


def measure_overload(stage: Stage) -> None:
    for _ in stage.rounds("overload", 1):
        for name, load in LOADS.items():
            say(f"    {load.title}")
            key = f"overload_{name}"
            with prepared(stage, name) as topic, disturbances(stage, key, topic.name):
                peak, overloaded = peak_and_overload(stage, name, topic)
            stage.note(f"{key}_peak_mb_per_s", peak * load.record_bytes / 1e6)
            stage.note(f"{key}_peak_share", overloaded.records_per_s / peak)
            stage.note(f"{key}_cpu_cores", overloaded.cpu_cores)
            stage.note(f"{key}_rejections", overloaded.rejections)
        for node in stage.cluster.nodes.values():
            values = operations.samples(operations.get(node, "/metrics"))[0]
            budget = operations.total(values, "highwater_memory_budget_bytes")
            stage.note("overload_memory_mb", node.resident_bytes_max() / 1e6)
            stage.note("overload_memory_ratio", node.resident_bytes_max() / budget)


def figures(key: str, title: str) -> list[Figure]:
    return [
        Figure(f"{key}_peak_mb_per_s", f"{title}: peak", "MB/s"),
        Figure(
            f"{key}_peak_share", "  at twice the load, over peak", "", min, minimum=PEAK_SHARE_MIN
        ),
        Figure(f"{key}_cpu_cores", "  CPU of all nodes", "cores"),
        Figure(f"{key}_rejections", "  rejected requests", "", sum, limit=0),
        *disturbance_figures(key),
    ]


OVERLOAD = [
    *(it for name, load in LOADS.items() for it in figures(f"overload_{name}", load.title)),
    Figure("overload_memory_mb", "peak memory of a node", "MB", max),
    Figure("overload_memory_ratio", "  over its budget", "", max, limit=1.05),
]
