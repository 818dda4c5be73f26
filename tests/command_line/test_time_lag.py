"""Lag in time against brute force: confluent-kafka writes random histories and reads all back.

A history is a topic and a group. It has any codec, the producer's times in any order or the
broker's, batches of 1 to 300 records, segments that roll, perhaps deleted records, and commits
anywhere: inside a batch, at the end, in front of the start. The timestamp of the next record has to
be the very one, and the lag has to lie between those at the beginning and the end of the question.
"""

import random
import time

import pytest

from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    ConsumerGroupTopicPartitions,
    Producer,
    TopicPartition,
)
from confluent_kafka.admin import AdminClient, NewTopic

from command_line.test_pipes import CODECS
from command_line.shell import on_a_cluster, on_a_node
from kit import operations
from suite import needs

pytestmark = [pytest.mark.gate, pytest.mark.needs(*needs.SHELL_TOOLS)]

HISTORIES, HISTORIES_OF_A_CLUSTER, ROUNDS = 200, 20, 12
LIMIT_S = 60
HOUR_MS = 3_600_000


def now_ms():
    return time.time_ns() // 1_000_000


def wait(futures):
    for future in futures.values():
        future.result(LIMIT_S)


def write(address, admin, count, dice):
    """The end of each (topic, partition)."""
    topics = [
        NewTopic(f"history-{number}", dice.randint(1, 3), config={
            "message.timestamp.type": "LogAppendTime" if number % 3 == 0 else "CreateTime",
            "segment.ms": dice.choice(("50", str(HOUR_MS * 100))),
        })
        for number in range(count)
    ]
    wait(admin.create_topics(topics))
    ends = {(one.topic, index): 0 for one in topics for index in range(one.num_partitions)}
    settings = {"bootstrap.servers": address, "linger.ms": 1000, "enable.idempotence": True}
    producers = [Producer(settings | {"compression.type": codec}) for codec in CODECS]
    for _ in range(ROUNDS):
        for topic, partition in dice.sample(sorted(ends), len(ends) // 2):
            producer = dice.choice(producers)
            for _ in range(dice.choice((1, 2, 7, 30, 300))):
                producer.produce(
                    topic, dice.randbytes(4) * dice.randint(0, 50), partition=partition,
                    timestamp=now_ms() + dice.randint(-20 * HOUR_MS, HOUR_MS // 2),
                )
                ends[topic, partition] += 1
        assert not any(producer.flush(LIMIT_S) for producer in producers)
    return ends


def read(address, ends):
    """The timestamps of all records of each partition."""
    consumer = Consumer({"bootstrap.servers": address, "group.id": "brute-force",
                         "enable.auto.commit": False, "queued.min.messages": 10_000_000})
    consumer.assign([TopicPartition(*at, OFFSET_BEGINNING) for at in ends])
    timestamps, left = {at: [] for at in ends}, sum(ends.values())
    while left:
        records = consumer.consume(min(left, 10_000), LIMIT_S)
        assert records, f"{left} records do not come"
        for record in records:
            known = timestamps[record.topic(), record.partition()]
            assert record.offset() == len(known), record.error()
            known.append(record.timestamp()[1])
        left -= len(records)
    consumer.close()
    return timestamps


def make_histories(address, count, seed):
    """For each (topic, partition) the timestamp of its group's next record, or None."""
    dice, admin = random.Random(seed), AdminClient({"bootstrap.servers": address})
    ends = write(address, admin, count, dice)
    timestamps = read(address, ends)
    starts = {at: dice.choice((0, 0, 0, dice.randint(0, end))) for at, end in ends.items()}
    wait(admin.delete_records([TopicPartition(*at, start) for at, start in starts.items()]))
    commits, wanted = {}, {}
    for at, end in ends.items():
        offset = dice.choice((0, end, max(end - 1, 0), *(dice.randint(0, end) for _ in range(5))))
        commits.setdefault(at[0], []).append(TopicPartition(*at, offset))
        wanted[at] = next(iter(timestamps[at][max(offset, starts[at]):]), None)
    asked = [ConsumerGroupTopicPartitions(*one) for one in commits.items()]
    for futures in [admin.alter_consumer_group_offsets([one]) for one in asked]:
        wait(futures)
    print(f"    {count} histories, {len(ends)} partitions, {sum(ends.values()):,} records")
    return wanted


def of_command(shell, _):
    rows = shell.json("highwater group describe 'history-*'")
    return {(row["topic"], row["partition"]): row for row in rows}


def of_endpoints(_, nodes):
    groups = (operations.get_json(node, "/v1/groups?limit=1000")["groups"] for node in nodes)
    rows = (row for some in groups for group in some for row in group["committed"])
    return {(row["topic"], row["partition"]): row for row in rows}


def of_metrics(_, nodes):
    found = {}
    for node in nodes:
        for name, seconds in operations.samples(operations.get(node, "/metrics"))[0].items():
            if name.startswith("highwater_group_lag_seconds"):
                _, topic, partition = name.split('"')[1::2]
                found[topic, int(partition)] = {"lag_ms": round(seconds * 1000)}
    return found


def of_list(shell, _):
    return {row["group"]: row for row in shell.json("highwater group list 'history-*'")}


def compare(shell, nodes, wanted):
    oldest = {}
    for (topic, _), timestamp in wanted.items():
        oldest[topic] = min(filter(None, (oldest.get(topic), timestamp)), default=None)
    for ask, truth in (
        (of_endpoints, wanted), (of_metrics, wanted), (of_command, wanted), (of_list, oldest),
    ):
        before_ms, found, after_ms = now_ms(), ask(shell, nodes), now_ms()
        assert found.keys() == truth.keys(), f"{ask.__name__}: {found.keys() ^ truth.keys()}"
        for at, timestamp in truth.items():
            row, told = found[at], f"{ask.__name__}: {at} has {found[at]}, not {timestamp}"
            least, most = (max(ms - (timestamp or ms), 0) for ms in (before_ms, after_ms))
            assert row.get("next_timestamp", timestamp) == timestamp, told
            assert row["lag_ms"] is not None and least <= row["lag_ms"] <= most, told


def test_lag_in_time_agrees_with_brute_force_also_after_a_restart(args):
    with on_a_node(args) as (shell, broker):
        wanted = make_histories(broker.address, HISTORIES, args.seed)
        compare(shell, [broker], wanted)
        broker.stop()
        broker.start_again()
        shell.run("highwater group list")
        compare(shell, [broker], wanted)


def test_lag_in_time_agrees_with_brute_force_on_a_cluster(args):
    with on_a_cluster(args) as (shell, cluster):
        wanted = make_histories(cluster.address, HISTORIES_OF_A_CLUSTER, args.seed)
        compare(shell, cluster.nodes.values(), wanted)
