"""A table is overwritten, deleted from and read again and again, while it is being compacted.

Each record that is read must be the one that was sent for its offset, and only tombstones and
superseded records may be missing. In the end every replica leads once and must serve exactly the
table, so no deleted key has returned. Keys fall out of use, or later writes would hide a loss.
"""

import json
from typing import Any

from confluent_kafka import Producer

from kit.procedures import command
from kit.waiting import until
from matrix.clients import Reader, settings
from matrix.stage import Shape, Stage
from matrix.workload import LIMIT_S, Progress, Topic, Workload

TOPIC, PARTITIONS = "table", range(3)
SETTINGS = ("cleanup.policy=compact", "min.cleanable.dirty.ratio=0.01", "delete.retention.ms=1000")
KEYS_IN_USE, RECORDS_PER_KEY, TOMBSTONE_SHARE = 10, 5, 0.2
Record = tuple[bytes, bytes | None]


def table_of(records: Any) -> dict[bytes, bytes]:
    return {key: value for key, value in dict(records).items() if value is not None}


class Compacted(Workload):
    shape = Shape(shards=2, settings=("log_cleaner_backoff_ms=200",))
    short_scenario = "replace"

    def __init__(self, stage: Stage, clients: list[str], seed: int) -> None:
        config = (*SETTINGS, f"segment.ms={stage.shape.short_segment_ms}")
        self.topics = (Topic(TOPIC, len(PARTITIONS), config),)
        super().__init__(stage, clients, seed)

    def start(self) -> None:
        # The only producer is idempotent and never gives up, so a record's index is its offset.
        self.sent: list[list[Record]] = [[] for _ in PARTITIONS]
        activities = ("written", "read", "compacted")
        self.counts: Progress = {(name, it): 0 for name in activities for it in PARTITIONS}
        self.spawn(self.write, self.reread)

    def progress(self) -> Progress:
        return dict(self.counts)

    def write(self) -> None:
        def delivered(error: Any, message: Any) -> None:
            assert not error
            self.counts["written", message.partition()] += 1

        producer = Producer(settings(self.cluster, enable_idempotence=True, message_timeout_ms=0))
        while not self.stopping.wait(0.03):
            for partition, sent in enumerate(self.sent):
                key = b"%d" % (len(sent) // RECORDS_PER_KEY + self.random.randrange(KEYS_IN_USE))
                value = None if self.random.random() < TOMBSTONE_SHARE else b"%100d" % len(sent)
                sent.append((key, value))
                producer.produce(TOPIC, value, key, partition, on_delivery=delivered)
            producer.poll(0)
        assert producer.flush(LIMIT_S) == 0

    def reread(self) -> None:
        while not self.stopping.wait(0.5):
            self.read()

    def read(self) -> list[dict[int, Record]]:
        """By partition and offset, up to at least the last record that is acknowledged by now."""
        logs: list[dict[int, Record]] = [{} for _ in PARTITIONS]
        ends = [self.counts["written", it] for it in PARTITIONS]
        lasts = [-1 for _ in PARTITIONS]

        def is_read() -> bool:
            for message in reader.poll():
                partition, offset = message.partition(), message.offset()
                assert offset > lasts[partition]
                lasts[partition] = offset
                logs[partition][offset] = message.key(), message.value()
                assert logs[partition][offset] == self.sent[partition][offset]
            return all(lasts[it] >= ends[it] for _, it in reader.left)

        with Reader(self.cluster, [(TOPIC, it) for it in PARTITIONS]) as reader:
            until(is_read, lambda: f"the ends of {reader.left}", LIMIT_S, 0)

        for partition, log in enumerate(logs):
            sent = list(self.sent[partition])
            latest = {key: offset for offset, (key, _) in enumerate(sent)}
            removed = set(range(lasts[partition])) - log.keys()
            lost = [it for it in removed.intersection(latest.values()) if sent[it][1] is not None]
            assert not lost, f"partition {partition} lacks the latest values at {lost}"
            self.counts["read", partition] = lasts[partition]
            self.counts["compacted", partition] = max(removed, default=0)
        return logs

    def rotate_leaders(self) -> None:
        def described() -> Any:
            printed = command(self.cluster, "topic", "describe", TOPIC, "--json")
            return json.loads(printed)["partitions"]

        def elect() -> None:
            command(self.cluster, "partition", "elect-leaders")
            assert all(row["leader"] == row["replicas"][0] for row in described())

        for partition, row in enumerate(described()):
            nodes = ",".join(map(str, row["replicas"][1:] + row["replicas"][:1]))
            command(self.cluster, "partition", "move", TOPIC, partition, "--to", nodes)
        self.cluster[1].attempt(elect, "let preferred replicas lead", LIMIT_S)

    def check(self) -> str:
        self.stop_threads()
        for _ in range(self.stage.shape.replication_factor):
            self.rotate_leaders()
            logs = self.read()
            for log, sent in zip(logs, self.sent, strict=True):
                assert table_of(log.values()) == table_of(sent)
        return f"{sum(map(len, self.sent))} records, compacted to {sum(map(len, logs))}"
