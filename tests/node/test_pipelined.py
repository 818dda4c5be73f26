"""Requests that are sent at once are processed in the order in which they were sent.

Each pair is a request that changes something and one that reads it, both in one send on one
connection: the second has to see what the first did. Every pair runs many times, on partitions of
the connection's own core, of another core, and while connections move between cores.
"""

import struct
from collections import Counter

import pytest

from kit import groups, kafka
from kit.checks import running
from kit.connection import Connection
from kit.encoding import Reader, string
from kit.protocol import Api, Error
from kit.records import record_batch
from kit.waiting import until

pytestmark = pytest.mark.gate

ROUNDS = 20
# Requests after which a connection may move are 32: each partition has it for some moves' worth.
STEERED_ROUNDS, STEERED_TURNS = 60, 6
TIMEOUT = struct.pack(">i", kafka.TIMEOUT_MS)


class Pipelined(Connection):
    """What `first` is given leaves together with the next request, in front of it."""

    def __init__(self, broker):
        super().__init__("127.0.0.1", broker.port)
        self.waiting = []

    def first(self, api_key, version, body, is_answered=True):
        self.waiting.append((*self.frame(api_key, version, body), is_answered))

    def call(self, api_key, version, body):
        self.waiting.append((*self.frame(api_key, version, body), True))
        self.socket.sendall(b"".join(frame for _, frame, _ in self.waiting))
        expected = [correlation for correlation, _, is_answered in self.waiting if is_answered]
        self.waiting = []
        while True:
            for correlation, answer in self.receive():
                assert correlation == expected.pop(0), "answers are not in order"
                if not expected:
                    return answer


# Records of one partition.


class Log:
    """What one partition holds, and the requests that change and read it."""

    def __init__(self, connection, name, partition):
        self.connection, self.name, self.partition = connection, name, partition
        self.start = self.end = self.offset_at(kafka.LATEST)

    def produce(self, acks):
        body = kafka.produce_body(self.name, self.partition, record_batch(), acks)
        self.connection.first(Api.PRODUCE, 8, body, is_answered=acks != 0)
        self.end += 1

    def delete_records(self):
        body = struct.pack(">i", 1) + string(self.name)
        body += struct.pack(">iiq", 1, self.partition, self.end)
        self.connection.first(Api.DELETE_RECORDS, 1, body + TIMEOUT)
        self.start = self.end

    def offset_at(self, timestamp):
        return kafka.list_offset(self.connection, self.name, self.partition, timestamp)

    def latest(self):
        return self.offset_at(kafka.LATEST) == self.end

    def earliest(self):
        return self.offset_at(kafka.EARLIEST) == self.start

    def last_record(self):
        offset = max(self.end - 1, self.start)
        error, end, start, data = kafka.fetch(self.connection, self.name, self.partition, offset)
        return (error, end, start, bool(data)) == (0, self.end, self.start, self.start < self.end)

    def epoch_end(self):
        body = struct.pack(">i", 1) + string(self.name)
        body += struct.pack(">iiii", 1, self.partition, -1, 0)
        answer = self.connection.call(Api.OFFSET_FOR_LEADER_EPOCH, 2, body)
        return struct.unpack_from(">q", answer, len(answer) - 8)[0] == self.end

    def delete_up_to_latest(self):
        body = struct.pack(">i", 1) + string(self.name) + struct.pack(">iiq", 1, self.partition, -1)
        answer = self.connection.call(Api.DELETE_RECORDS, 1, body + TIMEOUT)
        self.start = self.end
        return struct.unpack_from(">qh", answer, len(answer) - 10) == (self.end, 0)


def record_pairs(connection, name, partition, rounds):
    """{pair: how often the second request saw what the first did}"""
    log = Log(connection, name, partition)
    changes = {f"Produce acks={acks}": lambda acks=acks: log.produce(acks) for acks in (0, 1, -1)}
    reads = {
        "ListOffsets latest": log.latest, "Fetch": log.last_record,
        "OffsetForLeaderEpoch": log.epoch_end, "DeleteRecords": log.delete_up_to_latest,
    }
    seen = {}
    for change, begin in changes.items():
        for read, sees in reads.items():
            seen[f"{change}, {read}"] = sum((begin(), sees())[1] for _ in range(rounds))
    for read, sees in {"ListOffsets earliest": log.earliest, "Fetch": log.last_record}.items():
        count = 0
        for _ in range(rounds):
            log.produce(1)
            assert log.latest()
            log.delete_records()
            count += sees()
        seen[f"DeleteRecords, {read}"] = count
    return seen


# Topics.


def retention_of(connection, name):
    body = struct.pack(">ib", 1, 2) + string(name) + struct.pack(">i", 1) + string("retention.ms")
    answer = connection.call(Api.DESCRIBE_CONFIGS, 1, body + b"\0")
    at = answer.index(b"retention.ms") + len("retention.ms")
    return Reader(answer, at).string()


def create(connection, name):
    body = kafka.create_topic_body(name)
    connection.first(Api.CREATE_TOPICS, kafka.CREATE_TOPICS_VERSION, body)


def delete(connection, name):
    body = kafka.delete_topic_body(name)
    connection.first(Api.DELETE_TOPICS, kafka.DELETE_TOPICS_VERSION, body)


