"""Restarts and upgrades the nodes of a cluster one after the other, under load.

A round takes all three nodes: SIGTERM, start, wait until it is in sync. The load is librdkafka with
its defaults, a new producer each round. Checked:

  - no send fails
  - every record is at the offset that was acknowledged, and there is none that nobody sent; one may
    be there twice, because librdkafka is not idempotent by default
  - in the end the replicas of each partition are equal, batch by batch
  - after each round, tiered topics have their records, some only in the bucket, and upload more;
    the binary of that round verifies the bucket, and in the end the bucket is restored

A second cluster begins on the last release, and goes to the new binary and back round by round.
In the end `highwater cluster upgrade` makes it final. If that raises the cluster version, it has to
refuse while a node is old or gone, and after it the old binary must not become ready.

Printed, and not judged: p99.9 of how long records waited during the rounds, and between them.
TEST_ROUNDS is the number of rounds.
"""

import contextlib
import json
import re
import time

import pytest

from clusters import replicas
from clusters.unequal_cluster import UnequalCluster
from compatibility.releases import LAST
from kit import machine
from kit.cluster import NODES
from kit.records import record_batch
from kit.topic import Topic
from tiering.tiered_history import History
from timing.producers import Producer, during, librdkafka, waited_ms
from timing.restarts import restart, roll

pytestmark = pytest.mark.gate

TOPIC, PARTITIONS = "orders", 18
# Both releases have to agree on the core of each partition, on nodes of any size.
CORES = (1, 2, 3)
ALL_REPLICAS = f"min.insync.replicas={NODES}"
QUIET_S = 1
UPGRADE = ("cluster", "upgrade")
END_S, REJECTED_S = 30, 10


class Load:
    """The records of all rounds."""

    def __init__(self, topic, history):
        self.topic, self.history, self.records = topic, history, []

    def around(self, do, *arguments):
        """Does something under load; the records of a quiet time before it, and its own."""
        # A client avoids a node for longer each time that it sees it go (reconnect.backoff.ms).
        with Producer(librdkafka, self.topic) as producer:
            (quiet,) = during({TOPIC: producer}, time.sleep, QUIET_S).values()
            (busy,) = during({TOPIC: producer}, do, *arguments).values()
        records = producer.told().records
        failed = [one for one in records if one.error]
        assert not failed, f"{len(failed)} sends failed, the first: {failed[0]}"
        self.records += records
        self.history.require_kept(self.topic.cluster[1])
        return quiet, busy

    def check(self):
        """Reads everything; how many records are there once more."""
        stored = [list(map(int, self.topic.read(one))) for one in range(PARTITIONS)]
        for one in self.records:
            found = stored[one.partition][one.offset : one.offset + 1]
            assert found == [one.due_ns], f"{one} was acknowledged; there is {found or 'nothing'}"
        for partition, values in enumerate(stored):
            sent = {one.due_ns for one in self.records if one.partition == partition}
            assert set(values) == sent, f"nobody sent {set(values) - sent} to partition {partition}"
        return sum(map(len, stored)) - len(self.records)


@contextlib.contextmanager
def loaded(args, program):
    """The load of a new cluster of `program`, all of whose records are checked at the end."""
    with (
        machine.directory("rolling", keep_failed=True) as directory,
        UnequalCluster(program, directory, CORES, History(directory / "bucket").sets) as cluster,
    ):
        # What reads the directories in the end.
        cluster.binary = args.binary
        history = History(directory / "bucket")
        history.create(cluster[1])
        history.commit(cluster[1])
        load = Load(Topic(args.binary, cluster, TOPIC, PARTITIONS), history)
        yield load
        twice = load.check()
        replicas.wait_until_equal(cluster, TOPIC)
        cluster.stop()
        replicas.compare(cluster, TOPIC, PARTITIONS)
        history.require_restorable(args.binary)
    print(f"  {len(load.records)} records: none failed, none lost, {twice} twice, replicas equal")


def run_rounds(load, rounds, turns):
    """`turns` are pairs of what a round is called and its binary."""
    quiet, busy = [], []
    for number in range(rounds):
        what, program = turns[number % len(turns)]
        before, records = load.around(roll, load.topic, program)
        quiet += before
        busy += records
        longest_ms = waited_ms(records, 100)
        print(f"  round {number + 1}: {what}, longest wait {longest_ms:.0f} ms", flush=True)
    busy_ms, quiet_ms = waited_ms(busy, 99.9), waited_ms(quiet, 99.9)
    print(f"  p99.9 {busy_ms:.1f} ms, quiet {quiet_ms:.1f} ms: {busy_ms / quiet_ms:.1f} times")


def test_rolling_restarts(args, size):
    with loaded(args, args.binary) as load:
        run_rounds(load, size("TEST_ROUNDS", 2, 2), [("restart", args.binary)])


@pytest.mark.needs(LAST)
def test_rolling_upgrades(args, size):
    with loaded(args, LAST.binary) as load:
        turns = [("old to new", args.binary), ("new to old", LAST.binary)]
        # An odd number ends with the new one.
        run_rounds(load, size("TEST_ROUNDS", 2, 2) | 1, turns)
        # Until the upgrade is final, the old release can also restore what the new one uploads.
        cluster = load.topic.cluster
        cluster.stop()
        load.history.require_restorable(LAST.binary)
        cluster.start_again(list(cluster.nodes))
        load.topic.wait_until_in_sync()

        load.around(finalise, args, load.topic, NODES)


def finalise(args, topic, node):
    """All nodes are new when it begins."""
    server = topic.cluster[node]

    def upgrade(*words):
        # The coordinator may still have to hear of the last start.
        told = server.attempt(lambda: topic.command(*UPGRADE, "--json", *words), "upgrade", END_S)
        return json.loads(told)

    planned = upgrade("--dry-run")
    if planned["from"] == planned["to"]:
        print(f"  both binaries have cluster.version {planned['to']}: nothing to make final")
        return
    restart(topic, node, LAST.binary)
    check_upgrade_is_refused(topic, node)
    restart(topic, node, args.binary)
    server.stop()
    topic.wait_until_missed(node)
    check_upgrade_is_refused(topic, node)
    server.start_again()
    topic.wait_until_in_sync()
    done = upgrade()
    assert done == planned | {"dry_run": False}, f"planned was {planned}, done {done}"
    # A node that knows of a later topic knows of the upgrade.
    later = Topic(args.binary, topic.cluster, "later", PARTITIONS, configs=[ALL_REPLICAS])
    later.write(record_batch())
    server.stop()
    check_start_is_refused(server, LAST.binary)
    server.binary = args.binary
    server.start_again()
    topic.wait_until_in_sync()
    print(f"  cluster.version from {done['from']} to {done['to']}; the old binary serves no more")


def check_upgrade_is_refused(topic, node):
    said = topic.command(*UPGRADE, code=1)
    assert re.search(rf"(?i)\b(node|broker)s? {node}\b", said), f"node {node} is not named: {said}"


def check_start_is_refused(server, old):
    """It exits, or the other nodes reject it and it never becomes ready."""
    server.binary, server.START_S = old, REJECTED_S
    try:
        server.start_again()
    except server.Failure:
        said = server.output.tail()
    else:
        raise AssertionError("the old binary serves clients")
    finally:
        del server.START_S
    reasons = ("newer version", "speaks versions", "says format version")
    assert any(reason in said for reason in reasons), f"the old binary gave no reason:\n{said}"
