"""Large nodes, and clusters of unequal nodes. The shards share the CPUs of this machine, so the
checks count links, records and memory, and measure no speed.
"""

import json
import math
import sys
from argparse import Namespace
from collections.abc import Sequence
from pathlib import Path

import pytest

from kit import commands, kafka, messages, operations
from kit.checks import running
from kit.connection import Connection
from kit.highwater import Highwater
from kit.records import record_batch
from kit.topic import Topic
from kit.waiting import until
from timing.restarts import restart
from clusters.seeded_topics import seeded
from clusters.unequal_cluster import UnequalCluster

pytestmark = pytest.mark.gate

SMALL = (
    "first_segment_bytes=65536", "journal_bytes=1048576", "tail_cache_mb=16",
    "frame_bytes_max=2097152", "receive_buffers_mb=4", "compaction_map_bytes=1048576",
)
# Seventy shards on a few CPUs wait for each other.
PATIENT = ("node_timeout_ms=5000", "controller_election_timeout_ms=2000")
SHARDS = 128


def metric(node: Highwater, name: str) -> dict[str, float]:
    """Its samples, by their labels."""
    values, _ = operations.samples(operations.get(node, "/metrics"))
    return {key[len(name):]: it for key, it in values.items() if key.partition("{")[0] == name}


def check_links(cluster: UnequalCluster) -> None:
    """One link for each two overlapping ranges, and the control lane: at most the sum of cores."""
    sizes = {pair: [cluster.sizes[node] for node in pair] for pair in cluster.links()}
    expected = {pair: sum(cores) - math.gcd(*cores) + 1 for pair, cores in sizes.items()}
    until(lambda: cluster.links() == expected, lambda: f"{cluster.links()} links are {expected}")


def serve_through_restarts(cluster: UnequalCluster, partitions: int) -> None:
    topic = Topic(cluster.binary, cluster, "orders", partitions, interval_s=0.3)
    written = []

    def write(stage: str) -> None:
        written.append(stage.encode())
        topic.write(record_batch(written[-1:]))

    write("new")
    check_links(cluster)
    topic.elect_preferred()
    for node, server in cluster.nodes.items():
        led = metric(server, "highwater_partitions_led").values()
        assert len(led) == cluster.sizes[node], led
        assert max(led) - min(led) <= 1, f"the cores of node {node} lead {led}"
    cluster[3].kill()
    write("killed")
    cluster[3].start_again()
    topic.wait_until_in_sync()
    for node in cluster.nodes:
        restart(topic, node)
        write(f"restarted {node}")
    topic.elect_preferred()
    check_links(cluster)
    for partition in range(partitions):
        # A write that was retried may be there twice.
        found = list(dict.fromkeys(topic.read(partition)))
        assert found == written, f"partition {partition} has {found}"
    print(f"    links: {cluster.links()}")


def check_cluster(args: Namespace, directory: Path, sizes: Sequence[int], partitions: int) -> None:
    with UnequalCluster(args.binary, directory, sizes, [*SMALL, *PATIENT]) as cluster:
        try:
            serve_through_restarts(cluster, partitions)
        except BaseException:
            print(cluster.said(), file=sys.stderr)
            raise


def test_nodes_of_3_8_and_16_cores_serve_every_partition(args: Namespace, directory: Path) -> None:
    check_cluster(args, directory, (3, 8, 16), 96)


def test_nodes_of_23_23_and_24_cores_serve_every_partition(
    args: Namespace, directory: Path
) -> None:
    check_cluster(args, directory, (23, 23, 24), 288)


def load_all_pairs_of_shards(node: Highwater) -> None:
    """Connections go to the shards in turn, and each writes to the partitions of all shards."""
    with node.connect(120) as connection:
        kafka.create_topic(connection, "orders", SHARDS)
    batches = dict.fromkeys(range(SHARDS), record_batch([bytes(1000)]))
    for _ in range(SHARDS):
        with node.connect(120) as connection:
            for _ in range(2):
                assert not any(kafka.produce_errors(connection, "orders", batches).values())
    assert list(metric(node, "highwater_records_in_total").values()) == [2 * SHARDS] * SHARDS
    report = commands.output(
        node.binary, "bench", "end-to-end", "--topic", "orders", "--connections", SHARDS,
        "--spread", "round-robin", "--closed-loop", "--in-flight", 16, "--drain-seconds", 120,
        "--json", "--quiet", address=node.address, limit_s=300,
    )
    for series in json.loads(report)["runs"][0]["series"]:
        assert not series["errors"], series["error_examples"]


def test_a_node_of_128_shards_stays_within_its_budget(args: Namespace, directory: Path) -> None:
    sets = [*SMALL, "pin_cores=false", "idle=sleep", "steering=false"]
    try:
        with running(args, directory, cores=SHARDS, sets=sets) as node:
            load_all_pairs_of_shards(node)
            budget = int(sum(metric(node, "highwater_memory_budget_bytes").values()))
            peak = node.resident_bytes_max()
    except Highwater.Failure as failure:
        if "or set fewer cores" in str(failure):
            pytest.skip("too little memory or too few descriptors")
        raise
    print(f"    at most {peak >> 20} MiB resident, of a budget of {budget >> 20} MiB")
    assert peak <= budget


def test_the_cores_of_a_node_share_the_metadata(args: Namespace, directory: Path) -> None:
    settings = {"balancer_mode": "off", "node_timeout_ms": 15_000, "watchdog": "false"}
    elsewhere = [{"partition_index": it, "broker_ids": [1, 2, 3]} for it in range(10)]
    with seeded(args, directory, "", **settings) as cluster:
        cluster.start(1, 2, 3)
        nodes = [cluster.begin(number, "--cores", cores) for number, cores in ((4, 1), (5, 32))]
        for node in nodes:
            node.logs("ready on")
        cluster.wait_until_healthy()
        before = [node.resident_bytes() for node in nodes]

        for step in range(20):
            topics = [
                {"name": f"topic-{step}-{it}", "num_partitions": -1, "replication_factor": -1,
                 "assignments": elsewhere}
                for it in range(100)
            ]
            with Connection.to(cluster[1].address, 120) as link:
                created = messages.call(link, "CreateTopics", 5, timeout_ms=60_000, topics=topics)
            assert not messages.errors(created)
        with Connection.to(nodes[1].address, 120) as link:
            until(lambda: kafka.partition_count(link, "topic-19-99"), "the large node knows all")

        one, many = (node.resident_bytes() - was for node, was in zip(nodes, before, strict=True))
        print(f"20,000 partitions elsewhere: {one >> 20} MiB on one shard, {many >> 20} MiB on 32")
        assert many <= 3 * one + (16 << 20)
