"""Kafka's own tools describe a cluster rightly and change it, while records are produced and nodes
are killed, join, restart and leave. In the end every record is there once, and the replicas on the
disks are equal batch by batch, which stands for kafka-replica-verification.
"""

import json
import re
import shutil

import pytest

from clients import install
from clusters import replicas
from clusters.cluster_load import TOPIC, check_records
from kafka_tools.cluster_calls import Tools, wait
from kafka_tools.side import Side
from kit import procedures
from kit.cluster import NODES, Cluster
from kit.numbered_lines import NumberedLines
from kit.procedures import FOURTH
from suite import needs

pytestmark = [pytest.mark.gate, pytest.mark.needs(*needs.JAVA_TOOLS)]

PARTITIONS, LINES = 6, 3000
EVERYONE = list(range(1, NODES + 1))
SLOWLY, QUICKLY = "--execute --throttle 1", "--execute --additional --throttle 100000000"
FEATURE, OLDEST, NEWEST = "cluster.version", 6, 6


def check_described(tools, there):
    """Every partition is led by a node that is there, and these are its replicas in sync."""
    leaders = set(map(str, there))

    def is_described():
        found = tools.partitions()
        return len(found) == PARTITIONS and all(
            leader in leaders and nodes == EVERYONE and in_sync == there
            for leader, nodes, in_sync in found.values()
        )

    wait(is_described, f"kafka-topics shows nodes {there} in sync, and as leaders")


def check_killed(tools, cluster):
    check_described(tools, EVERYONE)
    assert len({leader for leader, *_ in tools.partitions().values()}) == NODES, "all nodes lead"
    assert not tools.partitions("--under-replicated-partitions")
    versions = tools.say("broker-api-versions")
    for node, one in cluster.nodes.items():
        assert f"{one.address} (id: {node} " in versions, f"node {node} is not in {versions[:300]}"

    cluster[2].kill()
    check_described(tools, [1, 3])
    assert len(tools.partitions("--under-replicated-partitions")) == PARTITIONS
    assert not tools.partitions("--unavailable-partitions")
    assert not tools.partitions("--under-min-isr-partitions")

    cluster.start_again([2])
    check_described(tools, EVERYONE)
    assert not tools.partitions("--under-replicated-partitions")


def check_quorum(tools, voters):
    """kafka-metadata-quorum knows the voters, their leader, and that none lags behind."""
    status = {}

    def is_described():
        status.update(re.findall(r"(\w+):\s+(.+)", tools.say("metadata-quorum describe --status")))
        found = sorted(voter["id"] for voter in json.loads(status["CurrentVoters"]))
        return found == voters and status["MaxFollowerLag"] == "0"

    wait(is_described, lambda: f"nodes {voters} have all metadata: {status}")
    assert int(status["LeaderId"]) in voters, status
    rows = tools.say("metadata-quorum describe --replication").splitlines()[1:]
    roles = {int(row.split()[0]): row.split()[-1] for row in rows if "Observer" not in row}
    assert sorted(roles) == voters, rows
    assert sorted(roles.values()) == ["Follower", "Follower", "Leader"], rows


def check_moved(tools, wanted, options="--execute"):
    """Partitions go where kafka-reassign-partitions wants them, and their first replicas lead."""
    tools.reassign(wanted, options)
    tools.wait_until_moved(wanted)
    tools.say("leader-election --election-type preferred --all-topic-partitions")

    def are_led():
        found = tools.partitions()
        return all(
            found[partition] == (str(nodes[0]), sorted(nodes), sorted(nodes))
            for partition, nodes in wanted.items()
        )

    wait(are_led, f"kafka-topics shows the new replicas, led by the first of each: {wanted}")


