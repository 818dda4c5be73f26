"""Mirrors plain, compacted and transactional topics, with faults on both sides.

From Apache Kafka the run ends in a promotion. From a Highwater cluster it goes through the loss of
that cluster, a failover, the way back and a promotion.
"""

import contextlib
import itertools
import os
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer

from kit import apache_kafka, mirrors
from kit.cluster import Nodes
from kit.procedures import command, wait_until_whole
from kit.waiting import until
from matrix.clients import Installed, Reader, Transactor, settings
from matrix.stage import Shape, Site, Stage
from matrix.workload import LIMIT_S, Progress, Topic, Workload
from suite import needs

COMPACTED = ("cleanup.policy=compact", "min.cleanable.dirty.ratio=0.01")
PARTITIONS = 3
PLAIN_TOPICS = (Topic("plain", PARTITIONS), Topic("payments", PARTITIONS))
PLACES = [(topic, it) for topic in ("plain", "payments", "table") for it in range(PARTITIONS)]
SETTINGS = (
    "offsets_topic_partitions=3", "transaction_state_log_num_partitions=3",
    "log_cleaner_backoff_ms=1000",
)


def member(server: Any) -> Any:
    """With automatic storing, closing a consumer commits past unread transactions."""
    consumer = Consumer(settings(
        server, group_id="billing", auto_offset_reset="earliest", enable_auto_commit=False,
        enable_partition_eof=True, enable_auto_offset_store=False,
    ))
    consumer.subscribe(["payments"])
    return consumer


def commit(consumer: Any) -> bool:
    """Waits for the result. librdkafka may repeat an automatic commit after a later one."""
    try:
        consumer.commit(asynchronous=False)
    except KafkaException as error:
        return bool(error.args[0].code() == KafkaError._NO_OFFSET)
    return True


def unread(server: Any) -> list[int]:
    found, ended = [], set[int]()
    with contextlib.closing(member(server)) as consumer:
        while len(ended) < 3:
            assert (message := consumer.poll(90)) is not None, "the group does not reach the end"
            if message.error():
                ended.add(message.partition())
            else:
                found.append(int(message.value()))
    return sorted(found)


def numbers(mirror: mirrors.Mirror, topic: str) -> set[int]:
    return {int(it.split()[-1]) for it in mirror.read(mirror.target, topic)}


