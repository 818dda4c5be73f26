"""No request makes a long turn, in the widest form that a tool or a client sends.

A row is named after its API. It prepares the node, and returns the action to measure.
"""

import contextlib
import time

import pytest

from kit import groups, messages, operations, records
from kit.checks import running
from kit.messages import SCHEMAS
from kit.waiting import until
from tail import crowded_node, many_topics, test_admin_turns
from tail.crowded_node import MEMBERS, NUMBERS, TIMEOUT_MS, TOPICS, CrowdedNode, offsets, version_of
from tail.turn_meter import ATTEMPTS, MARKS, check, turn_meter

pytestmark = MARKS
# The topics of one busy client: 1,000 partitions on this core.
CLIENT_TOPICS = 100
ANY, BROKER_SETTINGS = 1, 1
INVALID_TXN_STATE, SECURITY_DISABLED, GROUP_ID_NOT_FOUND = 48, 54, 69

# test_turns.py measures these.
TOPIC_CHANGES = {"CreatePartitions", "CreateTopics", "DeleteTopics", "IncrementalAlterConfigs"}
# These change the cluster, need a bucket, or deliver the records of a queue.
WITHOUT_ROW = {
    "AcceptBucketLoss", "AttachTopic", "ClaimBucket", "PurgeBucket", "UnregisterBroker",
    "EraseCopies", "UpdateFeatures",
    "InspectBucket", "InspectRestore", "ListArchivedTopics", "ShareAcknowledge", "ShareFetch",
}

# These requests are one step, whose cost grows with the entries that the client lists. Each row has
# the entries that must fit into one turn, and those that it sends. It may do that much more.
# docs/internals/broker.md has the reasons.
WIDE_ROWS = {
    "Produce of 1,000 batches": (500, 1000),
    "Fetch of all partitions": (5000, 20_000),
    "OffsetCommit of a full batch": (2500, 10_000),
    "OffsetFetch of all partitions by name": (10_000, 20_000),
    "AlterShareGroupOffsets": (500, 1000),
    "SyncGroup": (500, MEMBERS),
}
# A known long turn: a connection's first fetch of a partition allocates its subscription and its
# watch in the fetch's one step. These are the partitions of such a fetch, and the bytes of each.
FIRST_FETCHES = {"Fetch": 5000, "Fetch of all partitions": 20_000}
FIRST_FETCH_BYTES = 1100


def repeat(fields=lambda _: {}, errors=()):
    """A row that sends the same request in each attempt."""

    def prepare(node, api):
        schema, version = SCHEMAS[api], version_of(api)
        request = schema.key, version, schema.body(version, fields(node))

        def attempt(number):
            response = node.connection.call(*request)
            # Parsing a wide response takes long, and all of them are alike.
            if number == 0:
                assert messages.errors(schema.parse(version, response)) <= set(errors)

        return attempt

    return prepare


def each(fields):
    """A row whose request uses up what it names. `fields` gets a new name for each attempt."""

    def prepare(node, api):
        requests = [fields(node, f"{api}-{time.monotonic_ns()}") for _ in range(ATTEMPTS)]
        return lambda attempt: node.call(api, **requests[attempt])

    return prepare


def topics(node, count=TOPICS, **fields):
    """Topics under the field names of all APIs. With `fields` a partition is a structure."""
    rows = [{"partition": it, "partition_index": it, "index": it, **fields} for it in NUMBERS]
    lists = ["partitions", "partition_indexes", "partition_data"]
    partitions = dict.fromkeys(lists, rows if fields else NUMBERS)
    # Clients keep them in hash tables.
    names = sorted(node.topics[:count], key=lambda it: it[::-1])
    return [{"name": it, "topic": it, "topic_name": it, **partitions} for it in names]


def log_in(node, api):
    def attempt(_):
        with node.broker.connect() as connection:
            messages.call(connection, api, 1, mechanism="PLAIN")

    return attempt


def fetch(count, **fields):
    return repeat(lambda node: {
        "topics": topics(node, count, partition_max_bytes=1 << 20), "max_wait_ms": 20,
        "min_bytes": 1, **fields,
    })


def fetch_offsets(count):
    return repeat(lambda node: {
        "groups": [{"group_id": "wide", "topics": topics(node, count)}], "require_stable": True,
    })


def produce(count):
    return repeat(lambda node: {
        "acks": -1, "timeout_ms": TIMEOUT_MS,
        "topic_data": topics(node, count, records=records.record_batch()),
    })


def incremental_fetch(node, api):
    session = node.call(api, topics=topics(node, partition_max_bytes=1 << 20), session_epoch=0)
    return lambda attempt: node.call(api, session_id=session["session_id"], max_wait_ms=20,
                                     min_bytes=1, session_epoch=attempt + 1)


def open_transaction(node, name):
    producer = node.producer(name)
    node.call("AddPartitionsToTxn", **producer, topics=topics(node, CLIENT_TOPICS))
    return producer


