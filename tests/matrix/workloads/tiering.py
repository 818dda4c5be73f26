"""Tiered storage under load, which ends in a disaster and a restore.

librdkafka writes transactions without pause and aborts every fourth. One consumer follows the end
and commits its offsets, and others read the history again and again. Each record that any of them
gets must be the one that was acknowledged at its offset.
"""

import contextlib
import json
import time
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Any

from confluent_kafka import KafkaException, TopicPartition

from kit import apache_kafka, machine
from kit.procedures import command, metric
from kit.waiting import until
from matrix.clients import Installed, Place, Reader, Transactor
from matrix.stage import Shape
from matrix.workload import LIMIT_S, Progress, Topic, Workload
from suite import needs

SETTINGS = (
    "tier_object_bytes=256KiB", "tier_upload_interval_ms=1s", "tier_memory_mb=8",
    "offsets_topic_partitions=2", "transaction_state_log_num_partitions=1",
    "topic.remote.storage.enable=true", "journal_settle_ms=500",
)
PLACES = (("history", 0), ("history", 1), ("moved", 0), ("table", 0))
KEYS = 50
# The number of the record at each offset.
Logs = dict[Place, dict[int, int]]


def note(logs: Logs, message: Any) -> None:
    log, number = logs[message.topic(), message.partition()], int(message.value())
    assert log.setdefault(message.offset(), number) == number, f"offset {message.offset()} differs"


def read(cluster: Any, level: str, stops: Callable[[Logs], bool] = lambda _: False) -> Logs:
    logs: Logs = {it: {} for it in PLACES}

    def is_read() -> bool:
        for message in reader.poll():
            note(logs, message)
        return not reader.left or stops(logs)

    def what() -> str:
        reached = {place: max(logs[place], default=None) for place in reader.left}
        return f"a reader at {level} gets to the ends, from {reached}"

    with Reader(cluster, PLACES, level) as reader:
        until(is_read, what, LIMIT_S, 0)
    return logs


def states(cluster: Any) -> list[Any]:
    lines = command(cluster, "topic", "describe", "history", "--json")
    return [it["tier"] or {} for it in json.loads(lines)["partitions"]]


def read_with_java(cluster: Any, log: dict[int, int]) -> None:
    printed = machine.run(
        apache_kafka.SCRIPT, "java", "org.apache.kafka.tools.consumer.ConsoleConsumer",
        "--bootstrap-server", cluster.address,
        "--topic=history", "--partition=0", "--offset=earliest", f"--max-messages={len(log)}",
        "--isolation-level=read_committed", "--timeout-ms=60000",
    )
    assert [int(it) for it in printed.split() if len(it) == 500] == list(log.values())


