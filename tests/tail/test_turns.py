"""The most CPU time that a shard uses between two entries into its ring."""

import contextlib
from functools import partial

import pytest

from kit import commands, operations
from kit.checks import running
from tail import many_topics
from tail.turn_meter import ATTEMPTS, MARKS, TURN_MS_MAX, turn_meter

pytestmark = MARKS


@pytest.fixture
def node(args):
    """A broker, and a function that returns the longest turn of an action in milliseconds."""
    with (
        turn_meter(args.binary) as meter,
        running(args, cores=1, environment=meter.environment) as broker,
    ):
        yield broker, partial(meter.longest_ms, broker)


@pytest.mark.parametrize(
    ("api", "clients"),
    [("Metadata", 1), ("Metadata", 20), ("DescribeConfigs", 1), ("DescribeLogDirs", 1)],
)
def test_describing_all_topics_makes_no_long_turn(node, api, clients):
    broker, longest_ms = node
    with contextlib.ExitStack() as stack:
        connections = [stack.enter_context(broker.connect()) for _ in range(clients)]
        resources = many_topics.resources(many_topics.create(connections[0], 2000))

        def describe(_):
            for connection in connections:
                many_topics.send(connection, api, 4, resources=resources, topics=None)
            for connection in connections:
                connection.receive()

        assert 0 < longest_ms(describe) <= TURN_MS_MAX


def test_listing_all_offsets_makes_no_long_turn(node):
    broker, longest_ms = node
    latest = [
        {"partition_index": it, "current_leader_epoch": -1, "timestamp": -1}
        for it in range(many_topics.PARTITIONS)
    ]
    with broker.connect() as connection:
        topics = [{"name": it, "partitions": latest} for it in many_topics.create(connection, 2000)]

        def list_offsets(_):
            many_topics.call(connection, "ListOffsets", 6, topics=topics)

        assert 0 < longest_ms(list_offsets) <= TURN_MS_MAX


@pytest.mark.parametrize("creates", [False, True])
def test_describing_a_wide_topic_makes_no_long_turn(node, creates):
    broker, longest_ms = node
    with broker.connect() as connection:
        many_topics.create_wide(connection, "wide")

        def describe(attempt):
            topics = [{"name": "wide"}] + [{"name": f"new-{attempt}"}] * creates
            many_topics.call(connection, "Metadata", 4, topics=topics,
                             allow_auto_topic_creation=True)

        assert 0 < longest_ms(describe) <= TURN_MS_MAX


def test_creating_and_deleting_a_wide_topic_makes_no_long_turn(node):
    broker, longest_ms = node
    with broker.connect() as connection:

        def create(attempt):
            many_topics.create_wide(connection, f"wide-{attempt}")

        def delete(attempt):
            many_topics.call(connection, "DeleteTopics", 4, topic_names=[f"wide-{attempt}"])

        assert 0 < longest_ms(create) <= TURN_MS_MAX
        assert 0 < longest_ms(delete) <= TURN_MS_MAX


def test_a_changed_default_makes_no_long_turn(node):
    broker, longest_ms = node
    cluster = {"resource_type": many_topics.BROKER_RESOURCE, "resource_name": ""}
    with broker.connect() as connection:
        many_topics.create(connection, 2000)

        def change(attempt):
            configs = [{"name": "log.retention.ms", "value": str(10**9 + attempt)}]
            resources = [{**cluster, "configs": configs}]
            many_topics.call(connection, "IncrementalAlterConfigs", 1, resources=resources)

        assert 0 < longest_ms(change) <= TURN_MS_MAX


def test_metrics_of_many_topics_make_no_long_turn(node):
    broker, longest_ms = node
    with broker.connect() as connection:
        many_topics.create(connection, 2000)
    assert 0 < longest_ms(lambda _: operations.get(broker, "/metrics")) <= TURN_MS_MAX


def test_compaction_makes_no_long_turn(args, node):
    broker, longest_ms = node
    lines = "".join(f"key-{it % 100_000}:{it:080}\n" for it in range(300_000))

    def highwater(words, **options):
        commands.output(args.binary, *words.split(), address=broker.address, **options)

    def compact(attempt):
        highwater(f"config set table-{attempt} cleanup.policy=compact")
        highwater(f"topic compact table-{attempt}")

    for attempt in range(ATTEMPTS):
        highwater(f"topic create table-{attempt} -p 1 --config segment.bytes={4 << 20}")
        highwater(f"produce table-{attempt} -K :", stdin=lines)
    assert 0 < longest_ms(compact) <= TURN_MS_MAX
