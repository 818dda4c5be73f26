"""Takes the nodes of a cluster away under load, one or all, and checks what clients were promised.

Three nodes, a topic with three replicas of each partition. A producer (confluent-kafka with its
defaults, a new one each round) numbers the records of each partition, a group's members read and
commit. By turns a node
that leads, the coordinator, the node that leads least, and all three at once are taken away and
given back. Checked:

  - every acknowledged record is there once, at the offset of its number: none lost, none twice, in
    order
  - a committed offset that was acknowledged is never behind again
  - the group is given every acknowledged record
  - in the end the replicas of each partition are equal, batch by batch

TEST_CLUSTER_ROUNDS is the number of rounds.
"""

import contextlib
import faulthandler
import random
import sys
import time

import pytest
from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient, NewTopic

from clusters import replicas
from groups.group_members import Group, Numbers
from groups.group_promises import check_commits, wait_for_all_records, wait_until_stable
from kit import machine
from kit.cluster import NODES, Cluster
from kit.waiting import until
from suite import needs

TOPIC, PARTITIONS, RECORDS_PER_S = "orders", 4, 1000
TURNS = ("leader", "coordinator", "follower", "all")
ROUND_LIMIT_S = 180
ANSWER_S = 5


class View:
    """What the cluster says of itself."""

    def __init__(self, address, topic):
        self.admin, self.topic = AdminClient({"bootstrap.servers": address, "log_level": 0}), topic

    def create_topic(self, partitions):
        new = NewTopic(self.topic, num_partitions=partitions, replication_factor=NODES)
        self.admin.create_topics([new])[self.topic].result(ANSWER_S)

    def ask(self):
        """(coordinator, {partition: leader}) once every partition has all its replicas."""

        def complete():
            with contextlib.suppress(KafkaException):
                told = self.admin.list_topics(self.topic, timeout=ANSWER_S)
                partitions = told.topics[self.topic].partitions
                in_sync = [len(one.isrs) == NODES and one.leader > 0 for one in partitions.values()]
                if in_sync and all(in_sync) and len(told.brokers) == NODES:
                    return told.controller_id, {p: one.leader for p, one in partitions.items()}
            return None

        return until(complete, "all nodes are there, and all replicas in sync", ROUND_LIMIT_S)


def chosen(turn, rng, coordinator, leaders):
    """The nodes that a round takes away."""
    nodes = list(range(1, NODES + 1))
    if turn == "all":
        return nodes
    if turn == "coordinator":
        return [coordinator]
    leads = {node: list(leaders.values()).count(node) for node in nodes}
    least = min(leads.values())
    if turn == "follower":
        return [rng.choice([node for node in nodes if leads[node] == least])]
    return [rng.choice([node for node in nodes if leads[node] > 0])]


def wait_for_news(numbers, partitions):
    """Until records are acknowledged that were sent from now on."""
    sent = numbers.sent

    def are_there():
        numbers.raise_failure()
        counts = numbers.acknowledged()
        return all(counts[partition] > sent for partition in partitions)

    until(are_there, "new records of every partition are acknowledged", ROUND_LIMIT_S, 0.01)


def run_round(rng, turn, cluster, view, numbers):
    coordinator, leaders = view.ask()
    # A client that has seen a node go avoids it for a while when that is back, longer each time
    # (reconnect.backoff.ms): it was not made for nodes that go every few seconds.
    numbers.renew()
    until(lambda: not numbers.renewing.is_set(), "the producer is done", ROUND_LIMIT_S, 0.01)
    wait_for_news(numbers, leaders)
    time.sleep(rng.uniform(0, 0.5))

    victims = chosen(turn, rng, coordinator, leaders)
    for node in victims:
        cluster[node].kill()
    if turn != "all":
        wait_for_news(numbers, leaders)
    cluster.start_again(victims)
    wait_for_news(numbers, leaders)


def run(rng, rounds, cluster, log_path, cleanup):
    address = cluster.address
    view = View(address, TOPIC)
    view.create_topic(PARTITIONS)
    numbers = Numbers(address, TOPIC, PARTITIONS, RECORDS_PER_S, settings={})
    cleanup.callback(numbers.ending.set)
    group = Group("readers", "eager", address, TOPIC, PARTITIONS, 2, numbers, log_path)
    cleanup.callback(group.stop)
    wait_until_stable(address, group)
    # A leader that goes while librdkafka 2.16 asks it where a partition begins is asked once more
    # when it is back, and that late answer sends the consumer back to the beginning.
    until(group.has_committed, "a commit of every partition is acknowledged", ROUND_LIMIT_S)

    for number in range(rounds):
        # A client that holds Python's lock would stop everything, pytest's time limit included.
        faulthandler.dump_traceback_later(2 * ROUND_LIMIT_S, exit=True, file=sys.__stderr__)
        run_round(rng, TURNS[number % len(TURNS)], cluster, view, numbers)
        check_commits(address, group, TOPIC)
        wait_until_stable(address, group)
        group.raise_failure()

    numbers.stop()
    wait_for_all_records([group], numbers)
    group.stop()
    check_commits(address, group, TOPIC)
    group.raise_failure()
    replicas.wait_until_equal(cluster, TOPIC)
    cluster.stop()
    replicas.compare(cluster, TOPIC, PARTITIONS)


@pytest.mark.default
def test_cluster_kills(args, size):
    with contextlib.ExitStack() as cleanup:
        cleanup.callback(faulthandler.cancel_dump_traceback_later)
        directory = cleanup.enter_context(machine.directory("cluster-kills", keep_failed=True))
        cluster = cleanup.enter_context(Cluster(args.binary, directory))
        print(f"the data and the consumers' log are in {directory}")
        rounds = size("TEST_CLUSTER_ROUNDS", 2, 4)
        run(random.Random(args.seed), rounds, cluster, directory / "readers.log", cleanup)


@pytest.mark.middle
@pytest.mark.needs(needs.EPOLL)
def test_cluster_kills_epoll(args, size):
    test_cluster_kills(args, size)
