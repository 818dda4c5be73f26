"""The topics and groups that the migration examples move from Apache Kafka, and back."""

import os
import random
import subprocess
from collections.abc import Callable

from harness import java
from harness.client import NOTHING, Client, Offsets, Pair, Record, pairs, table
from harness.example import Example, require_equal
from kit import apache_kafka
from kit.commands import environment_for

ORDERS, CUSTOMERS = "orders", "customers"
CONFIGS = {
    ORDERS: {"retention.ms": "-1"},
    CUSTOMERS: {
        "cleanup.policy": "compact", "segment.ms": "1000", "min.cleanable.dirty.ratio": "0.01",
    },
}
# These groups read their topic to the end before a cutover.
DRAINED = {"billing": ORDERS, "crm": CUSTOMERS}
# This group reads orders, and still lags at the cutover.
LAGGING = "audit"
PARTITIONS, RECORDS_PER_ROUND, CUSTOMER_COUNT, EXPIRED = 3, 300, 100, 50


class Shop:
    """The producers, which move from one cluster to the other."""

    def __init__(self) -> None:
        self.random = random.Random(1)
        self.sent: dict[str, list[Pair]] = {ORDERS: [], CUSTOMERS: []}

    def write(self, client: Client) -> None:
        orders: list[Pair] = []
        customers: list[Pair] = []
        first = len(self.sent[ORDERS])
        for number in range(first, first + RECORDS_PER_ROUND):
            key = f"customer-{self.random.randrange(CUSTOMER_COUNT)}"
            orders.append((key, f"order {number}"))
            customers.append((key, None if self.random.random() < 0.1 else f"address {number}"))
        for topic, records in {ORDERS: orders, CUSTOMERS: customers}.items():
            client.produce(topic, records, "--header=origin=shop", "--compression=lz4")
            self.sent[topic] += records


def contents(records: list[Record]) -> list[object]:
    """Everything that a copy preserves, which excludes the offsets."""
    return [(it.partition, it.key, it.value, it.timestamp, it.headers) for it in records]


def latest(records: list[Record]) -> list[Record]:
    """The last record of each key that is not deleted."""
    return sorted(it for it in {it.key: it for it in records}.values() if it.value is not None)


def compare(shop: Shop, source: Client, copy: Client) -> None:
    require_equal(ORDERS, contents(copy.read(ORDERS)), contents(source.read(ORDERS)))
    # The clusters compact at different times, so only the latest records must be equal.
    customers = copy.read(CUSTOMERS)
    require_equal(CUSTOMERS, contents(latest(customers)), contents(latest(source.read(CUSTOMERS))))
    require_equal(CUSTOMERS, table(pairs(customers)), table(shop.sent[CUSTOMERS]))


def drain(client: Client) -> None:
    for group, topic in DRAINED.items():
        client.read(topic, "--group", group)


def check_groups_resume(shop: Shop, client: Client) -> None:
    """After a switch of clusters, the drained groups get exactly the new records."""
    shop.write(client)
    for group, topic in DRAINED.items():
        read = pairs(client.read(topic, "--group", group))
        new = shop.sent[topic][-RECORDS_PER_ROUND:]
        if topic == CUSTOMERS:
            # The cleaner may already have removed some of the new records.
            require_equal(f"old records read by {group}", set(read) - set(new), set())
            require_equal(f"updates read by {group}", dict(read), dict(new))
        else:
            require_equal(f"records read by {group}", sorted(read), sorted(new))


def start_kafka(example: Example, shop: Shop) -> Client:
    """A source whose offsets differ from those of any copy: it has expired and cleaned records."""
    apache_kafka.fetch()
    broker = apache_kafka.ApacheKafka(
        example.directory / "kafka", "log.cleaner.backoff.ms=500\n",
        environment={"KAFKA_OPTS": " ".join(java.JVM_OPTIONS)},
    )
    example.servers["Apache Kafka"] = example.stack.enter_context(broker)
    kafka = Client(example.client.binary, broker.address)
    for topic, config in CONFIGS.items():
        kafka.create(topic, PARTITIONS, *(f"{key}={value}" for key, value in config.items()))
    for _ in example.rounds(3):
        shop.write(kafka)
    kafka.run("topic", "delete-records", ORDERS, "--before", EXPIRED, "--yes")
    example.wait_until_cleaned(kafka, CUSTOMERS)
    example.say(f"Apache Kafka on {kafka.address} has {ORDERS} and the compacted {CUSTOMERS}")
    return kafka


def roll_back(example: Example, shop: Shop, kafka: Client, copy_back: Callable[[], object]) -> None:
    """Lets the applications work on Highwater, and then return to Kafka."""
    highwater = example.client
    for _ in example.rounds(2):
        shop.write(highwater)
    drain(highwater)
    example.clean(CUSTOMERS)

    copy_back()
    compare(shop, highwater, kafka)
    check_groups_resume(shop, kafka)
    example.say("rolled back: Kafka has the records written to Highwater, and the groups resumed")


def copy_by_hand(highwater: Client, kafka: Client, ends: dict[str, Offsets]) -> None:
    """The rollback without a mirror. `ends` are those of Highwater at the cutover."""
    for topic, offsets in ends.items():
        for partition, offset in offsets.items():
            consume = ["consume", topic, "-p", str(partition), "-o", f"{offset}:end", "--raw"]
            batches = raw(highwater, consume, b"")
            raw(kafka, ["produce", topic, "--raw"], batches)
    for group in DRAINED:
        kafka.run("group", "reset-offsets", group, "--all-topics", "--to-latest", "--execute")


def raw(client: Client, words: list[str], stdin: bytes) -> bytes:
    """Runs a command whose input and output are binary."""
    done = subprocess.run(
        [client.binary, *words], input=stdin, capture_output=True,
        timeout=180, check=False, env=os.environ | environment_for(client.address),
    )
    assert done.returncode in (0, NOTHING), f"highwater {' '.join(words)}: {done.stderr.decode()}"
    return done.stdout
