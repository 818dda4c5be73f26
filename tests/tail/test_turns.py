"""Changes and descriptions of many partitions make no long turn."""

import contextlib
import time
from collections import Counter
from functools import partial

import pytest

from kit import commands, machine, messages, operations
from kit.checks import running
from kit.cluster import Cluster
from kit.procedures import wait_until_whole
from kit.waiting import until
from tail import many_topics
from tail.turn_meter import ATTEMPTS, MARKS, check, turn_meter

pytestmark = MARKS
# The balancer surveys 20,000 partitions within this time of a change.
SURVEY_SECONDS = 3
# After a failover the new leaders report the replicas that are not in sync.
REPORT_SECONDS = 5
# These only end a test that hangs. A busy machine has to pass.
FAILOVER_LIMIT_S = WIDE_CHANGE_LIMIT_S = 180


@pytest.fixture
def node(args):
    """A broker, and a function that measures an action."""
    with (
        turn_meter() as meter,
        running(args, cores=1, environment=meter.environment) as broker,
    ):
        yield broker, partial(meter.measure, broker)


@pytest.fixture
def cluster(args):
    """Three nodes, and a meter for the turns of all of them."""
    with turn_meter() as meter, machine.directory("turns") as directory:
        places = meter.places()
        with Cluster(args.binary, directory, sets=["balancer_delay_ms=1000"], places=places) as it:
            yield it, meter


@pytest.fixture
def member(cluster):
    """As `node`, in a cluster."""
    nodes, meter = cluster
    return nodes[1], partial(meter.measure, nodes[1])


@pytest.mark.parametrize(
    ("api", "clients"),
    [("Metadata", 1), ("Metadata", 20), ("DescribeConfigs", 1), ("DescribeLogDirs", 1)],
)
def test_describing_all_topics_makes_no_long_turn(node, api, clients):
    broker, measure = node
    with contextlib.ExitStack() as stack:
        connections = [stack.enter_context(broker.connect()) for _ in range(clients)]
        resources = many_topics.resources(many_topics.create(connections[0], 2000))

        def describe(_):
            for connection in connections:
                many_topics.send(connection, api, 4, resources=resources, topics=None)
            for connection in connections:
                connection.receive()

        check(measure(describe))


def test_listing_all_offsets_makes_no_long_turn(node):
    broker, measure = node
    latest = [
        {"partition_index": it, "current_leader_epoch": -1, "timestamp": -1}
        for it in range(many_topics.PARTITIONS)
    ]
    with broker.connect() as connection:
        topics = [{"name": it, "partitions": latest} for it in many_topics.create(connection, 2000)]

        def list_offsets(_):
            many_topics.call(connection, "ListOffsets", 6, topics=topics)

        check(measure(list_offsets))


@pytest.mark.parametrize("creates", [False, True])
def test_describing_a_wide_topic_makes_no_long_turn(node, creates):
    broker, measure = node
    with broker.connect() as connection:
        many_topics.create_wide(connection, "wide")

        def describe(attempt):
            topics = [{"name": "wide"}] + [{"name": f"new-{attempt}"}] * creates
            many_topics.call(connection, "Metadata", 4, topics=topics,
                             allow_auto_topic_creation=True)

        check(measure(describe))


def check_changes_of_wide_topics(broker, measure):
    def create(attempt):
        many_topics.create_wide(connection, f"wide-{attempt}")

    def configure(attempt):
        many_topics.set_retention(connection, 10**9, f"wide-{attempt}")

    def delete(attempt):
        many_topics.call(connection, "DeleteTopics", 4, topic_names=[f"wide-{attempt}"])

    with broker.connect(WIDE_CHANGE_LIMIT_S) as connection:
        for change in (create, configure, delete):
            check(measure(change, change.__name__))


def test_creating_configuring_and_deleting_a_wide_topic_makes_no_long_turn(node):
    check_changes_of_wide_topics(*node)