def check_throttled(tools, cluster, load):
    """At a byte a second nothing has moved before the rate is another one."""
    wanted, written = {1: [2, 3]}, load.lines
    tools.reassign(wanted, SLOWLY)
    wait(lambda: load.lines > written + LINES, "lines are written")
    said = tools.reassign(wanted, "--verify")
    assert "still in progress" in said, said
    assert f"{TOPIC}-1: " in tools.say("reassign-partitions --list")
    check_moved(tools, wanted, QUICKLY)
    for node in cluster.nodes:
        told = tools.say(f"configs --describe --entity-type brokers --entity-name {node}")
        assert "replication.throttled.rate" not in told, f"node {node} is throttled: {told}"


def unregister(tools, cluster, node, server):
    # For the topics that the cluster has for itself.
    procedures.command(cluster, "cluster", "drain", node)
    server.stop()
    tools.say(f"cluster unregister --id {node}")


def check_nodes_change(tools, cluster):
    """A fourth node takes the place of the third one, and gives it back."""
    others = [1, 2, FOURTH]
    check_moved(tools, dict.fromkeys(range(PARTITIONS), EVERYONE))
    with procedures.fourth_node(cluster) as fourth:
        wanted = tools.proposal(others)
        tools.reassign(wanted, SLOWLY)
        for node in EVERYONE:
            procedures.restart(cluster, node)
            check_quorum(tools, EVERYONE)
        check_moved(tools, wanted, QUICKLY)

        unregister(tools, cluster, 3, cluster[3])
        check_quorum(tools, others)

        shutil.rmtree(cluster[3].data_dir)
        cluster.format_node(cluster[3].data_dir, 3)
        cluster.start_again([3])
        check_moved(tools, tools.proposal(EVERYONE))
        unregister(tools, cluster, FOURTH, fourth)
    check_quorum(tools, EVERYONE)


def check_features(tools):
    wanted = (
        rf"Feature: {FEATURE}\s+SupportedMinVersion: {OLDEST}\s+SupportedMaxVersion: {NEWEST}\s+"
        rf"FinalizedVersionLevel: {NEWEST}\s"
    )
    said = tools.say("features describe")
    assert re.search(wanted, said), f"kafka-features describes {said!r}"
    said = tools.say(f"features downgrade --feature {FEATURE}={OLDEST - 1}", code=1)
    assert f"Could not downgrade {FEATURE} to {OLDEST - 1}" in said, said
    assert "UPDATE_FEATURES" not in said, f"the request is not served: {said}"
    said = tools.say("features describe")
    assert re.search(wanted, said), f"after a downgrade that was refused: {said!r}"


def check_log_dirs(tools, cluster):
    """AlterReplicaLogDirs: a node has one directory."""
    wanted, own = {0: EVERYONE}, list(map(str, cluster.data_dirs))
    tools.reassign(wanted, "--execute", log_dirs=own)
    tools.wait_until_moved(wanted)
    said = tools.reassign(wanted, "--verify", log_dirs=own)
    assert said.count("completed successfully") == NODES, said
    said = tools.reassign(wanted, "--execute", code=1, log_dirs=["/elsewhere", *own[1:]])
    assert "LogDirNotFoundException" in said, said


def check(tools, cluster):
    tools.say(f"topics --create --topic {TOPIC} --partitions {PARTITIONS} --replication-factor 3")
    with NumberedLines(cluster, TOPIC) as load:
        check_killed(tools, cluster)
        check_moved(tools, {0: [3, 1], 1: [2], 2: [1, 3, 2]})
        check_throttled(tools, cluster, load)
        check_nodes_change(tools, cluster)
    check_records(cluster, load)
    replicas.wait_until_equal(cluster, TOPIC)
    check_features(tools)
    check_log_dirs(tools, cluster)
    cluster.stop()
    replicas.compare(cluster, TOPIC, PARTITIONS)


def test_cluster_tools(args, directory):
    install.tools()
    with (
        Cluster(args.binary, directory) as cluster,
        Side("highwater", cluster.address, directory / "tools") as side,
    ):
        check(Tools(side), cluster)
