"""A cluster under a two-stage exactly-once job is destroyed and restored, again and again.

librdkafka turns each order into two invoice lines, and adds those up in a compacted topic. Each
round kills three nodes under load, deletes their disks, and restores a new cluster from SeaweedFS.
There each stage's output must match its group's offsets, and the job resumes. The last round is a
planned move, which must lose nothing. TEST_ROUNDS is the number of disasters.
"""

import contextlib
import json
import random
import shutil
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from kit import binary, commands
from kit.bucket import Store, seaweedfs
from kit.cluster import Cluster
from kit.procedures import command, metric
from kit.waiting import until
from suite import needs
from tiering.tiered_topics import no_cluster, wait_for_checkpoint
from confluent_kafka import (
    OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Producer, TopicPartition,
)

INTERVAL_S = 1
SETTINGS = (
    f"tier_upload_interval_ms={INTERVAL_S}s", "tier_object_bytes=256KiB", "tier_memory_mb=8",
    "offsets_topic_partitions=2", "transaction_state_log_num_partitions=3", "topic.segment.ms=500",
    "topic.remote.storage.enable=true", "log_cleaner_backoff_ms=200",
    # A busy machine must not cause elections.
    "controller_election_timeout_ms=2000", "node_timeout_ms=5000",
)
TOPICS = {
    "orders": "local.retention.bytes=0", "invoices": "local.retention.bytes=0",
    "totals": "cleanup.policy=compact",
}
PARTITIONS = range(2)
# Each stage is a group, with one worker for each partition of its input.
INPUTS = {"billing": "orders", "summing": "invoices"}
ABORTED_SHARE = 0.1
LINES_PER_ROUND = 100
CALL_S = 90


class Record(NamedTuple):
    partition: int
    offset: int
    key: str
    amount: int


def record_of(message: Any) -> Record:
    key, amount = message.key().decode(), int(message.value())
    return Record(message.partition(), message.offset(), key, amount)


def client(address: str) -> dict[str, Any]:
    return {"bootstrap.servers": address, "log_level": 0, "reconnect.backoff.max.ms": 200}


def consumer(address: str, group: str, level: str = "read_committed") -> contextlib.closing[Any]:
    return contextlib.closing(Consumer(client(address) | {
        "group.id": group, "enable.auto.commit": False, "isolation.level": level,
        "auto.offset.reset": "earliest", "enable.partition.eof": True,
        # Only an empty fetch reports the end, and a running job leaves no long pause for one.
        "fetch.wait.max.ms": 5 if group == "audit" else 200,
    }))


def read(address: str, topic: str, partitions: range = PARTITIONS) -> list[Record]:
    records, left = [], set(partitions)
    with consumer(address, "audit") as reader:
        def is_read() -> bool:
            for message in reader.consume(10_000, 0.05):
                if not message.error():
                    records.append(record_of(message))
                else:
                    assert message.error().code() == KafkaError._PARTITION_EOF, message.error()
                    left.discard(message.partition())
            return not left

        reader.assign([TopicPartition(topic, it, OFFSET_BEGINNING) for it in partitions])
        until(is_read, lambda: f"the ends of {topic} {left}, after {records[-1:]}", CALL_S, 0)
    return sorted(records)


def offsets_of(address: str, stage: str, level: str = "read_committed") -> list[int]:
    with consumer(address, stage, level) as reader:
        wanted = [TopicPartition(INPUTS[stage], it) for it in PARTITIONS]
        return [it.offset for it in reader.committed(wanted, CALL_S)]


def lines_of(order: Record) -> list[tuple[int, str, int]]:
    """One line in each partition, so the transactions of the workers interleave there."""
    return [(it, f"{order.key}/{it}", order.amount + it) for it in PARTITIONS]


def work(address: str, stage: str, partition: int) -> None:
    producer = Producer(client(address) | {"transactional.id": f"{stage}-{partition}"})
    producer.init_transactions(CALL_S)
    stored = read(address, "totals", range(partition, partition + 1))
    totals = Counter({it.key: it.amount for it in stored})

    with consumer(address, stage) as reader:
        reader.assign([TopicPartition(INPUTS[stage], partition)])
        while True:
            records = [record_of(it) for it in reader.consume(50, 0.03) if not it.error()]
            outputs = []
            for record in records:
                if stage == "billing":
                    outputs += [("invoices", *line) for line in lines_of(record)]
                else:
                    totals[record.key] += record.amount
                    outputs.append(("totals", partition, record.key, totals[record.key]))

            while records:
                producer.begin_transaction()
                for topic, to, key, amount in outputs:
                    producer.produce(topic, str(amount), key, to)
                offsets = [TopicPartition(INPUTS[stage], partition, records[-1].offset + 1)]
                producer.send_offsets_to_transaction(offsets, reader.consumer_group_metadata())
                producer.flush()
                time.sleep(random.uniform(0, 0.05))
                if random.random() >= ABORTED_SHARE:
                    producer.commit_transaction()
                    break
                producer.abort_transaction()