class Mirror(Workload):
    """`cluster` is the source of the moment."""

    shape = Shape(settings=SETTINGS)
    short_scenario: str | None = "kill"

    def __init__(self, stage: Stage, clients: list[str], seed: int) -> None:
        segment = f"segment.ms={max(1000, stage.shape.short_segment_ms)}"
        self.topics = (*PLAIN_TOPICS, Topic("table", PARTITIONS, (*COMPACTED, segment)))
        super().__init__(stage, clients, seed)

    def start(self) -> None:
        shape, login = self.stage.shape, []
        if shape.is_secure:
            file = Path(os.environ["JAVA_CONFIG"])
            shape = replace(self.shape, settings=(*SETTINGS, f"mirror_dir={file.parent}"))
            login = ["--credentials", file.name]
        standby = self.stage.start("standby", shape)
        self.mirror = mirrors.Mirror(standby, self.cluster).create(*login)

        self.numbers = itertools.count()
        self.billed: set[int] = set()
        self.payer = Transactor(self, 5, lambda it: ("payments", f"{it:100}", str(it), it % 3))
        self.start_load()
        self.spawn(self.follow)

    def start_load(self) -> None:
        self.copied: Progress = {("copied", *place): -1 for place in PLACES}
        # A failover loses the commits that were not copied, so earlier payments may be read again.
        self.billed_at_source: set[int] = set()
        self.stopping.clear()
        pay = partial(self.payer.run, compression_type="zstd")
        self.spawn(self.write, pay, self.bill)

    def progress(self) -> Progress:
        return self.copied | {("billed",): len(self.billed)}

    def write(self) -> None:
        producer = Producer(settings(self.cluster, enable_idempotence=True, compression_type="lz4"))
        while not self.stopping.wait(0.03):
            number = next(self.numbers)
            producer.produce("plain", f"{number:100}", partition=number % 3)
            producer.produce("table", str(number) if number % 11 else None, str(number % 97))
            producer.poll(0)
        assert not producer.flush(120)

    def bill(self) -> None:
        """It takes at most half of the payments, so the group lags."""
        with contextlib.closing(member(self.cluster)) as consumer:
            is_committed = True
            while not self.stopping.wait(0.1):
                may_read = 2 * len(self.billed) < len(self.payer.committed)
                if not may_read or (message := consumer.poll(0)) is None:
                    continue
                if error := message.error():
                    if error.code() != KafkaError._PARTITION_EOF:
                        print("the billing consumer reports", error, flush=True)
                    continue

                self.billed.add(int(message.value()))
                self.billed_at_source.add(int(message.value()))
                with contextlib.suppress(KafkaException):
                    consumer.store_offsets(message)
                is_committed = commit(consumer)

            until(lambda: is_committed or commit(consumer), "the last commit succeeds", LIMIT_S)

    def follow(self) -> None:
        def is_copying() -> bool:
            return [row["state"] for row in self.mirror.rows()] == ["copying"] * len(PLACES)

        # Until then the copies do not exist, or are still to be rebuilt.
        until(is_copying, lambda: self.mirror.run("describe", code=None), LIMIT_S, 0.2)
        with Reader(self.mirror.target, PLACES) as reader:
            while not self.stopping.is_set():
                for message in reader.poll():
                    self.copied["copied", message.topic(), message.partition()] = message.offset()

    def halfway(self) -> None:
        """Loses the source with records that were not copied, fails over, and mirrors back."""
        old, new = self.mirror.source, self.mirror.target
        self.mirror.run("pause")

        # The pause has reached all nodes once the copy stays the same while the source goes on.
        def is_left_behind() -> bool:
            ends, wanted = command(new, "topic", "offsets", "payments"), len(committed) + 50
            until(lambda: len(committed) > wanted, "the source gets ahead", LIMIT_S)
            return bool(ends == command(new, "topic", "offsets", "payments"))

        committed = self.payer.committed
        until(is_left_behind, "the paused copy stands still", LIMIT_S)
        self.stop_threads()
        old.kill()
        self.mirror.run("failover", "--yes")

        self.cluster = new
        self.start_load()
        old.start_again(list(old.nodes))
        wait_until_whole(old)
        self.mirror = mirrors.Mirror(old, new).create("--yes")
        self.spawn(self.follow)

    def promote(self, set_aside: set[int]) -> tuple[set[int], set[int]]:
        """Returns the committed payments that both sides lack, and the aborted that they have."""
        self.stop_threads()
        mirror, billed = self.mirror, self.billed
        mirror.run("promote", "--yes", "--timeout=3m")
        mirror.run("verify")
        mirror.compare("plain", "payments")

        stored, rest = numbers(mirror, "payments"), unread(mirror.target)
        assert rest and rest == unread(mirror.source), "the group goes on elsewhere"
        skipped = sorted(stored - billed - {*rest})
        assert billed and not skipped, f"the group read {len(billed)}, and skips {skipped[:20]}"
        assert self.billed_at_source, "the group has read nothing from the last source"
        assert not self.billed_at_source & {*rest}, "the group repeats records"
        assert stored >= billed | {*rest} or set_aside, "librdkafka has read more than was copied"
        return self.payer.committed - stored - set_aside, self.payer.aborted & (stored | set_aside)

    def check(self) -> str:
        set_aside = numbers(self.mirror, "payments.diverged-*")
        has_failed_over = self.cluster is not self.stage.sites[0].cluster
        assert bool(set_aside) == has_failed_over
        lost, visible = self.promote(set_aside)
        assert not lost and not visible
        return f"{len(self.payer.committed)} payments, {len(set_aside)} set aside"


class KafkaNode(Nodes):
    def begin(self, _node: int, _place: None, data_dir: Path) -> Any:
        # A restarted broker waits until its former session has expired.
        properties = ("log.cleaner.backoff.ms=500", "broker.session.timeout.ms=2000",
                      "broker.heartbeat.interval.ms=300", "")
        options = {"KAFKA_OPTS": "-XX:TieredStopAtLevel=1"}
        return apache_kafka.ApacheKafka(data_dir, "\n".join(properties), options)


class MirrorOfKafka(Mirror):
    scenarios = ("kill",)
    short_scenario = None

    @classmethod
    def needs(cls, _clients: list[str]) -> list[needs.Need]:
        return [*needs.JAVA_TOOLS, Installed(apache_kafka.fetch)]

    def start_cluster(self) -> Any:
        kafka = self.stage.enter_context(KafkaNode(self.stage.directory / "kafka", [None]))
        self.stage.sites.append(Site("kafka", kafka))
        return kafka

    def start(self) -> None:
        super().start()
        self.payer.may_be_fenced = True

    def halfway(self) -> None:
        """There is no way back to Kafka."""

    def check(self) -> str:
        # After a kill, Kafka's own log can lack the markers of a commit that librdkafka reported.
        lost, visible = self.promote(set())
        return f"{len(self.payer.committed)} payments, {len(lost | visible)} torn by Kafka"
