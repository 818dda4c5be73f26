"""librdkafka, Java and franz-go copy a topic exactly once.

Each copier gets BOOTSTRAP GROUP_PROTOCOL PREFIX. As a member of the group `copiers` it writes
"VALUE TRANSACTION" to `output` for each record of `input`, aborts every fifth transaction, and
prints the lines of histories/transactions.py. It gets a random group protocol at each start, so the
group keeps migrating. A copier that exits with a fatal error is restarted.
"""

import json
import time
from functools import partial
from typing import Any

from confluent_kafka import Producer

from histories.transactions import History, Output, anomalies
from kit.procedures import command
from kit.waiting import until
from matrix.clients import Program, Reader, settings
from matrix.stage import Shape
from matrix.workload import LIMIT_S, Progress, Topic, Workload

PARTITIONS, BACKLOG_MAX = 6, 300
OUTPUTS = [("output", it) for it in range(PARTITIONS)]
SETTINGS = (
    "group_session_timeout_min_ms=1000", "group_consumer_session_timeout_ms=2000",
    "group_consumer_heartbeat_interval_ms=200",
)


class Transactions(Workload):
    shape = Shape(shards=2, settings=SETTINGS)
    topics = (Topic("input", PARTITIONS), Topic("output", PARTITIONS, is_compared=True))
    libraries = Program.LIBRARIES
    needs = staticmethod(Program.needs)
    scenarios = (*Workload.scenarios, "silent")
    short_scenario = "kill"

    def start(self) -> None:
        def arguments(copier: Program) -> list[str]:
            return [self.random.choice(("classic", "consumer")), f"{copier.name}:{copier.starts}"]

        for name in self.clients:
            history = self.stage.directory / f"{name}.history"
            self.programs.append(Program(self, name, "copier", history, arguments))

        self.sent = 0
        self.live: Output = {}
        self.counts: Progress = {
            (topic.name, it): 0 for topic in self.topics for it in range(PARTITIONS)
        }
        self.reader = self.stage.enter_context(Reader(self.cluster, OUTPUTS))
        self.spawn(self.write, self.follow)

    def progress(self) -> Progress:
        """Each copier counts, because the others would take over from one that is stuck."""
        return self.counts | {
            ("commits", it.name): it.history.read_text().count("ok ") for it in self.programs
        }

    def write(self) -> None:
        producer = Producer(settings(self.cluster, enable_idempotence=True))
        while not self.stopping.wait(0.1):
            # A copier works off a backlog partition by partition, which would look like a stall.
            if self.sent > len(self.live) + BACKLOG_MAX:
                continue
            for partition in range(PARTITIONS):
                producer.produce("input", str(self.sent), partition=partition)
                self.sent += 1
            producer.poll(0)
        assert producer.flush(60) == 0, "inputs are not acknowledged"

    def follow(self) -> None:
        while not self.stopping.is_set():
            self.poll(self.reader, self.live)

    def poll(self, reader: Reader, output: Output) -> None:
        for record in reader.poll():
            number, name = record.value().decode().split()
            output[record.partition(), record.offset()] = int(number), name
            self.counts["input", int(number) % PARTITIONS] += 1
            self.counts["output", record.partition()] += 1

    def is_copied(self) -> bool:
        self.tend()
        self.poll(self.reader, self.live)
        return len(self.live) >= self.sent

    def has_reached(self, ends: list[dict[str, int]], reader: Reader, output: Output) -> bool:
        self.poll(reader, output)
        positions = reader.consumer.position(reader.consumer.assignment())
        return all(it.offset == ends[it.partition]["offset"] for it in positions)

    def ask(self, *words: str) -> Any:
        return json.loads(command(self.cluster, *words, "--json"))

    def check(self) -> str:
        self.stop_threads()
        # If the time runs out, the analysis reports what is missing.
        deadline = time.monotonic() + LIMIT_S
        while not self.is_copied() and time.monotonic() < deadline:
            pass
        for copier in self.programs:
            copier.kill()
        topics = ("output", "__consumer_offsets")
        until(lambda: not any(self.ask("transaction", "list", "--topic", it) for it in topics),
              "no hanging-transaction")

        ends = self.ask("topic", "offsets", "output")
        final: Output = {}
        with Reader(self.cluster, OUTPUTS) as auditor:
            for reader, output in ((self.reader, self.live), (auditor, final)):
                until(partial(self.has_reached, ends, reader, output), "the output is read", 60, 0)

        history = History("".join(it.history.read_text() for it in self.programs).splitlines())
        found = anomalies(history, set(range(self.sent)), self.live, final)
        assert not found, found
        exits = {copier.name: copier.exits for copier in self.programs}
        return (f"{self.sent} inputs, {len(history.committed)} commits, "
                f"{len(history.aborted)} aborts, fatal errors: {exits}")