def config_pairs(connection, name):
    """Yields what sets a topic's configuration, and whether the request behind it saw that."""
    head = struct.pack(">ib", 1, 2) + string(name) + struct.pack(">i", 1) + string("retention.ms")
    connection.first(Api.INCREMENTAL_ALTER_CONFIGS, 0, head + b"\0" + string("60001") + b"\0")
    yield "IncrementalAlterConfigs", retention_of(connection, name) == "60001"
    connection.first(Api.ALTER_CONFIGS, 1, head + string("60002") + b"\0")
    yield "AlterConfigs", retention_of(connection, name) == "60002"


def topic_pairs(connection, rounds):
    seen = Counter()
    for number in range(rounds):
        name = f"pair-{number}"
        create(connection, name)
        seen["CreateTopics, Metadata"] += kafka.partition_count(connection, name) == 1
        delete(connection, name)
        seen["DeleteTopics, Metadata"] += kafka.partition_count(connection, name) == 0
        create(connection, name)
        seen["CreateTopics, Produce"] += kafka.produce(connection, name, record_batch())[0] == 0
        delete(connection, name)
        error, _ = kafka.list_offset_answer(connection, name, 0, kafka.LATEST)
        seen["DeleteTopics, ListOffsets"] += error == Error.UNKNOWN_TOPIC_OR_PARTITION
        create(connection, name)
        found = kafka.list_offset_answer(connection, name, 0, kafka.LATEST)
        seen["CreateTopics, ListOffsets"] += found == (0, 0)
        body = struct.pack(">i", 1) + string(name) + struct.pack(">ii", 3, -1)
        connection.first(Api.CREATE_PARTITIONS, 1, body + TIMEOUT + b"\0")
        seen["CreatePartitions, Metadata"] += kafka.partition_count(connection, name) == 3
        for change, sees in config_pairs(connection, name):
            seen[f"{change}, DescribeConfigs"] += sees
        delete(connection, name)
        seen["DeleteTopics, CreateTopics"] += kafka.create_topic_error(connection, name) == 0
        delete(connection, name)
        assert kafka.partition_count(connection, name) == 0
    return seen


# Groups.


def group_pairs(connection, name, rounds):
    """Groups of every name are on every core in turn."""
    seen = Counter()

    def commit(group, offset):
        body = groups.commit_body(group, name, 0, offset)
        connection.first(Api.OFFSET_COMMIT, groups.COMMIT_VERSION, body)

    def committed(group):
        error, offsets = groups.offset_fetch(connection, group, name, [0])
        return offsets[0] if error == 0 else f"error {error}"

    def delete_group(group):
        connection.first(Api.DELETE_GROUPS, 1, struct.pack(">i", 1) + string(group))

    def is_served(group):
        is_found = groups.find_coordinator_error(connection, group) == 0
        return is_found and groups.offset_fetch(connection, group, name, [0])[0] == 0

    for number in range(rounds):
        group = f"pair-{number}"
        until(lambda group=group: is_served(group), f"{group} is served", interval_s=0.02)
        commit(group, 5)
        seen["OffsetCommit, OffsetFetch"] += committed(group) == 5
        commit(group, 6)
        commit(group, 7)
        seen["OffsetCommit twice, OffsetFetch"] += committed(group) == 7
        body = string(group) + struct.pack(">i", 1) + string(name) + struct.pack(">ii", 1, 0)
        connection.first(Api.OFFSET_DELETE, 0, body)
        seen["OffsetDelete, OffsetFetch"] += committed(group) == -1
        commit(group, 8)
        seen["OffsetCommit, ListGroups"] += group in groups.list_groups(connection)
        delete_group(group)
        seen["DeleteGroups, ListGroups"] += group not in groups.list_groups(connection)
        commit(group, 9)
        delete_group(group)
        state = groups.describe_group(connection, group)[1]
        seen["OffsetCommit, DeleteGroups, DescribeGroups"] += state == "Dead"
    return seen


def judge(where, seen, rounds):
    wrong = {pair: count for pair, count in seen.items() if count != rounds}
    assert not wrong, f"{where}: seen in so many of {rounds}: {wrong}"
    print(f"    {where}: {len(seen)} pairs, {rounds} times each")


SETS = ["offsets_topic_partitions=4", "group_initial_rebalance_delay_ms=0"]


def test_a_read_sees_the_change_in_front_of_it(args):
    with running(args, sets=[*SETS, "steering=false"]) as broker:
        connection = Pipelined(broker)
        kafka.create_topic(connection, "orders", 2)
        for partition in (0, 1):
            seen = record_pairs(connection, "orders", partition, ROUNDS)
            judge(f"records of partition {partition}, each of another core", seen, ROUNDS)
        judge("topics", topic_pairs(connection, ROUNDS), ROUNDS)
        judge("groups", group_pairs(connection, "orders", ROUNDS), ROUNDS)


def test_connections_that_move_keep_the_order(args):
    with running(args, sets=[*SETS, "log_level=debug"]) as broker:
        connection = Pipelined(broker)
        kafka.create_topic(connection, "orders", 2)
        for turn in range(STEERED_TURNS):
            seen = record_pairs(connection, "orders", turn % 2, STEERED_ROUNDS)
            judge(f"turn {turn}", seen, STEERED_ROUNDS)
        moves = sum("connection moves" in line for line in broker.log)
        assert moves >= STEERED_TURNS - 1, f"the connection moved {moves} times"
