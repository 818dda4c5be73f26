"""One build against another: many short pairs, because a disk drifts more than builds differ."""

import dataclasses
from collections import defaultdict

from .bench import Line, median
from .consume import HOT_BYTES
from .load_generator import PRODUCE, LoadGenerator, produce_arguments, series_of
from .machine import say

HELP = """\
Holds this build against another one, on one core: durable produce with one request in flight, with
64 connections, and pipelined on one connection; and hot consume.

Each round has both builds for a second a figure, and the one that begins changes. A line shows the
median of the rounds' ratios, and in how many rounds this build had the greater figure: about half
of them is noise.

example:
  perf/run against /tmp/highwater-before      twenty rounds: about four minutes
"""
ROUNDS, SECONDS, WARM_UP_S = 20, 1.0, 0.2
FIGURES = {
    "single_p50_ratio": ("1 KiB, one in flight, p50", "us"),
    "single_p99_ratio": ("1 KiB, one in flight, p99", "us"),
    "connections_rate_ratio": ("1 KiB, 64 connections", "/s"),
    "pipelined_rate_ratio": ("1 KiB, 256 in flight on one connection", "/s"),
    "hot_consume_rate_ratio": ("hot consume, 1 MiB a fetch", "GB/s"),
}
HEAD = ("measured", "unit", "other (min..max)", "this (min..max)", "value", "target", "met")
PIPELINED = ("--closed-loop", "--in-flight", 256, "--batch-bytes-max", 1200)


def figures_of(bench, generator):
    """In the order of FIGURES."""
    timing = ("--seconds", SECONDS, "--warm-up-seconds", WARM_UP_S)
    with bench.start_broker() as broker:
        bench.create_topic(broker, "floor")
        single = bench.steady(broker, "durable-load", "kafka", *timing)
        many = bench.steady(broker, "durable-load", "kafka", *timing, "--connections", 64)
        words = produce_arguments(1024, 1, PIPELINED, WARM_UP_S)
        told = generator.run("produce", broker.address, "floor", *words, seconds=SECONDS, what="")
        bench.create_topic(broker, "hot")
        bench.fill(broker, "hot", HOT_BYTES)
        hot = bench.fetch("kafka", broker, *timing, "--topic", "hot")
    pipelined = series_of(told, PRODUCE)
    rates = many["rate_per_s"], pipelined["records_per_s"], hot["gb_per_s"]
    return single["p50_us"], single["p99_us"], *rates


def measure(bench, other):
    generator = LoadGenerator(bench.broker, bench.cores.client)
    sides = [("other", dataclasses.replace(bench, broker=other.resolve())), ("this", bench)]
    samples = defaultdict(list)
    for number in range(1, bench.rounds + 1):
        say(f"round {number} of {bench.rounds}")
        for side, one in sides:
            for key, figure in zip(FIGURES, figures_of(one, generator), strict=True):
                samples[key, side].append(figure)
        sides.reverse()
    return [line_of(key, samples[key, "other"], samples[key, "this"]) for key in FIGURES]


def line_of(key, other, this):
    ratios = [new / old for old, new in zip(other, this, strict=True)]
    note = f"greater in {sum(ratio > 1 for ratio in ratios)} of {len(ratios)} rounds"
    return Line(key, *FIGURES[key], other, this, median(ratios), note=note)
