"""`perf/run client`: the Rust client beside librdkafka, against one broker."""

import json
import sys
from argparse import Namespace
from typing import Any

from kit import commands
from kit.binary import ROOT, target_dir
from kit.packages import CACHE

from .bench import Bench, Line, at_most, median
from .load_generator import FETCH, PRODUCE, series_of
from .processes import children_cpu_s, pinned

HELP = """\
Measures the CPU time and the latency of the Rust client and of librdkafka, in turn on one core.
The rows `async_*` compare the async API with the futures and streams of the rdkafka crate.
Missed targets do not change the exit code; it is 1 only when something could not be measured.

examples:
  perf/run client            three rounds: about four minutes
"""
# Records per second, records that are due together, and bytes of a record.
LOADS = {"single": (2000, 1, 1024), "bursts": (200_000, 200, 100), "consume": ()}
KEYS = [*(f"{api}{it}_cpu_ratio" for api in ("", "async_") for it in LOADS),
        "single_p99_ratio", "bursts_p99_ratio"]
LIBRDKAFKA = CACHE / "rdkafka-target" / "release" / "load"
# Two programs with the same loads and arguments.
RDKAFKA, OURS = LIBRDKAFKA.with_name("peer"), target_dir() / "release" / "highwater-perf-clients"


def build_peers() -> None:
    commands.output(sys.executable, ROOT / "tests/clients/install.py", "rdkafka", limit_s=1800)


def build_loads() -> None:
    build_peers()
    build_ours()


def build_ours() -> None:
    commands.output("cargo", "build", "--release", f"--package={OURS.name}", cwd=ROOT, limit_s=None)


def run(bench: Bench, *words: object) -> tuple[Any, float]:
    """What a program prints, and its CPU time in microseconds."""
    before = children_cpu_s()
    text = commands.output(*words, preexec_fn=pinned({bench.cores.client}))
    return json.loads(text), (children_cpu_s() - before) * 1e6


def pair(bench: Bench, address: str, topic: str, load: tuple[int, ...]) -> list[tuple[Any, float]]:
    flags = map("--{}={}".format, ("rate", "burst", "record-bytes"), load, strict=True)
    words = ["produce", *flags] if load else ["consume", "--fill-mb=64"]
    report, cpu_us = run(
        bench, bench.broker, "bench", *words, "-b", address, "--topic", topic, "--partitions=1",
        "--payload=zero", "--seconds", bench.seconds, "--warm-up-seconds=0", "--json", "--quiet")
    theirs = run(bench, LIBRDKAFKA, address, topic, int(bench.seconds), *load)
    return [theirs, (series_of(report, PRODUCE if load else FETCH), cpu_us)]


def async_cpu_us(bench: Bench, address: str, load: tuple[int, ...]) -> list[list[float]]:
    """Per record, for each side and round. The consumers read what the bursts have left."""
    mode, topic = ("produce", f"async-{load[1]}") if load else ("consume", "async-200")
    sides: list[list[float]] = [[], []]
    for _ in range(bench.rounds):
        for program, side in zip((RDKAFKA, OURS), sides, strict=True):
            figures, cpu_us = run(bench, program, mode, address, topic, bench.seconds, *load)
            side.append(cpu_us / figures["records"])
    return sides


def measure(bench: Bench, _options: Namespace) -> list[Line]:
    build_loads()
    bench.serve_where_the_disk_interrupts()
    lines = []

    def add(key: str, sides: list[list[float]], target: float) -> None:
        line = Line(f"{key}_ratio", f"{key}, against librdkafka", "us", sides[0], sides[1])
        lines.append(at_most(line, median(sides[1]) / median(sides[0]), target))

    with bench.start_broker() as node:
        for name, load in LOADS.items():
            rounds = (pair(bench, node.address, name, load) for _ in range(bench.rounds))
            sides = list(zip(*rounds, strict=True))
            add(f"{name}_cpu", [[cpu / it["records"] for it, cpu in side] for side in sides], 0.5)
            if load:
                add(f"{name}_p99", [[it["latency"]["p99_us"] for it, _ in s] for s in sides], 1)
                bench.create_topic(node, f"async-{load[1]}")
            add(f"async_{name}_cpu", async_cpu_us(bench, node.address, load), 0.5)
    return lines
