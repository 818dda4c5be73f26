"""What the measurements of a cluster that changes have in common: stage, loads, and lines.

A measurement is a function of a `Stage`, the same for Highwater and Apache Kafka, that notes
samples under keys. A `Figure` says which line of the table is made of a key's samples.
"""

import contextlib
import time
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass

from kit import kafka
from kit.kafka_cluster import KafkaCluster
from kit.topic import Topic
from timing.producers import RECORDS_PER_S, Producer, during, java, librdkafka, waited_ms

from .bench import Line, at_least, at_most, median
from .machine import say

LIVE_PARTITIONS = 6
# By what they are called in keys.
STOCK_CLIENTS = {"librdkafka": "librdkafka", "java": "Java"}
QUIET_S = 2
# Kafka takes the requests of a connection one by one. On two cores librdkafka's pile up for seconds
# at the usual rate, when nothing happens at all, and every wait would be that pile's.
KAFKA_RECORDS_PER_S = 50


@dataclass
class Figure:
    key: str
    what: str
    unit: str
    # The value, of the rounds' samples.
    sum_up: Callable = median
    limit: float | None = None
    minimum: float | None = None

    def line(self, ours, kafkas):
        line = Line(f"cluster_{self.key}", self.what, self.unit, kafkas, ours, self.sum_up(ours))
        if self.minimum is not None:
            return at_least(line, line.value, self.minimum)
        return line if self.limit is None else at_most(line, line.value, self.limit)


class Stage:
    """A cluster, what cuts its nodes off, and the topic `live`, whose records are timed."""

    def __init__(self, bench, cluster, cut, rounds):
        """Where `rounds` is None each measurement has its usual number."""
        self.bench, self.cluster, self.cut, self.rounds_wanted = bench, cluster, cut, rounds
        self.live = self.topic("live", LIVE_PARTITIONS)
        self.samples = defaultdict(list)

    def topic(self, name, partitions, **options):
        return Topic(self.bench.broker, self.cluster, name, partitions, **options)

    def producer(self, program, *settings):
        rate = KAFKA_RECORDS_PER_S if isinstance(self.cluster, KafkaCluster) else RECORDS_PER_S
        return Producer(program, self.live, *settings, records_per_s=rate)

    def note(self, key, sample):
        self.samples[key].append(sample)

    @contextlib.contextmanager
    def timed(self, key):
        """Notes seconds."""
        began = time.monotonic()
        yield
        self.note(key, time.monotonic() - began)
        say(f"    {key}: {self.samples[key][-1]:.2f}")

    def coordinator(self):
        """The node that leads the metadata."""

        def ask():
            with self.live.connect(1) as connection:
                return kafka.quorum_leader(connection)

        return self.cluster[1].attempt(ask, "say who leads the metadata")

    def other_than_coordinator(self, number):
        others = sorted(self.cluster.nodes.keys() - {self.coordinator()})
        return others[number % len(others)]

    def rounds(self, what, usual):
        """Their numbers. Each begins with all nodes in sync, and each node leads something."""
        count = self.rounds_wanted or usual
        for number in range(count):
            say(f"  {what}, round {number + 1} of {count}")
            self.live.wait_until_in_sync()
            self.live.elect_preferred()
            yield number

    @contextlib.contextmanager
    def stock_clients(self):
        """Gives what makes the producers of a round. That of librdkafka is new each time: it avoids
        a node for longer each time that it sees it go, up to 10 s (reconnect.backoff.max.ms)."""
        with self.producer(java) as lasting:

            @contextlib.contextmanager
            def of_round():
                with self.producer(librdkafka) as fresh:
                    yield {"librdkafka": fresh, "java": lasting}

            yield of_round

    @contextlib.contextmanager
    def live_load(self):
        """Two producers of librdkafka: by default it lingers for 5 ms, which hides much."""
        with (
            self.producer(librdkafka) as usual,
            self.producer(librdkafka, "linger.ms=0") as eager,
        ):
            yield {"live": usual, "eager": eager}

    def quiet(self, producers):
        return during(producers, time.sleep, QUIET_S)

    def note_failed(self, part, busy):
        failed = sum(bool(one.error) for records in busy.values() for one in records)
        self.note(f"{part}_failed_sends", failed)

    def note_against_quiet(self, part, percent, quiet, busy):
        for name in busy:
            quiet_ms, busy_ms = waited_ms(quiet[name], percent), waited_ms(busy[name], percent)
            self.note(f"{part}_{name}_quiet_ms", quiet_ms)
            self.note(f"{part}_{name}_ms", busy_ms)
            self.note(f"{part}_{name}_ratio", busy_ms / quiet_ms)
        self.note_failed(part, busy)


def against_quiet(key, what, limit=None):
    return [
        Figure(f"{key}_ms", what, "ms"),
        Figure(f"{key}_quiet_ms", "    quiet", "ms"),
        Figure(f"{key}_ratio", "    over quiet", "", limit=limit),
    ]


def failed_sends(part):
    return Figure(f"{part}_failed_sends", "  failed sends", "", sum, limit=0)


def live_figures(part, limit=None):
    """Of `Stage.live_load`."""
    return [
        *against_quiet(f"{part}_live", "  live p99 meanwhile", limit),
        *against_quiet(f"{part}_eager", "  the same with linger.ms=0"),
        failed_sends(part),
    ]