def group_with_offsets(node, name):
    request = {"group_id": name, "topics": offsets(node.topics[:CLIENT_TOPICS])}
    node.call("OffsetCommit", **request)
    return request


def idle_groups(node, name):
    names = [f"{name}-{it}" for it in range(500)]
    node.commit(names)
    return {"groups_names": names}


def share_offsets(node, name="queue"):
    request = {"group_id": name, "topics": topics(node, CLIENT_TOPICS, start_offset=0)}
    node.call("AlterShareGroupOffsets", **request)
    return request


def replace_member(node, api):
    kind = node.large_group(api.removesuffix("GroupHeartbeat"))

    def replace(attempt):
        node.call(api, group_id=kind, member_id=f"{attempt:021}A", member_epoch=-1)
        node.join(kind, [MEMBERS + attempt])
        # The assignor runs in the background, and to ask for its result would be measured too.
        time.sleep(1)

    return replace


def classic(action):
    def prepare(node, _):
        group = node.classic
        return lambda _: action(group)

    return prepare


def rebalance(group):
    group.join()
    group.sync()


def leave(node, api):
    members = [{"member_id": it} for it in node.classic.members]
    return lambda attempt: node.call(api, group_id=node.classic.NAME,
                                     members=members[attempt::ATTEMPTS])


ROWS = {
    "ApiVersions": repeat(lambda _: {"client_software_name": "a", "client_software_version": "1"}),
    "SaslHandshake": log_in,
    "SaslAuthenticate": log_in,
    "DescribeCluster": repeat(),
    "DescribeHealth": repeat(),
    "DescribeQuorum": repeat(lambda _: {
        "topics": [{"topic_name": "__cluster_metadata", "partitions": [{}]}],
    }),
    "DescribeAcls": repeat(lambda _: dict.fromkeys(
        ["resource_type_filter", "pattern_type_filter", "operation", "permission_type"], ANY,
    ), [SECURITY_DISABLED]),
    "DescribeClientQuotas": repeat(),
    "DescribeUserScramCredentials": repeat(),

    "Metadata": repeat(lambda node: {"topics": topics(node)}),
    "DescribeTopicPartitions": repeat(lambda node: {"topics": topics(node)}),
    "DescribeConfigs": repeat(lambda node: {"resources": [
        it | {"configuration_keys": ["retention.ms"]} for it in many_topics.resources(node.topics)
    ]}),
    "ListConfigResources": repeat(),
    "ListPartitionReassignments": repeat(),
    "ListPartitionReassignments by name": repeat(lambda node: {"topics": topics(node)}),
    "ElectLeaders of all partitions": repeat(lambda _: {"topic_partitions": None}),
    "DescribeLogDirs": repeat(lambda node: {"topics": topics(node)}),
    "AlterReplicaLogDirs": repeat(lambda node: {
        "dirs": [{"path": node.broker.data_dir, "topics": topics(node)}],
    }),
    "ListOffsets": repeat(lambda node: {"topics": topics(node, timestamp=-1)}),
    "ListOffsets by time": repeat(lambda node: {"topics": topics(node, timestamp=1)}),
    "OffsetForLeaderEpoch": repeat(lambda node: {"topics": topics(node, leader_epoch=0)}),
    "DescribeProducers": repeat(lambda node: {"topics": topics(node)}),
    "DeleteRecords": repeat(lambda node: {"topics": topics(node, CLIENT_TOPICS, offset=0)}),
    "PreviewDeletion": repeat(lambda node: {"name": node.topics[0]}),
    "PreviewDeletion of a default": repeat(lambda _: {
        "action": BROKER_SETTINGS, "settings": [{"key": "log.retention.ms", "value": "1000"}],
    }),
    "Fetch": fetch(500),
    "Fetch of all partitions": fetch(TOPICS),
    "Fetch that opens a session": fetch(CLIENT_TOPICS, session_epoch=0),
    "Fetch in a session of all partitions": incremental_fetch,

    "FindCoordinator": repeat(lambda node: {"coordinator_keys": node.groups}),
    "ListGroups": repeat(),
    "DescribeGroups": repeat(lambda node: {"groups": node.groups}),
    "OffsetFetch of all groups": repeat(lambda node: {
        "groups": [{"group_id": it} for it in node.groups],
    }),
    "OffsetFetch of a wide group": repeat(lambda _: {"groups": [{"group_id": "wide"}]}),
    "OffsetFetch by name": fetch_offsets(1000),
    "OffsetFetch of all partitions by name": fetch_offsets(TOPICS),
    "OffsetCommit": repeat(lambda node: {"group_id": "busy", "topics": offsets(node.topics[:250])}),
    "OffsetCommit of a full batch": repeat(lambda node: {
        "group_id": "wide", "topics": offsets(node.topics[::2]),
    }),
    "OffsetDelete": each(group_with_offsets),
    "DeleteGroups": each(idle_groups),
    "AlterShareGroupOffsets": repeat(share_offsets),
    "DescribeShareGroupOffsets": repeat(lambda node: {
        "groups": [{"group_id": share_offsets(node)["group_id"]}],
    }),
    "DeleteShareGroupOffsets": each(share_offsets),

    "JoinGroup": classic(lambda group: group.join()),
    "SyncGroup": classic(rebalance),
    "Heartbeat": classic(lambda group: group.call_all("Heartbeat")),
    "DescribeGroups of a large group": repeat(lambda node: {"groups": [node.classic.NAME]}),
    "LeaveGroup": leave,

    "ListTransactions": repeat(),
    "DescribeTransactions": repeat(lambda node: {"transactional_ids": node.ids}),
    "InitProducerId": repeat(lambda node: {
        "transactional_id": node.ids[0], "transaction_timeout_ms": TIMEOUT_MS,
    }),
    "AddPartitionsToTxn": each(lambda node, name: {
        **node.producer(name), "topics": topics(node, CLIENT_TOPICS),
    }),
    "AddOffsetsToTxn": each(lambda node, name: open_transaction(node, name) | {"group_id": name}),
    "TxnOffsetCommit": each(lambda node, name: {
        **node.producer(name), **group_with_offsets(node, name),
    }),
}
for _kind in ("Consumer", "Share", "Streams"):
    ROWS |= {
        f"{_kind}GroupHeartbeat": replace_member,
        f"{_kind}GroupDescribe": repeat(lambda node: {"group_ids": node.groups},
                                        [GROUP_ID_NOT_FOUND]),
        f"{_kind}GroupDescribe of a large group": repeat(
            lambda node, kind=_kind: {"group_ids": [node.large_group(kind)]},
        ),
    }
