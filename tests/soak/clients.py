"""The soak's workloads, on librdkafka. Each is a generator that yields after every round.

A workload raises KafkaException or TimeoutError when a round fails, and is then started again.
"""

import contextlib
import itertools
import random
import time
import uuid
from collections import deque
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

from confluent_kafka import (
    Consumer, KafkaError, KafkaException, Producer, ShareConsumer, TopicPartition,
)
from confluent_kafka.admin import AdminClient, NewTopic

from .ledger import Ledger, Record
from .site import WAIT_S

CALL_S = 30
KEYS = 1000
WIDE = 64
# Records of each steady topic in a round, and their size.
STEADY_RECORDS, STEADY_BYTES = 10, 1000


class Topic(NamedTuple):
    partitions: int
    # On three nodes, only a topic of two replicas has somewhere to move.
    replicas: int = 3
    is_compacted: bool = False
    is_steady: bool = True
    is_tiered: bool = False


TOPICS = {
    "plain": Topic(2),
    "sized": Topic(1),
    "compacted": Topic(2, is_compacted=True, is_tiered=True),
    "moved": Topic(1, replicas=2),
    "moved-compacted": Topic(1, replicas=2, is_compacted=True),
    "tiered": Topic(1, replicas=2, is_tiered=True),
    "transactional": Topic(2, is_steady=False),
    "wide": Topic(WIDE, is_steady=False),
}


def record_of(message: Any) -> Record:
    return Record(
        int(message.value()), message.topic(), message.partition(), message.offset(),
        message.key(), message.timestamp()[1],
    )


def flush(producer: Any) -> None:
    if producer.flush(CALL_S):
        raise TimeoutError("records are still undelivered")


