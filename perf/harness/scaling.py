"""`perf/run scaling`: what more shards and more partitions cost in time."""

import contextlib
from argparse import Namespace
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from kit import pages

from .bench import Bench, median
from .cost_paths import Rig
from .recordings import TOPIC, record
from .report import judged, spread
from .volumes import Volume
from .waiting_consumer import WaitingConsumer
from .windows import alternate, highwater, on_highwater

HELP = """\
Measures three ratios in alternating rounds: one core's rate over that of --baseline, end-to-end
latency with 1,000 partitions over that with one, and CPU per byte on two shards over that on one.
Needs root. docs/internals/benchmarking.md has the method.

examples:
  perf/run scaling --baseline OLD --write     about three minutes
  perf/run scaling --only cpu --clients java --rounds 15
"""
ROUNDS, VOLUMES = 5, ("ext4-memory",)


@dataclass(frozen=True)
class Ratio:
    title: str
    reference: Callable[[], float]
    measured: Callable[[], float]
    target: float
    is_minimum: bool = False

    def row(self, rounds: int) -> list[str]:
        sides = {"reference": self.reference, "measured": self.measured}
        below, above = alternate(self.title, rounds, sides).values()
        ratio = median([one / other for one, other in zip(above, below, strict=True)])
        is_met = ratio >= self.target if self.is_minimum else ratio <= self.target
        target = f"{'≥' if self.is_minimum else '≤'} {self.target}"
        return [self.title, spread(above), spread(below), judged(ratio, is_met), target]


def rate(bench: Bench, options: Namespace, volume: Volume) -> Iterator[Ratio]:
    def replayed(one: Bench, recording: Path) -> float:
        return on_highwater(one, volume, recording).mb_per_s

    def single_records(one: Bench) -> float:
        with highwater(one, volume) as broker:
            load = ("--topic", TOPIC, "--connections", 64, *one.window())
            return one.load("durable-load", "kafka", broker, *load).result()["rate_per_s"]

    if not options.baseline:
        return
    loads = {f"MB/s of {it}": partial(replayed, recording=record(bench, it))
             for it in options.clients} | {"requests/s of 64 connections": partial(single_records)}
    other = replace(bench, broker=options.baseline)
    for name, load in loads.items():
        yield Ratio(f"one core over the baseline: {name}", partial(load, other),
                    partial(load, bench), 0.97, is_minimum=True)


def latency(bench: Bench, options: Namespace, volume: Volume) -> Iterator[Ratio]:
    def p50_us(pair: WaitingConsumer, active: int) -> float:
        records = range(32 if options.quick else 600)
        seconds = [pair.deliver(it % active) for it in records]
        return 1e6 * median(seconds[len(records) // 3:])

    rig = Rig(Path(str(bench.broker)), Path(str(bench.work)), volume)
    # The plain wrapper leaves out the library that counts copies.
    with (
        rig.broker(8, wrapper=("env",)) as small, rig.broker(8, wrapper=("env",)) as large,
        contextlib.closing(WaitingConsumer(small, TOPIC, 1)) as one,
        contextlib.closing(WaitingConsumer(large, TOPIC, 1000)) as many,
    ):
        for active in (1, 8):
            yield Ratio(f"1,000 partitions, {active} active, over one: end-to-end p50, µs",
                        partial(p50_us, one, 1), partial(p50_us, many, active), 1.3)


def cpu(bench: Bench, options: Namespace, volume: Volume) -> Iterator[Ratio]:
    def cpu_s_per_gb(recording: Path, shards: int) -> float:
        return on_highwater(replace(bench, idle="sleep"), volume, recording, shards).cpu_s_per_gb

    for client in options.clients:
        on_shards = partial(cpu_s_per_gb, record(bench, client))
        yield Ratio(f"two shards over one: CPU seconds per GB of {client}",
                    partial(on_shards, 1), partial(on_shards, 2), 1.15)


PARTS = {"rate": rate, "latency": latency, "cpu": cpu}


def measure(bench: Bench, options: Namespace, mounted: Sequence[Volume]) -> list[str]:
    return [
        pages.table([f"on {volume.name}", "measured", "reference", "ratio", "target"], (
            ratio.row(bench.rounds)
            for part in options.only for ratio in PARTS[part](bench, options, volume)))
        for volume in mounted
    ]
