"""Until an upgrade is final, the last release has to load this one's snapshots of the metadata."""

import re

import pytest

from compatibility.releases import LAST
from kit import messages
from kit.cluster import Cluster
from kit.metadata_snapshots import cause_snapshot, change_quotas
from kit.procedures import command, wait_until_whole

pytestmark = [pytest.mark.gate, pytest.mark.needs(LAST)]
# A snapshot divides a topic after every 128 partitions.
PARTITIONS, MOVED = 300, (127, 128, 299)
METADATA_START = re.compile(r"topic_id=_{21}w .* log_start=(\d+)")


def start_with(cluster, binary):
    cluster.binary = binary
    for node in cluster.nodes.values():
        node.binary = binary
    cluster.start_again(list(cluster.nodes))
    wait_until_whole(cluster)


def replicas(node):
    with node.connect() as connection:
        (topic,) = messages.call(connection, "Metadata", 4, topics=[{"name": "wide"}])["topics"]
    return {it["partition_index"]: it["replica_nodes"] for it in topic["partitions"]}


def shorten_metadata_log(cluster):
    users = [str(it) for it in range(500)]
    with cluster[1].connect() as connection:
        cause_snapshot(cluster, connection, users)
        # Meanwhile the nodes delete the records before it.
        for _ in range(2):
            change_quotas(connection, users)


def test_the_last_release_loads_the_snapshot_of_a_wide_topic(args, path):
    with Cluster(LAST.binary, path) as cluster:
        command(cluster, "topic", "create", "wide", "-p", PARTITIONS)
        for partition in MOVED:
            command(cluster, "produce", "wide", "--partition", partition, "-m", partition)
            command(cluster, "partition", "move", "wide", partition, "--to", "3,1")

        cluster.stop()
        start_with(cluster, args.binary)
        shorten_metadata_log(cluster)
        placed = replicas(cluster[1])
        assert len(placed) == PARTITIONS
        assert [placed[it] for it in MOVED] == [[3, 1]] * len(MOVED)

        cluster.stop()
        for data_dir in cluster.data_dirs:
            checkpoint = command(cluster, "log", "dump", data_dir / "checkpoint")
            assert int(METADATA_START.search(checkpoint)[1]) > 0, "the snapshot replaces nothing"

        start_with(cluster, LAST.binary)
        for node in cluster.nodes.values():
            assert replicas(node) == placed
        assert command(cluster, "consume", "wide", "-o", ":end").count("\n") == len(MOVED)
