"""`perf/run transactions`: commits beside Apache Kafka's, and a join of a large consumer group."""

import contextlib
import json
import subprocess
import threading
from argparse import Namespace
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from kit import commands
from kit.cluster import Cluster
from kit.connection import Connection
from kit.encoding import Reader, string
from kit.kafka_cluster import KafkaCluster
from kit.procedures import wait_until_whole
from kit.protocol import Api
from recording.programs import JARS, JAVA_LIBRARIES

from . import kafka, large_group
from .bench import Bench, Line, at_least, at_most, median
from .machine import CannotMeasure, say

HELP = """\
Measures transactions of one record with the Java producer, on three nodes of Highwater and of
Apache Kafka, and a member that joins a large group. docs/internals/methods.md has the method.
Missed targets do not change the exit code; it is 1 only when something could not be measured.

examples:
  perf/run transactions            three rounds: about five minutes
  perf/run transactions --quick    a smoke test
"""
KEYS = [
    "transaction_rate_ratio", "commit_p99_ratio", "commit_visible_ratio",
    "coordinator_failover_ms", *large_group.KEYS,
]
WORKLOADS = ("commit", "visible", "produce")
WINDOW_S = 3
Run = Callable[[str, int], dict[str, float]]


@contextlib.contextmanager
def client(bench: Bench, address: str) -> Iterator[Run]:
    for topic in ("written", "watched"):
        commands.output(bench.broker, "topic", "create", topic, address=address)
    jars = ":".join(str(jar) for name in JARS for jar in JAVA_LIBRARIES.glob(name))
    words = ["java", "-cp", jars, str(Path(__file__).with_name("Transactions.java")), address]
    with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as java:

        def run(workload: str, seconds: int) -> dict[str, float]:
            assert java.stdout
            print(workload, seconds, file=java.stdin, flush=True)
            if not (line := java.stdout.readline()):
                raise CannotMeasure("the Java producer has failed; the reason is above")
            say(f"{workload}: {line.strip()}")
            return dict(json.loads(line))

        yield run


def windows(bench: Bench, run: Run, warm_up_s: int) -> Callable[[str, str], list[float]]:
    run("visible", warm_up_s)
    rounds = [{it: run(it, WINDOW_S) for it in WORKLOADS} for _ in range(bench.rounds)]
    return lambda workload, figure: [it[workload][figure] for it in rounds]


def failover_ms(cluster: Any, run: Run) -> float:
    with Connection.to(cluster.address) as connection:
        response = Reader(connection.call(Api.FIND_COORDINATOR, 1, string("perf") + b"\1"), 6)
    response.string()
    node = response.number("i")
    threading.Timer(0.5, cluster[node].kill).start()
    gap_ms = run("commit", 2)["gap"]
    cluster.start_again([node])
    wait_until_whole(cluster)
    return gap_ms


def measure(bench: Bench, options: Namespace) -> list[Line]:
    kafka.fetch()
    work, warm_up_s = Path(str(bench.work)), 2 if options.quick else 60
    with Cluster(bench.broker, work / "own") as cluster, client(bench, cluster.address) as run:
        ours = windows(bench, run, warm_up_s)
        gaps = [failover_ms(cluster, run) for _ in range(bench.rounds)]
    with KafkaCluster(work / "kafka") as peer, client(bench, peer.address) as run:
        theirs = windows(bench, run, warm_up_s)
    rate, p99, visible, their_visible = (
        Line(key, what, unit, against, own, median(own) / median(against))
        for key, what, unit, against, own in (
            (KEYS[0], "transactions, against Kafka", "/s",
             theirs("commit", "rate"), ours("commit", "rate")),
            (KEYS[1], "commit p99, against Kafka", "us",
             theirs("commit", "p99"), ours("commit", "p99")),
            (KEYS[2], "commit to visible p50, against a produce", "us",
             ours("produce", "p50"), ours("visible", "p50")),
            ("", "  the same of Kafka, without sync", "us",
             theirs("produce", "p50"), theirs("visible", "p50")),
        )
    )
    pause = Line(KEYS[3], "longest pause when the coordinator is killed", "ms", [], gaps)
    return [
        at_least(rate, rate.value, 3), at_most(p99, p99.value, 0.333),
        at_most(visible, visible.value, 3), their_visible, at_most(pause, max(gaps), 1000),
        *large_group.measure(bench),
    ]
