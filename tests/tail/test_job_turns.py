"""No background job makes a long turn. Jobs that need the same state share a broker."""

import contextlib
import struct
import time
from pathlib import Path

from kit import bucket, groups, kafka, messages, operations, procedures, queues
from kit.checks import running
from kit.mirrors import Mirror
from kit.procedures import command
from kit.protocol import Api
from kit.records import record_batch
from kit.waiting import until
from tail import many_topics
from tail.turn_meter import ATTEMPTS, MARKS, excess, turn_meter

pytestmark = MARKS
ROUND_S = 0.5
HOUSEKEEPING = f"log_retention_check_interval_ms={int(ROUND_S * 1000)}"
# Six tables, each of which is as full as a table can be.
TABLES, PRODUCERS = 6, 10_000
PIPELINED = 50
TIERED = [f"topic-{it}" for it in range(2000)]


class Node:
    """A broker, and the counts of each job that exceed their limits."""

    def __init__(self, meter, broker, connection):
        self.meter, self.broker, self.connection = meter, broker, connection
        self.excess = {}

    def measure(self, job, action):
        if found := excess(self.meter.measure(self.broker, action, job)):
            self.excess[job] = found

    def watch(self, job, seconds):
        self.measure(job, lambda _: time.sleep(seconds))

    def get(self, *paths):
        for path in paths:
            self.measure(path, lambda _, path=path: operations.get(self.broker, path))

    def call(self, api, /, **request):
        self.measure(api, lambda _: many_topics.call(self.connection, api, 0, **request))

    def metric(self, name):
        return procedures.metric([self.broker], 0, name)

    def pipeline(self, api, version, bodies):
        """Returns the responses."""
        responses = []
        for at in range(0, len(bodies), PIPELINED):
            some = bodies[at:at + PIPELINED]
            for body in some:
                self.connection.send(api, version, body)
            while len(responses) < at + len(some):
                responses += [body for _, body in self.connection.receive()]
        return responses

    def fill(self, topic, partitions):
        for first in range(0, partitions, 10):
            batches = dict.fromkeys(range(first, first + 10), record_batch())
            assert not any(kafka.produce_errors(self.connection, topic, batches).values())


@contextlib.contextmanager
def watched(args, *sets):
    with (
        turn_meter() as meter,
        running(args, cores=1, sets=sets, environment=meter.environment) as broker,
        broker.connect() as connection,
    ):
        node = Node(meter, broker, connection)
        yield node
    assert not node.excess


def scrub(node):
    passes = node.metric("scrub_passes_total")
    command(node.broker, "log", "scrub")
    until(lambda: node.metric("scrub_passes_total") > passes, "a pass", interval_s=0.3)


def switch_ledger(node, topic):
    """Each deletion takes a block of the marks ledger."""

    def generations():
        found = []
        for half in "ab":
            with Path(node.broker.data_dir, f"marks/core-0-0{half}").open("rb") as file:
                found += struct.unpack("<8xQ", file.read(16))
        return found

    def has_switched():
        _, first = kafka.produce(node.connection, topic, record_batch([b""] * 100))
        for offset in range(first, first + 100):
            topics = [{"name": topic, "partitions": [{"partition_index": 0, "offset": offset}]}]
            many_topics.call(node.connection, "DeleteRecords", 1, topics=topics)
        return generations() != before

    before = generations()
    until(has_switched, "the next generation", interval_s=0)


def test_the_jobs_of_many_logs_make_no_long_turn(args):
    with watched(args, HOUSEKEEPING) as node:
        names = many_topics.create(node.connection, 2000)
        node.get("/metrics", "/health", "/ready", "/v1/node", "/v1/cores", "/v1/topics",
                 "/v1/cluster", "/v1/cluster/topics")
        node.watch("housekeeping", ROUND_S)
        node.measure("scrubber", lambda _: scrub(node))
        node.measure("marks ledger", lambda _: switch_ledger(node, names[0]))


def test_the_jobs_of_wide_topics_make_no_long_turn(args):
    with watched(args, "log_cleaner_backoff_ms=100") as node:
        for name in ("wide", "table"):
            many_topics.create_wide(node.connection, name)
        command(node.broker, "config", "set", "table", "cleanup.policy=compact", "--accept-loss")
        node.watch("the cleaner's checks", 0.3)
        node.get("/metrics", "/health", "/v1/topics/wide", "/v1/cluster/topics")


