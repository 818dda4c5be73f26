"""Starts producers that time their records, waits for them, and has what they told."""

import functools
import math
import sys
import time
from collections import namedtuple
from pathlib import Path

from kit import apache_kafka, environments
from kit.server import Server
from kit.waiting import until
from recording.programs import JARS, JAVA_LIBRARIES, JAVA_OPTIONS

HERE = Path(__file__).resolve().parent
RECORDS_PER_S, RECORD_BYTES = 500, 1024
# Longer than librdkafka waits for a node that says nothing.
THROUGH_S = 90

# `error` is empty where it was acknowledged.
Record = namedtuple("Record", "partition offset due_ns waited_ms error")


@functools.cache
def librdkafka():
    return [environments.TESTS.install(), HERE / "librdkafka"]


@functools.cache
def librdkafka_consumer():
    return [environments.TESTS.install(), HERE / "librdkafka-consumer"]


@functools.cache
def java(source="TimedProducer.java"):
    apache_kafka.fetch()
    jars = ":".join(str(jar) for name in JARS for jar in JAVA_LIBRARIES.glob(name))
    return ["java", *JAVA_OPTIONS, "-cp", jars, HERE / source]


def java_consumer():
    return java("TimedConsumer.java")


def percentile(samples, percent):
    """The smallest sample that so many of a hundred do not exceed: p99 of 20 is the largest."""
    return sorted(samples)[math.ceil(round(len(samples) * percent / 100, 6)) - 1]


class Outcomes:
    """What a producer told. Partitions answer in any order; `records` has no gaps."""

    def __init__(self, partitions):
        self.partitions, self.records, self.early = partitions, [], {}

    def note(self, line):
        if not line.startswith("record "):
            return
        words = line.split()[1:]
        number, due_ns, answered_ns, offset = map(int, words[:4])
        waited_ms, error = (answered_ns - due_ns) / 1e6, " ".join(words[4:])
        self.early[number] = Record(number % self.partitions, offset, due_ns, waited_ms, error)
        while len(self.records) in self.early:
            self.records.append(self.early.pop(len(self.records)))

    def are_past(self, moment_ns):
        """Whether all that was due until then has its outcome, and more of every partition."""
        last = self.records[-self.partitions :]
        return len(last) == self.partitions and last[0].due_ns > moment_ns

    def between(self, began_ns, ended_ns):
        """Those that waited at some moment of this time."""
        return [
            one for one in self.records
            if began_ns - one.waited_ms * 1e6 <= one.due_ns <= ended_ns
        ]


class TimedClient(Server):
    """A process on a `Topic`. `program` returns its command, and `words` follow the topic's."""

    NAME = "the client"
    CODES = apache_kafka.ApacheKafka.CODES
    LINES_MAX = sys.maxsize

    def __init__(self, program, topic, *words):
        self.outcomes, self.lines_read = Outcomes(topic.partitions), 0
        super().__init__([*program(), topic.cluster.address, topic.name, topic.partitions, *words])

    def told(self):
        """Its `Outcomes` so far."""
        for line in self.log[self.lines_read :]:
            self.outcomes.note(line)
            self.lines_read += 1
        return self.outcomes

    def wait_until_past(self, moment_ns):
        def is_past():
            if not self.is_running():
                raise self.Failure(f"{self.NAME} has ended:\n{self.output.tail()}")
            return self.told().are_past(moment_ns)

        until(is_past, "records of every partition are answered", THROUGH_S, 0.02)


class Producer(TimedClient):
    NAME = "the producer"

    def __init__(self, program, topic, *settings, records_per_s=RECORDS_PER_S):
        super().__init__(program, topic, records_per_s, RECORD_BYTES, *settings)


def wait_until_through(producers):
    """Until what is due now has been answered."""
    now_ns = time.monotonic_ns()
    for producer in producers.values():
        producer.wait_until_past(now_ns)


def during(producers, do, *arguments):
    """The records that waited while something was done, by the names that `producers` have."""
    # Twice: what piled up behind an earlier wait is no part of this.
    wait_until_through(producers)
    wait_until_through(producers)
    began_ns = time.monotonic_ns()
    do(*arguments)
    ended_ns = time.monotonic_ns()
    wait_until_through(producers)
    return {name: one.told().between(began_ns, ended_ns) for name, one in producers.items()}


def waited_ms(records, percent):
    return percentile([one.waited_ms for one in records], percent)
