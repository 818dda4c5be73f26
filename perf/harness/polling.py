"""`perf/run polling`: the polling client beside librdkafka and Aeron Archive."""

import contextlib
import dataclasses
import signal
from argparse import Namespace
from collections import defaultdict
from collections.abc import Iterator
from typing import Any

from kit.server import Server

from . import aeron, client
from .bench import Bench, Line, at_least, at_most, median
from .machine import say
from .processes import pinned

HELP = """\
Measures records of 1 KiB through the polling client. The server spins on one core, and the client
on another. Against a server that only responds, its peer is librdkafka with linger.ms=0. With a
sync per write, client and broker are compared with Aeron Archive, which uses shared memory.
In the search for the highest rate, both clients sleep for 0.4 ms between polls.
It also measures the steps of docs/tuning.md, for which it needs the right to lock memory.
Missed targets do not change the exit code; it is 1 only when something could not be measured.

examples:
  perf/run polling            three rounds: about eleven minutes
"""
# The steps of docs/tuning.md: a name, and the broker's settings.
STEPS = (
    ("polling", ["idle=adaptive"]),
    ("spin", ["idle=spin"]),
    ("locked", ["idle=spin", "lock_memory=true"]),
)
KEYS = ["responder_p50_ratio", "synced_p50_ratio", "synced_p99_ratio", "synced_rate_ratio",
        *(f"step_{name}_ratio" for name, _ in STEPS)]
TOPIC = "ticks"
P99_LIMIT_US = 5000
# Records per second. The search ends after two in a row that miss the limit.
RATES = [500 * 2**step for step in range(11)]


class Responder(Server):
    NAME = "the responder"
    CODES = (-signal.SIGTERM,)


@contextlib.contextmanager
def highwater(bench: Bench) -> Iterator[aeron.Load]:
    with dataclasses.replace(bench, idle="spin").start_broker() as node:
        bench.create_topic(node, TOPIC)
        yield lambda mode, *numbers: client.run(
            bench, client.OURS, mode, node.address, TOPIC, bench.seconds, *numbers)[0]


def highest_rate(name: str, load: aeron.Load) -> float:
    best, misses = 0.0, 0
    for rate in RATES:
        p99_us = load("rate", rate)["p99_us"]
        say(f"{name} at {rate:.0f}/s: p99 {p99_us:.0f} us")
        best, misses = (rate, 0) if p99_us < P99_LIMIT_US else (best, misses + 1)
        if misses == 2:
            break
    return best


def against_responder(bench: Bench) -> Line:
    line = Line("responder_p50_ratio", "server that only responds, p50, against librdkafka", "us")
    with Responder([client.OURS, "respond"], before=pinned({bench.cores.server})) as server:
        words = ("ping", server.ready_line.split()[-1], TOPIC, bench.seconds)
        for _ in range(bench.rounds):
            line.floor.append(client.run(bench, client.RDKAFKA, *words)[0]["p50_us"])
            line.broker.append(client.run(bench, client.OURS, *words)[0]["p50_us"])
    return judged(at_most, line, 0.5)


def judged(judge: Any, line: Line, target: float) -> Line:
    theirs = median(line.floor)
    if not theirs:
        line.note = "the peer met the limit at no rate"
        return line
    judge(line, median(line.broker) / theirs, target)
    return line


def against_aeron(bench: Bench) -> list[Line]:
    p50 = Line("synced_p50_ratio", "synced, one in flight, p50, against Aeron Archive", "us")
    p99 = Line("synced_p99_ratio", "synced, one in flight, p99, against Aeron Archive", "us")
    rate = Line("synced_rate_ratio", "synced, rate with p99 < 5 ms, against Aeron Archive", "/s")
    for _ in range(bench.rounds):
        for name, side, start in ("Aeron", "floor", aeron.running), ("ours", "broker", highwater):
            with start(bench) as load:
                figures = load("ping")
                getattr(p50, side).append(figures["p50_us"])
                getattr(p99, side).append(figures["p99_us"])
                getattr(rate, side).append(highest_rate(name, load))
    return [judged(at_most, p50, 1.15), judged(at_most, p99, 0.7), judged(at_least, rate, 1)]


def tuning_steps(bench: Bench) -> list[Line]:
    """Each step against a stock node with librdkafka."""
    samples: dict[str, list[float]] = defaultdict(list)
    for _ in range(bench.rounds):
        for name, settings in (("stock", ["idle=adaptive"]), *STEPS):
            program = client.RDKAFKA if name == "stock" else client.OURS
            with bench.start_broker(settings=settings) as node:
                bench.create_topic(node, TOPIC)
                figures = client.run(bench, program, "ping", node.address, TOPIC, bench.seconds)[0]
                samples[name].append(figures["p50_us"])

    stock = samples["stock"]
    return [Line(f"step_{name}_ratio", f"tuning step {name}, p50, against stock", "us", stock,
                 samples[name], median(samples[name]) / median(stock)) for name, _ in STEPS]


def measure(bench: Bench, _options: Namespace) -> list[Line]:
    client.build_loads()
    aeron.install()
    bench.serve_where_the_disk_interrupts()
    return [against_responder(bench), *against_aeron(bench), *tuning_steps(bench)]