def test_retention_makes_no_long_turn(args):
    partitions = 300
    with watched(args) as node:

        def expire(attempt):
            topic, last = f"old-{attempt}", partitions - 1
            command(node.broker, "config", "set", topic, "retention.ms=1")
            until(lambda: kafka.list_offset(node.connection, topic, last, kafka.EARLIEST), "expiry")
            # Files stay for a second.
            time.sleep(1.1)

        for attempt in range(ATTEMPTS):
            kafka.create_topic(node.connection, f"old-{attempt}", partitions)
            node.fill(f"old-{attempt}", partitions)
        node.measure("retention", expire)


def add_producers(node, ids):
    batches = (record_batch(producer_id=it, producer_epoch=0, base_sequence=0) for it in ids)
    bodies = [kafka.produce_many_body("busy", dict.fromkeys(range(TABLES), it)) for it in batches]
    responses = node.pipeline(Api.PRODUCE, kafka.PRODUCE_VERSION, bodies)
    assert not any(kafka.parse_produce(it)[1] for it in responses)


def test_the_jobs_of_many_producers_make_no_long_turn(args):
    with watched(args, HOUSEKEEPING) as node:

        def roll(partitions):
            batches = dict.fromkeys(range(partitions), record_batch())
            assert not any(kafka.produce_errors(node.connection, "busy", batches).values())
            time.sleep(0.1 + 0.1 * partitions)

        kafka.create_topic(node.connection, "busy", TABLES)
        ids = [kafka.init_producer_id(node.connection)[0] for _ in range(PRODUCERS)]
        add_producers(node, ids)
        node.watch("checks for expiry", ROUND_S)

        command(node.broker, "config", "set", "busy", "segment.ms=100")
        node.measure("one snapshot", lambda _: roll(1))
        node.measure("all snapshots", lambda _: roll(TABLES))
        node.measure("scrubber", lambda _: scrub(node))


def test_forgetting_many_producers_makes_no_long_turn(args):
    with watched(args, HOUSEKEEPING) as node:

        def overflow(partition):
            batch = record_batch(producer_id=ids[-1], producer_epoch=0, base_sequence=0)
            assert kafka.produce(node.connection, "busy", batch, partition)[0] == 0

        kafka.create_topic(node.connection, "busy", TABLES)
        ids = [kafka.init_producer_id(node.connection)[0] for _ in range(PRODUCERS + 1)]
        add_producers(node, ids[:-1])
        node.measure("eviction from a full table", overflow)

        def expire_after(ms):
            configs = [{"name": "producer.id.expiration.ms", "value": str(ms)}]
            cluster = {"resource_type": many_topics.BROKER_RESOURCE, "configs": configs}
            many_topics.call(node.connection, "IncrementalAlterConfigs", 1, resources=[cluster])

        def expire(attempt):
            if attempt:
                expire_after(10**9)
                add_producers(node, ids[:-1])
            node.meter.reset()
            expire_after(1)
            time.sleep(2 * ROUND_S)

        node.measure("expiry", expire)


def test_reporting_many_groups_makes_no_long_turn(args):
    with watched(args) as node:
        many_topics.create_wide(node.connection, "wide")
        until(lambda: groups.find_coordinator_error(node.connection, "all") == 0, "a coordinator")
        until(lambda: groups.commit(node.connection, "all", "wide", 0, 0) == 0, "a commit")
        bodies = [groups.commit_body(f"group-{it}", "wide", it, 0) for it in range(10_000)]
        bodies += [groups.commit_body("all", "wide", it, 0) for it in range(10_000)]
        responses = node.pipeline(Api.OFFSET_COMMIT, groups.COMMIT_VERSION, bodies)
        assert not any(map(groups.commit_error, responses))
        node.get("/metrics", "/v1/groups", "/v1/groups/all", "/v1/cluster/groups")


def test_many_connections_make_no_long_turn(args):
    with watched(args, "connections_max_idle_ms=10000") as node, contextlib.ExitStack() as stack:
        for _ in range(1000):
            kafka.api_versions(stack.enter_context(node.broker.connect()))
        node.get("/metrics", "/v1/connections")
        node.watch("checks for idle connections", 1)


def create_tiered(node, names):
    configs = [{"name": "remote.storage.enable", "value": "true"}]
    shape = {"num_partitions": 10, "replication_factor": -1, "configs": configs}
    topics = [{"name": it, **shape} for it in names]
    many_topics.call(node.connection, "CreateTopics", 4, topics=topics)


@contextlib.contextmanager
def tiered(args, directory, interval_ms):
    sets = bucket.Directory(directory / "bucket").settings()
    with watched(args, *sets, f"tier_upload_interval_ms={interval_ms}") as node:
        for first in range(0, len(TIERED), 100):
            create_tiered(node, TIERED[first:first + 100])
        yield node