class Tiering(Workload):
    shape = Shape(shards=2, bucket="directory", settings=SETTINGS)
    topics = (
        Topic("history", 2, ("local.retention.bytes=0",)),
        Topic("moved", 1, ("local.retention.bytes=0",), replication_factor=2),
        Topic("table", 1, ("cleanup.policy=compact",)),
    )
    libraries = ("librdkafka", "java")
    scenarios = (*Workload.scenarios, "s3")
    short_scenario = "move"

    @classmethod
    def needs(cls, clients: list[str]) -> list[needs.Need]:
        return [*needs.JAVA_TOOLS, Installed(apache_kafka.fetch)] if "java" in clients else []

    def start_cluster(self) -> Any:
        shape = self.stage.shape
        settings = (*shape.settings, f"topic.segment.ms={shape.short_segment_ms}")
        return self.stage.start("main", replace(shape, settings=settings))

    def start(self) -> None:
        self.acknowledged: Logs = {it: {} for it in PLACES}
        self.followed: Logs = {it: {} for it in PLACES}
        self.passes = 0
        self.writer = Transactor(self, 20, self.record)
        self.writer.on_acknowledged = partial(note, self.acknowledged)
        self.follower = Reader(self.cluster, PLACES)
        rereads = (partial(self.reread, it) for it in ("read_committed", "read_uncommitted"))
        self.spawn(self.writer.run, self.follow, *rereads)

    def progress(self) -> Progress:
        logs = {"written": self.acknowledged, "read": self.followed}
        return {(name, *place): len(logs[name][place]) for name in logs for place in PLACES}

    def record(self, number: int) -> tuple[str, str, str, int]:
        topic, partition = self.random.choice(PLACES)
        return topic, f"{number:0500}", str(number % KEYS), partition

    def follow(self) -> None:
        while not self.stopping.is_set():
            for message in self.follower.poll():
                note(self.followed, message)
            with contextlib.suppress(KafkaException):
                self.follower.consumer.commit()

    def reread(self, level: str) -> None:
        def has_caught_up(logs: Logs) -> bool:
            return self.stopping.is_set() or all(max(logs[at], default=0) >= it for at, it in ends)

        while not self.stopping.wait(1):
            ends = [(at, max(it, default=0)) for at, it in self.followed.items()]
            self.compare(read(self.cluster, level, has_caught_up), level)
            self.passes += 1

    def compare(self, logs: Logs, level: str, ends: dict[Place, int] | None = None) -> None:
        """Each log has all records up to its end, or else up to its last record."""
        hidden = set(self.writer.aborted) if level == "read_committed" else set()
        for place, log in logs.items():
            end = ends[place] if ends else max(log, default=0)
            known = dict(self.acknowledged[place])
            assert hidden.isdisjoint(log.values()), f"{place} has an aborted record"
            assert all(known.get(at, it) == it for at, it in log.items()), f"{place} differs"

            wanted = [at for at, it in sorted(known.items()) if it not in hidden]
            if self.writer.may_be_fenced and level == "read_committed":
                # The broker may have aborted a transaction without the writer's knowledge.
                wanted = [at for at in wanted if known[at] in self.writer.committed]
            if place[0] == "table":
                wanted = list({known[at] % KEYS: at for at in wanted}.values()) if ends else []
            lacking = [at for at in wanted if at < end and at not in log]
            assert not lacking, f"{place} lacks the offsets {lacking[:9]} at {level}"

    def restore(self, cluster: Any) -> Logs:
        flags = [f"--set={it}" for it in self.stage.bucket.settings()]
        report = json.loads(command(cluster, "cluster", "restore", *flags, "--yes", "--json"))
        ends = {(it["topic"], it["partition"]): it["end"] for it in report["partitions"]}

        # The transaction that was open at the checkpoint has to be absent from all partitions.
        # A compacted one is copied without it, and so ends before it.
        for row in report["partitions"]:
            if row["aborted_transactions"] and row["topic"] != "table":
                number = self.acknowledged[row["topic"], row["partition"]][row["end"] - 1]
                first = number - number % self.writer.size
                self.writer.aborted.update(range(first, first + self.writer.size))
        logs = read(cluster, "read_committed")
        self.compare(logs, "read_committed", ends)

        with Reader(cluster, []) as reader:
            for it in reader.consumer.committed([TopicPartition(*at) for at in PLACES], LIMIT_S):
                place = it.topic, it.partition
                skipped = {at for at in logs[place] if at < it.offset} - set(self.followed[place])
                assert 0 < it.offset <= ends[place] and (not skipped or it.topic == "table"), it

        command(cluster, "produce", "history", "--partition", 0, "--message", "1")
        until(lambda: states(cluster)[0].get("local_start") == ends[PLACES[0]] + 1, "uploads go on")
        command(cluster, "tier", "verify", *flags)
        return logs

    def require_fenced(self, old: Any) -> None:
        # The store may still be completing requests of the restored cluster.
        time.sleep(1)
        keys = self.stage.bucket.keys()
        old.start_again(list(old.nodes))
        command(old, "topic", "create", "later")
        command(old, "config", "set", "moved", "retention.ms=1")
        command(old, "produce", "history", "--message", "2")
        until(lambda: all("another cluster" in str(it) for it in states(old)), "it is fenced")

        # Three upload intervals.
        time.sleep(3)
        assert self.stage.bucket.keys() == keys, "the former cluster has changed the bucket"

    def check(self) -> str:
        old, passes = self.cluster, self.passes
        ends = [max(self.followed[place]) for place in PLACES[:2]]

        def is_uploaded_and_read() -> bool:
            self.tend()
            uploaded = [state.get("uploaded_end", 0) for state in states(old)]
            return self.passes > passes + 3 and all(map(int.__gt__, uploaded, ends, strict=True))

        until(is_uploaded_and_read, lambda: f"uploads and reads: {states(old)}", LIMIT_S, 0.5)
        assert sum(metric(old, it, "tier_served_bytes_total") for it in old.nodes)
        old.kill()
        self.stop_threads()
        self.compare(self.followed, "read_committed")

        settings = (*SETTINGS, f"topic.segment.ms={self.shape.short_segment_ms}")
        new = self.stage.start("restored", replace(self.shape, shards=1, settings=settings))
        logs = self.restore(new)
        if "java" in self.clients:
            read_with_java(new, logs[PLACES[0]])
        new.stop()
        self.require_fenced(old)
        # Only now: while its cluster is down, closing waits for its last commits for ever.
        self.follower.consumer.close()
        return (f"{self.writer.sent} records, {self.passes} reads of them, "
                f"{sum(map(len, logs.values()))} restored")
