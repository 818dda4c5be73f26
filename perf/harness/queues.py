"""`perf/run queues`: 16 workers of a share group on one partition, beside Apache Kafka."""

import json
import threading
from argparse import Namespace
from pathlib import Path
from typing import Any

from kit import commands
from kit.cluster import Cluster
from kit.connection import Connection
from kit.kafka_cluster import KafkaCluster
from kit.messages import call, values
from kit.procedures import wait_until_whole

from . import kafka
from .bench import Bench, Line, at_least, at_most, median
from .load_generator import WORKLOADS
from .machine import CannotMeasure, say

HELP = """\
Measures a share group with `highwater bench`, on three nodes of Highwater and of Apache Kafka.
docs/internals/methods.md has the method. Missed targets do not change the exit code; it is 1 only
when something could not be measured.

examples:
  perf/run queues                     three rounds: about five minutes
  perf/run queues --quick             a smoke test
  perf/run queues --baseline BINARY   beside another build, under the same load generator
"""
KEYS = ["queue_rate_ratio", "queue_p99_ratio", "queue_failover_ms"]
NAMES = (("acknowledged records", "/s"), ("produce to delivery p99", "us"))
DRAIN, LIVE = "queue-backlog.toml", "queue-live.toml"
# As in the first of them.
BACKLOG_MIB = 600


def load(bench: Bench, address: str, file: str, *flags: object) -> Any:
    """The series of the workers."""
    report = commands.output(bench.broker, "bench", "run", WORKLOADS / file, "--json", "--quiet",
                             *flags, address=address, limit_s=300)
    series = json.loads(report)["runs"][0]["series"][-1]
    say(f"{series['records_per_s']:.0f} records/s, p99 {series['latency']['p99_us']:.0f} us")
    if series["errors"]:
        raise CannotMeasure(f"the workers had errors: {series['error_examples']}")
    return series


def warm_up(bench: Bench, address: str, seconds: int) -> None:
    create = ("topic", "create", "backlog", "live", "--partitions=1", "--replication-factor=3")
    commands.output(bench.broker, *create, address=address)
    for file in (LIVE, DRAIN):
        load(bench, address, file, "--seconds", seconds)


def drain_rate(bench: Bench, address: str) -> float:
    series = load(bench, address, DRAIN)
    if series["bytes"] > 0.9 * (BACKLOG_MIB << 20):
        raise CannotMeasure("the workers have emptied the backlog; fill it further")
    return float(series["records_per_s"])


def live_p99_us(bench: Bench, address: str) -> float:
    return float(load(bench, address, LIVE)["latency"]["p99_us"])


def rounds(bench: Bench, address: str, warm_up_s: int) -> tuple[list[float], list[float]]:
    warm_up(bench, address, warm_up_s)
    rates = [drain_rate(bench, address) for _ in range(bench.rounds)]
    return rates, [live_p99_us(bench, address) for _ in range(bench.rounds)]


def failover_ms(bench: Bench, cluster: Cluster) -> float:
    """The longest time from produce to delivery while the leader is killed."""
    with Connection.to(cluster.address) as connection:
        (node,) = values(call(connection, "Metadata", 12, topics=[{"name": "live"}]), "leader_id")
    threading.Timer(3, cluster[node].kill).start()
    series = load(bench, cluster.address, LIVE, "--seconds=5", "--warm-up-seconds=0")
    cluster.start_again([node])
    wait_until_whole(cluster)
    return float(series["latency"]["max_us"]) / 1000


def measure_beside(bench: Bench, baseline: Path) -> list[Line]:
    """Both clusters run all the time, and take turns under load."""
    work, lines = Path(str(bench.work)), []
    with Cluster(baseline, work / "baseline") as old, Cluster(bench.broker, work / "own") as new:
        addresses = old.address, new.address
        for address in addresses:
            warm_up(bench, address, 2)

        for key, (what, unit), sample in zip(KEYS, NAMES, (drain_rate, live_p99_us), strict=False):
            pairs = [[sample(bench, it) for it in addresses] for _ in range(bench.rounds)]
            theirs, ours = map(list, zip(*pairs, strict=True))
            ratio = median(ours) / median(theirs)
            lines.append(Line(key, f"{what}, against the baseline", unit, theirs, ours, ratio))

    rate, p99 = lines
    return [at_least(rate, rate.value, 0.9), p99]


def measure(bench: Bench, options: Namespace) -> list[Line]:
    if options.baseline:
        return measure_beside(bench, options.baseline)

    kafka.fetch()
    work = Path(str(bench.work))
    with Cluster(bench.broker, work / "own") as cluster:
        ours = rounds(bench, cluster.address, 2)
        gaps = [failover_ms(bench, cluster) for _ in range(bench.rounds)]
    with KafkaCluster(work / "kafka") as peer:
        theirs = rounds(bench, peer.address, 2 if options.quick else 40)
    rate, p99 = (
        Line(key, f"{what}, against Kafka", unit, against, own, median(own) / median(against))
        for key, (what, unit), against, own in zip(KEYS, NAMES, theirs, ours, strict=False)
    )
    pause = Line(KEYS[2], "longest wait when the leader is killed", "ms", [], gaps)
    return [at_least(rate, rate.value, 3), at_most(p99, p99.value, 0.333),
            at_most(pause, max(gaps), 1000)]