def check_creation_of_topics(broker, measure, count):
    with broker.connect() as connection:

        def create(attempt):
            topics = [{"name": f"topic-{attempt}-{it}", "num_partitions": 10,
                       "replication_factor": -1} for it in range(count)]
            many_topics.call(connection, "CreateTopics", 7, topics=topics)

        check(measure(create))


def test_creating_many_topics_makes_no_long_turn(node):
    check_creation_of_topics(*node, 200)


def test_creating_many_topics_in_a_cluster_makes_no_long_turn(member):
    check_creation_of_topics(*member, 100)


def test_adding_many_partitions_makes_no_long_turn(node):
    broker, measure = node
    with broker.connect() as connection:
        names = many_topics.create(connection, ATTEMPTS)

        def grow(attempt):
            topics = [{"name": names[attempt], "count": 10_000, "assignments": None}]
            many_topics.call(connection, "CreatePartitions", 1, topics=topics)

        check(measure(grow))


def test_a_changed_default_makes_no_long_turn(node):
    broker, measure = node
    with broker.connect() as connection:
        many_topics.create(connection, 2000)
        check(measure(lambda it: many_topics.set_retention(connection, 10**9 + it)))


def test_periodic_work_and_a_changed_default_run_in_slices_in_a_cluster(member):
    broker, measure = member
    with broker.connect() as connection:
        many_topics.create(connection, 2000)

        def await_survey(attempt):
            topic = {"name": f"new-{attempt}", "num_partitions": 3, "replication_factor": -1}
            many_topics.call(connection, "CreateTopics", 4, topics=[topic])
            time.sleep(SURVEY_SECONDS)

        check(measure(await_survey, "survey"))
        check(measure(lambda it: many_topics.set_retention(connection, 10**9 + it), "default"))


def test_the_logs_of_a_wide_topic_change_in_slices_in_a_cluster(member):
    check_changes_of_wide_topics(*member)


def leaders(node):
    with node.connect() as connection:
        return messages.values(messages.call(connection, "Metadata", 4, topics=None), "leader_id")


def test_a_failover_runs_in_slices(cluster):
    nodes, meter = cluster
    with nodes[1].connect() as connection:
        many_topics.create(connection, 2000)

    killed = []

    def restore():
        if killed:
            nodes.start_again([killed.pop()])
        wait_until_whole(nodes)

    def fail_over(_):
        restore()
        time.sleep(SURVEY_SECONDS)

        # A node that returns leads nothing, so each attempt kills the one that leads most.
        ((busiest, _),) = Counter(leaders(nodes[1])).most_common(1)
        others = {1, 2, 3} - {busiest}
        meter.reset()
        nodes[busiest].kill()
        killed.append(busiest)

        # Clients ask for the new leaders at once.
        survivor = nodes[min(others)]
        until(lambda: set(leaders(survivor)) == others, "new leaders", FAILOVER_LIMIT_S, 1)
        time.sleep(REPORT_SECONDS)

    worst = meter.measure(None, fail_over)
    restore()
    check(worst)


def test_metrics_of_many_topics_make_no_long_turn(node):
    broker, measure = node
    with broker.connect() as connection:
        many_topics.create(connection, 2000)
    check(measure(lambda _: operations.get(broker, "/metrics")))


def test_compaction_makes_no_long_turn(args, node):
    broker, measure = node
    lines = "".join(f"key-{it % 100_000}:{it:080}\n" for it in range(300_000))

    def highwater(words, **options):
        commands.output(args.binary, *words.split(), address=broker.address, **options)

    def compact(attempt):
        highwater(f"config set table-{attempt} cleanup.policy=compact --accept-loss")
        highwater(f"topic compact table-{attempt}")

    for attempt in range(ATTEMPTS):
        highwater(f"topic create table-{attempt} -p 1 --config segment.bytes={4 << 20}")
        highwater(f"produce table-{attempt} -K :", stdin=lines)
    check(measure(compact))
