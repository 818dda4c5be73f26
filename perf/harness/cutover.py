"""`perf/run cutover`: what a mirror costs with many topics, a backlog or transactions."""

import os
import random
from argparse import Namespace
from collections.abc import Callable
from typing import Any

from kit import commands
from kit.mirrors import Mirror
from kit.waiting import until
from mirrors import costs

from .bench import Bench, Line, at_least, at_most
from .machine import say
from .mirrors import end_of

HELP = """\
Mirrors a node through a relay that counts round trips and bytes. The source is Highwater, and for
the backlog Apache Kafka. Missed targets do not change the exit code.

examples:
  perf/run cutover                     about three minutes
  perf/run cutover --quick             a smoke test
  perf/run cutover --baseline BINARY   beside another build as the target
"""
KEYS = ["mirror_round_trip_ratio", "mirror_idle_kb_per_s", "mirror_fetches_until_served",
        "mirror_gzip_ratio", "mirror_zstd_ratio"]
HEAD = ["measured", "unit", "baseline", "Highwater", "value", "target", "met"]
DELAY_S = 0.01
RECORD_BYTES, TRANSACTION_RECORDS = 1000, 1000


def copy_rate(sites: costs.Far, codec: str, transactions: int) -> float:
    """Stored MB per CPU second of the target. With a codec, each batch is a transaction."""
    sites.create("bulk", "-c", "max.message.bytes=4000000")
    chance = random.Random(1)
    values = (chance.randbytes(RECORD_BYTES // 2).hex() for _ in range(TRANSACTION_RECORDS))
    text = "\n".join(values)
    words = ["-Xbatch.size=2000000", "-Xlinger.ms=1000", "--max-message-bytes=4000000"]
    words += [] if codec == "none" else [f"-z{codec}", "--transactional-id=bulk"]
    for _ in range(transactions):
        commands.output(sites.old.binary, "produce", "bulk", *words, stdin=text,
                        address=sites.old.address)

    end, ticks, sent = end_of(sites.old), sites.new.cpu_ticks(), sites.relay.bytes
    Mirror(sites.new, sites.relay).create()
    # The last offset is a marker, whose gap the copier covers only after a wait.
    until(lambda: end_of(sites.new) >= end - 1, "the copy catches up", 300, 0.05)
    cpu_s = (sites.new.cpu_ticks() - ticks) / os.sysconf("SC_CLK_TCK")
    return (sites.relay.bytes - sent) / 1e6 / cpu_s


def measure(bench: Bench, options: Namespace) -> list[Line]:
    scale = 10 if options.quick else 1

    def line(key: str, what: str, unit: str, work: Callable[..., float], *words: Any) -> Line:
        columns: list[list[float]] = []
        for target in (options.baseline, bench.broker):
            if target is None:
                columns.append([])
                continue
            is_from_kafka = work is costs.fetches_until_served
            far = costs.far_kafka(target) if is_from_kafka else costs.far(bench.broker, target)
            with far as sites:
                columns.append([work(sites, *words)])
            say(f"{what}: {columns[-1][0]:.1f} {unit} with {target}")
        return Line(key, what, unit, columns[0], columns[1])

    trips = costs.promotion_round_trips
    few = line("", "promoting 10 topics and groups", "round trips", trips, 10, DELAY_S)
    many = line(KEYS[0], f"promoting {1000 // scale}", "round trips", trips, 1000 // scale, DELAY_S)
    idle = line(KEYS[1], f"{2000 // scale} idle partitions", "kB/s",
                costs.idle_kb_per_second, 20 // scale, 100, 30 / scale)
    served = line(KEYS[2], "300 live partitions beside a backlog in Kafka", "fetches",
                  costs.fetches_until_served, 300, 10)
    rate = ("MB per CPU second", copy_rate)
    plain = line("", "plain batches", *rate, "none", 150 // scale)
    gzip = line(KEYS[3], "transactional gzip", *rate, "gzip", 150 // scale)
    zstd = line(KEYS[4], "transactional zstd", *rate, "zstd", 150 // scale)

    return [
        few, at_most(many, many.broker[0] / few.broker[0], 2), at_most(idle, idle.broker[0], 30),
        at_most(served, served.broker[0], 2), plain,
        *(at_least(it, it.broker[0] / plain.broker[0], 0.5) for it in (gzip, zstd)),
    ]