class Clients:
    def __init__(self, address: str, retention_s: int) -> None:
        self.config = {
            "bootstrap.servers": address, "log_level": 0, "reconnect.backoff.max.ms": 1000,
        }
        self.retention_s = retention_s
        self.ledger = Ledger()
        self.committed_ms = 0

    def producer(self) -> Any:
        return Producer(self.config | {"enable.idempotence": True})

    def transactional_producer(self, name: str) -> Any:
        # A failed round blocks readers until this timeout, which must be well within the retention.
        timeout_ms = self.retention_s * 1000 // 4
        producer = Producer(
            self.config | {"transactional.id": name, "transaction.timeout.ms": timeout_ms}
        )
        producer.list_topics(timeout=CALL_S)
        producer.init_transactions(CALL_S)
        return producer

    def consumer(self, group: str, more: dict[str, object]) -> contextlib.closing[Any]:
        config = {
            "group.id": group, "isolation.level": "read_committed", "enable.auto.commit": False,
            "auto.offset.reset": "earliest",
        }
        return contextlib.closing(Consumer(self.config | config | more))

    def send(
        self, producer: Any, topic: str, delivered: list[Record], *,
        partition: int = -1, size: int = 0, aborts: bool = False,
    ) -> None:
        def report(error: Any, message: Any) -> None:
            if error:
                raise KafkaException(error)
            delivered.append(record_of(message))

        number = next(self.ledger.numbers)
        if aborts:
            self.ledger.aborted.add(number)
        key = str(random.randrange(KEYS)) if TOPICS[topic].is_compacted else None
        producer.produce(topic, str(number).ljust(size), key, partition, on_delivery=report)

    def transact(self, producer: Any, aborts: bool) -> None:
        delivered: list[Record] = []
        producer.begin_transaction()
        for topic in ("transactional", "compacted"):
            self.send(producer, topic, delivered, size=STEADY_BYTES, aborts=aborts)
        flush(producer)
        if aborts:
            producer.abort_transaction(CALL_S)
        else:
            producer.commit_transaction(CALL_S)
            self.ledger.acknowledged.extend(delivered)

    def steady(self) -> Iterator[None]:
        producer = self.producer()
        while True:
            for name, topic in TOPICS.items():
                for _ in range(STEADY_RECORDS if topic.is_steady else 0):
                    self.send(producer, name, self.ledger.acknowledged, size=STEADY_BYTES)
            producer.produce("compacted", None, str(uuid.uuid4()))
            flush(producer)
            yield

    def producers(self) -> Iterator[None]:
        while True:
            producer = self.producer()
            for partition in range(WIDE):
                self.send(producer, "wide", self.ledger.acknowledged, partition=partition)
            flush(producer)
            yield

    def transactional_ids(self) -> Iterator[None]:
        while True:
            self.transact(self.transactional_producer(f"job-{uuid.uuid4()}"), aborts=False)
            yield

    def aborts(self) -> Iterator[None]:
        producer = self.transactional_producer("aborter")
        while True:
            self.transact(producer, aborts=True)
            yield

    def groups(self) -> Iterator[None]:
        for protocol in itertools.cycle(("classic", "consumer")):
            config = {"group.protocol": protocol, "max.partition.fetch.bytes": 4096}
            with self.consumer(f"service-{uuid.uuid4()}", config) as consumer:
                consumer.subscribe(["transactional"])
                message = consumer.poll(CALL_S)
                if message is None or not self.take([message]):
                    raise TimeoutError("a new group got no record")
                consumer.commit(message, asynchronous=False)
            yield

    def workers(self) -> Iterator[None]:
        """Short-lived members of a share group. No accepted record may return."""
        accepted: deque[int] = deque(maxlen=10_000)
        while True:
            with ShareConsumer(self.config | {"group.id": "workers"}) as consumer:
                consumer.subscribe(["plain"])
                deadline = time.monotonic() + CALL_S
                while not (records := self.take(list(consumer.poll(1)))):
                    if time.monotonic() > deadline:
                        raise TimeoutError("a new worker got no record")
                results = consumer.commit_sync(CALL_S)
                for it in records:
                    if it.number in accepted:
                        self.ledger.violate("accepted records returned", it)
                if results and not any(results.values()):
                    accepted.extend(it.number for it in records)
            yield

    def commits(self) -> Iterator[None]:
        """Commits the time as an offset, and reads each commit back before the next."""
        with self.consumer("committer", {}) as consumer:
            while True:
                (found,) = consumer.committed([TopicPartition("plain", 0)], CALL_S)
                if found.error:
                    raise KafkaException(found.error)
                now_ms = int(time.time() * 1000)
                if max(found.offset, now_ms - self.retention_s * 1000) < self.committed_ms:
                    self.ledger.violate("commits were lost", f"{self.committed_ms}, found {found}")
                consumer.commit(offsets=[TopicPartition("plain", 0, now_ms)], asynchronous=False)
                self.committed_ms = now_ms
                yield

    def topics(self) -> Iterator[None]:
        admin = AdminClient(self.config)
        while True:
            old = [it for it in admin.list_topics(timeout=CALL_S).topics if it.startswith("brief-")]
            name = f"brief-{uuid.uuid4()}"
            admin.create_topics([NewTopic(name, 2, 3)], request_timeout=CALL_S)[name].result()
            producer = self.producer()
            for partition in (0, 1):
                producer.produce(name, "record", partition=partition)
            flush(producer)
            for name in old:
                admin.delete_topics([name], request_timeout=CALL_S)[name].result()
            yield

    def reader(self) -> Iterator[None]:
        """A group that follows all topics for the whole run."""
        config = {"enable.auto.commit": True, "fetch.min.bytes": 1 << 20}
        with self.consumer("reader", dict(config)) as consumer:
            consumer.subscribe(list(TOPICS))
            while True:
                self.take(consumer.consume(100_000, 0.1))
                yield

    def take(self, messages: list[Any]) -> list[Record]:
        records = [record_of(it) for it in messages if not it.error() and it.value()]
        for record in records:
            self.ledger.read(record)
        return records

    def audit(self, is_final: bool) -> None:
        """Rereads all topics. Under load, an open transaction may hide the end of a partition."""
        expected = self.ledger.acknowledged.copy()
        partitions = [(name, at) for name, it in TOPICS.items() for at in range(it.partitions)]
        found: list[Record] = []
        ends: dict[tuple[str, int], int] = {}
        deadline = time.monotonic() + WAIT_S
        with self.consumer("audit", {"enable.partition.eof": True}) as consumer:
            consumer.assign([TopicPartition(*it) for it in partitions])
            while missing := set(partitions) - set(ends):
                assert time.monotonic() < deadline, f"cannot read {sorted(missing)} to the end"
                messages = consumer.consume(10_000, 0.2)
                found += self.take(messages)
                for it in messages:
                    if it.error() and it.error().code() == KafkaError._PARTITION_EOF:
                        ends[it.topic(), it.partition()] = it.offset()
        visible = (it for it in expected if is_final or it.offset < ends[it.topic, it.partition])
        self.ledger.audit(visible, found, (time.time() - self.retention_s) * 1000)


class Workload(NamedTuple):
    rounds: Callable[[Clients], Iterator[None]]
    per_second: float


WORKLOADS = {
    "steady": Workload(Clients.steady, 2),
    "reader": Workload(Clients.reader, 1),
    "commits": Workload(Clients.commits, 1),
    "groups": Workload(Clients.groups, 1),
    "workers": Workload(Clients.workers, 0.5),
    "producers": Workload(Clients.producers, 0.5),
    "transactional-ids": Workload(Clients.transactional_ids, 1),
    "aborts": Workload(Clients.aborts, 2),
    "topics": Workload(Clients.topics, 0.2),
}
