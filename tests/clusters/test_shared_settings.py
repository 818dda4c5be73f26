"""Defaults differ between nodes: nothing is deleted, and no topic gets too few replicas."""

import json
import time
from pathlib import Path

import pytest

from clusters.cluster_load import TOPIC, command
from kit.cluster import Cluster
from kit.operations import get
from kit.procedures import restart
from kit.waiting import until

pytestmark = pytest.mark.middle

SHORT = ("topic.retention.ms=1", "log_retention_check_interval_ms=50")


def partition(cluster):
    return json.loads(command(cluster, "topic", "describe", TOPIC, "--json"))["partitions"][0]


def log_start(cluster):
    return partition(cluster)["log_start"]


def health(node):
    return get(node, "/health")


def restart_with(cluster, node, sets):
    cluster[node].sets = [*cluster[node].sets, *sets]
    restart(cluster, node)


def test_a_shorter_retention_applies_only_when_all_nodes_have_it(args, directory):
    with Cluster(args.binary, Path(directory)) as cluster:
        command(cluster, "topic", "create", TOPIC)
        command(cluster, "produce", TOPIC, "-m", "kept")
        preferred, *others = partition(cluster)["replicas"]
        restart_with(cluster, preferred, SHORT)

        def leads():
            command(cluster, "partition", "elect-leaders")
            return partition(cluster)["leader"] == preferred

        until(leads, "the node with the short retention leads")
        time.sleep(2)
        assert command(cluster, "consume", TOPIC, "-o", ":end").split() == ["kept"]
        for node in cluster.nodes.values():
            until(lambda node=node: "log.retention.ms" in health(node), "it reports the difference")
        for node in others:
            restart_with(cluster, node, SHORT)
        until(lambda: log_start(cluster) == 1, "retention deletes the record")
        until(lambda: "log.retention.ms" not in health(cluster[1]), "no difference is left")


def test_a_removed_node_does_not_lower_the_default_replication_factor(args, directory):
    with Cluster(args.binary, Path(directory)) as cluster:
        cluster[3].stop()
        command(cluster, "cluster", "remove", "3", "--yes")
        described = command(cluster, "config", "describe", "--broker", "1", "--all").splitlines()
        assert ["default.replication.factor", "3"] in [line.split()[:2] for line in described]
        assert "only 2 of 3 nodes" in command(cluster, "topic", "create", TOPIC, code=1)
        command(cluster, "config", "set", "--all-brokers", "default.replication.factor=2")
        command(cluster, "topic", "create", TOPIC)
        assert sorted(partition(cluster)["replicas"]) == [1, 2]
