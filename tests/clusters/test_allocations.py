"""Counts the heap allocations of a replicated produce, on the leader and on both followers.

The count is that of the nodes' core threads, sockets and disks included. Heartbeats and the scrape
allocate regardless of the load, so the count of an idle period of the same length is subtracted.
"""

import argparse
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from kit import kafka, operations, records
from kit.cluster import NODES, Cluster
from kit.topic import Topic

pytestmark = pytest.mark.middle

PRODUCES = 1000
# Marks, index entries and segments allocate once in many requests.
PER_PRODUCE_MAX = 0.2
TAIL_CACHE_MB = 16


def allocations_during(cluster: Cluster, work: Callable[[], object]) -> dict[int, float]:
    def scrape() -> dict[int, float]:
        return {
            node: operations.total(
                operations.samples(operations.get(broker, "/metrics"))[0],
                "highwater_allocations_total",
            )
            for node, broker in cluster.nodes.items()
        }

    before = scrape()
    work()
    return {node: count - before[node] for node, count in scrape().items()}


def allocations_per_produce(
    cluster: Cluster, topic: Topic, partition: int, leader: int
) -> dict[int, float]:
    batch = records.record_batch([bytes(100)])
    with topic.connect(leader) as connection:

        def produce() -> None:
            for _ in range(PRODUCES):
                assert kafka.produce(connection, topic.name, batch, partition)[0] == 0

        began = time.monotonic()
        loaded = allocations_during(cluster, produce)
        seconds = time.monotonic() - began
    idle = allocations_during(cluster, lambda: time.sleep(seconds))
    assert min(idle.values()) > 0, f"the nodes count no allocations: {idle}"
    return {node: round((loaded[node] - idle[node]) / PRODUCES, 3) for node in loaded}


def test_a_replicated_produce_allocates_nothing(args: argparse.Namespace, directory: Path) -> None:
    with Cluster(args.binary, directory, sets=[f"tail_cache_mb={TAIL_CACHE_MB}"]) as cluster:
        # Each node leads one partition, so the active controller is measured in both roles.
        topic = Topic(args.binary, cluster, "orders", partitions=NODES)
        # The caches allocate until they have been filled once.
        topic.write(records.record_batch([bytes(1 << 18)]), times=4 * TAIL_CACHE_MB)
        for partition, placement in topic.placements().items():
            each = allocations_per_produce(cluster, topic, partition, placement.leader)
            print(f"    node {placement.leader} leads; allocations per produce: {each}")
            assert max(each.values()) <= PER_PRODUCE_MAX, f"allowed are {PER_PRODUCE_MAX}"