def test_many_tiered_logs_make_no_long_turn(args, directory):
    with tiered(args, directory, 600_000) as node:
        node.watch("scans", 1.2)
        node.get("/metrics")


def test_the_requests_about_a_bucket_make_no_long_turn(args, directory):
    with tiered(args, directory, 600_000) as node:

        def attach(attempt):
            many_topics.call(node.connection, "AttachTopic", 0, name=f"view-{attempt}", number=1,
                             partitions=10, replication_factor=-1, until_ms=-1)

        def claim(_):
            owner = messages.call(node.connection, "InspectBucket", 0)["owner"]
            many_topics.call(node.connection, "ClaimBucket", 0, replaces=owner)

        await_catalog(node, TIERED[-1])
        node.call("InspectBucket")
        node.call("InspectRestore", topics=TIERED)
        node.call("ListArchivedTopics", until_ms=-1)
        node.call("AcceptBucketLoss", topic=TIERED[0])
        node.call("PurgeBucket", topic=TIERED[0])
        node.measure("AttachTopic", attach)
        node.measure("ClaimBucket", claim)


def test_the_start_and_end_of_tiering_make_no_long_turn(args, directory):
    with watched(args, *bucket.Directory(directory / "bucket").settings()) as node:

        def switch(_):
            for value in ("true", "false"):
                configs = [{"name": "remote.storage.enable", "value": value},
                           {"name": "remote.log.delete.on.disable", "value": "true"}]
                topic = many_topics.resources(["wide"])[0] | {"configs": configs}
                many_topics.call(node.connection, "IncrementalAlterConfigs", 1, resources=[topic])

        many_topics.create_wide(node.connection, "wide")
        node.measure("on and off", switch)


def await_catalog(node, topic):
    request = {"topics": [topic], "until_ms": -1}
    until(lambda: messages.call(node.connection, "ListArchivedTopics", 0, **request)["topics"],
          f"a catalog with {topic}", interval_s=0.3)


def test_uploads_and_checkpoints_make_no_long_turn(args, directory):
    with tiered(args, directory, 2000) as node:

        def take_checkpoint(_):
            """Waits for a whole round with a new cut."""
            assert kafka.produce(node.connection, TIERED[0], record_batch())[0] == 0
            began = time.monotonic()
            until(lambda: time.monotonic() - began > node.metric("tier_checkpoint_age_seconds"),
                  "a checkpoint", limit_s=120, interval_s=0.3)

        def upload(_):
            batch = record_batch([bytes(1000)] * 100)
            wanted = node.metric("tier_uploaded_bytes_total") + 100 * len(batch)
            assert not any(kafka.produce(node.connection, "topic-0", batch)[0] for _ in range(100))
            node.meter.reset()
            until(lambda: node.metric("tier_uploaded_bytes_total") >= wanted, "an upload")

        def publish(attempt):
            create_tiered(node, [f"new-{attempt}"])
            await_catalog(node, f"new-{attempt}")

        await_catalog(node, TIERED[-1])
        node.measure("checkpoints", take_checkpoint)
        node.measure("catalog", publish)
        node.measure("uploads", upload)


def test_queues_make_no_long_turn(args):
    partitions = 1000
    with watched(args) as node:
        kafka.create_topic(node.connection, "jobs", partitions)
        worker = queues.Worker(node.connection, width=partitions)
        assert not worker.take(wait_ms=1000)
        node.watch("idle queues", 1)

        def take(_):
            assert worker.take(partitions)

        def leave(_):
            with node.broker.connect() as connection:
                queues.Worker(connection, width=partitions).take(partitions, wait_ms=200)
            time.sleep(0.1)

        for _ in range(ATTEMPTS + 1):
            node.fill("jobs", partitions)
        node.measure("ShareFetch", take)
        node.measure("a worker joins and leaves", leave)


def test_a_mirror_makes_no_long_turn(args):
    with running(args, cores=1) as source, source.connect() as connection, watched(args) as node:
        names = many_topics.create(connection, 200)
        mirror = Mirror(node.broker, source).create()
        until(lambda: kafka.partition_count(node.connection, names[-1]), "the topics")

        def copy(_):
            batch = record_batch([bytes(1000)] * 100)
            assert not any(kafka.produce(connection, names[0], batch)[0] for _ in range(20))
            mirror.catch_up(names[0])
            time.sleep(1)

        node.measure("copying", copy)