# These come last, because the flushes of their records would be measured in later rows.
ROWS |= {
    "WriteTxnMarkers": repeat(lambda node: {"markers": [{"topics": topics(node, 1)}]},
                              [INVALID_TXN_STATE]),
    "Produce": produce(50),
    "Produce of 1,000 batches": produce(CLIENT_TOPICS),
    "EndTxn": each(lambda node, name: open_transaction(node, name) | {"committed": True}),
}


@pytest.fixture(scope="module")
def crowded(args):
    with (
        turn_meter() as meter,
        running(args, cores=1, sets=crowded_node.SETTINGS, environment=meter.environment) as broker,
        contextlib.ExitStack() as stack,
    ):
        yield CrowdedNode(broker, stack), meter


def test_every_api_has_a_row():
    measured = {it.split()[0] for it in ROWS} | set(test_admin_turns.ROWS) | TOPIC_CHANGES
    assert measured == set(SCHEMAS) - WITHOUT_ROW
    assert set(WIDE_ROWS) <= set(ROWS)


@pytest.mark.parametrize("row", ROWS)
def test_a_request_makes_no_long_turn(crowded, row):
    node, meter = crowded
    action = ROWS[row](node, row.split()[0])
    fitting, sent = WIDE_ROWS.get(row, (1, 1))
    worst = meter.measure(node.broker, action)

    if row in FIRST_FETCHES:
        # Only the first attempt may exceed the limit, and only its allocated bytes.
        first, *later = worst.attempts
        assert first.allocated_bytes <= FIRST_FETCHES[row] * FIRST_FETCH_BYTES
        worst = worst._replace(attempts=[first._replace(allocated_bytes=0), *later])
    check(worst, width=sent / fitting)


def test_the_first_assignment_of_a_streams_group_makes_no_long_turn(crowded):
    node, meter = crowded

    def assign(attempt):
        node.join("Streams", range(MEMBERS), f"-{attempt}")
        node.await_tasks(f"Streams-{attempt}")

    check(meter.measure(node.broker, assign))


def test_rewriting_and_loading_offsets_makes_no_long_turn(args):
    def rewrite(_):
        with broker.connect() as connection:
            # A snapshot is due after four times the live records.
            for body in bodies * 6:
                connection.call(schema.key, version, body)

    def load(_):
        broker.stop()
        broker.start_again()
        with broker.connect() as connection:
            # The turns of the startup have ended with the first response.
            messages.call(connection, "ListGroups", 0)
            meter.reset()
            until(lambda: not messages.errors(messages.call(connection, "ListGroups", 0)), "a load")

    sets = ["offsets_topic_partitions=1"]
    with (
        turn_meter() as meter,
        running(args, cores=1, sets=sets, environment=meter.environment) as broker,
    ):
        with broker.connect() as connection:
            names = many_topics.create(connection, 10)
            groups.find_coordinator_error(connection, "first")
            until(lambda: groups.commit(connection, "first", names[0], 0, 0) == 0, "a coordinator")
        schema, version = SCHEMAS["OffsetCommit"], version_of("OffsetCommit")
        requests = [{"group_id": f"group-{it}", "topics": offsets(names)} for it in range(100)]
        bodies = [schema.body(version, it) for it in requests]

        check(meter.measure(broker, rewrite, "rewrite"))
        values, _ = operations.samples(operations.get(broker, "/metrics"))
        assert operations.total(values, "highwater_group_snapshots_total") >= ATTEMPTS
        check(meter.measure(broker, load, "load"))