def run_job(address: str) -> None:
    """Runs in a process of its own until it is killed. Orders come until its input is closed."""
    def keep_working(stage: str, partition: int) -> None:
        while True:
            with contextlib.suppress(KafkaException):
                work(address, stage, partition)

    for stage in INPUTS:
        for partition in PARTITIONS:
            threading.Thread(target=keep_working, args=(stage, partition), daemon=True).start()

    waiter = threading.Thread(target=sys.stdin.read)
    waiter.start()
    producer = Producer(client(address) | {"enable.idempotence": True})
    while waiter.is_alive():
        amount, customer = random.randrange(1, 10**9), random.randrange(20)
        producer.produce("orders", str(amount), f"customer-{customer}")
        waiter.join(0.03)
        producer.poll(0)
    producer.flush()
    print("no more orders", flush=True)
    time.sleep(2 * CALL_S)


@contextlib.contextmanager
def job_on(cluster: Cluster) -> Iterator[Any]:
    with subprocess.Popen(
        [sys.executable, "-B", "-m", __name__, cluster.address], cwd=binary.ROOT / "tests",
        stdin=subprocess.PIPE, stdout=subprocess.PIPE,
    ) as job:
        try:
            yield job
        finally:
            job.kill()


def sums_of(lines: list[tuple[int, str, int]]) -> dict[str, int]:
    sums: Counter[str] = Counter()
    for _, key, amount in lines:
        sums[key] += amount
    return dict(sums)


def totals_of(address: str) -> dict[str, int]:
    return {it.key: it.amount for it in read(address, "totals")}


def audit(address: str) -> int:
    """Checks both stages while the job is stopped. Returns the sum of the totals."""
    billed, summed = offsets_of(address, "billing"), offsets_of(address, "summing")
    orders = [it for it in read(address, "orders") if it.offset < billed[it.partition]]
    invoices = read(address, "invoices")

    wanted = Counter(line for order in orders for line in lines_of(order))
    found = Counter((it.partition, it.key, it.amount) for it in invoices)
    assert found == wanted, f"invoices lack {wanted - found}, and have too many of {found - wanted}"

    lines = [it for it in invoices if it.offset < summed[it.partition]]
    sums, totals = sums_of([(it.partition, it.key, it.amount) for it in lines]), totals_of(address)
    assert totals == sums, f"the totals are {totals} instead of {sums}"
    return sum(totals.values())


def load_and_destroy(cluster: Cluster, is_planned: bool, costs: Counter[str]) -> int:
    """Returns a sum of the totals that a restore must reach."""
    address = cluster.address
    wanted = sum(offsets_of(address, "summing")) + LINES_PER_ROUND

    def has_gone_on() -> bool:
        # With read_committed this would wait for a rare moment at which no worker is committing.
        ends = offsets_of(address, "summing", "read_uncommitted")
        return min(ends) > 0 and sum(ends) > wanted

    with job_on(cluster) as job:
        until(has_gone_on, "the job goes on", CALL_S, 1)
        if is_planned:
            job.stdin.close()
            assert job.stdout.readline(), "the job has failed"
            sums = sums_of([line for it in read(address, "orders") for line in lines_of(it)])
            until(lambda: totals_of(address) == sums, "each order is counted once", CALL_S, 1)

        covered = sum(totals_of(address).values())
        wait_for_checkpoint([cluster[it] for it in cluster.nodes], CALL_S)
        for name in ("holds_total", "hold_seconds_total", "failures_total"):
            for node in cluster.nodes:
                costs[name] += metric(cluster, node, f"tier_checkpoint_{name}")
        if not is_planned:
            time.sleep(random.uniform(0, 1.5 * INTERVAL_S))
        cluster.kill()

    for data_dir in cluster.data_dirs:
        shutil.rmtree(data_dir)
    return covered


def scenario(args: Any, directory: Path, store: Store, rounds: int) -> None:
    bucket = store.settings(is_direct=True)
    flags = [f"--set={it}" for it in bucket]
    costs: Counter[str] = Counter()
    covered = 0

    # The first cluster is new, and the last one follows the planned move.
    for number in range(rounds + 2):
        sets = [*SETTINGS, *bucket]
        with Cluster(args.binary, directory / str(number), 2, sets) as cluster:
            if number == 0:
                for topic, setting in TOPICS.items():
                    command(cluster, "topic", "create", topic, "-p", len(PARTITIONS),
                            "--config", setting)
            else:
                printed = command(cluster, "cluster", "restore", *flags, "--yes", "--json")
                assert not json.loads(printed)["warnings"], printed
                total = audit(cluster.address)
                assert total >= covered, f"{total} is restored, but the checkpoint had {covered}"
                print(f"restore {number}: the totals are right, and add up to {total}", flush=True)
            if number <= rounds:
                covered = load_and_destroy(cluster, number == rounds, costs)

    commands.output(args.binary, "tier", "verify", *flags, address=no_cluster())
    hold_ms = 1000 * costs["hold_seconds_total"] / costs["holds_total"]
    print(f"tiering_disasters: {rounds} disasters and a planned move; a checkpoint held "
          f"commits for {hold_ms:.1f} ms on average ({costs['holds_total']:.0f} holds of cores, "
          f"{costs['failures_total']:.0f} repeated attempts)")


@pytest.mark.gate
@pytest.mark.timeout(3600)
@pytest.mark.needs(needs.ROOT_USER, *needs.SEAWEEDFS)
def test_tiering_disasters(args: Any, size: Any, directory: Path) -> None:
    with seaweedfs(directory) as store:
        scenario(args, directory, store, size("TEST_ROUNDS", 20, 20))


if __name__ == "__main__":
    run_job(sys.argv[1])
