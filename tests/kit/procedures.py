"""What the manual tells an operator to do, done to a `Cluster` that runs."""

import json
import shutil

from kit import commands, operations
from kit.cluster import NODES, Cluster, Place, host_of
from kit.waiting import until

FOURTH = NODES + 1
LIMIT_S, LOOK_AGAIN_S = 60, 0.2


def command(cluster, *words, code=0):
    return commands.output(cluster.binary, *words, address=cluster.address, code=code)


def wait_until_whole(cluster):
    """Every node is there, and has caught up."""

    def status():
        return commands.run(cluster.binary, "cluster", "status", address=cluster.address)

    def what():
        return f"the cluster is whole again\n{status().stdout}"

    until(lambda: status().returncode == 0, what, LIMIT_S, LOOK_AGAIN_S)


def wait_until_whole_except(cluster: Cluster, expected: set[str]) -> None:
    """As `wait_until_whole`, while a fault goes on that causes these health conditions."""

    def unexpected() -> list[object]:
        done = commands.run(cluster.binary, "cluster", "status", "--json", address=cluster.address)
        if not done.stdout:
            return [done.stderr]
        faults = (it for it in json.loads(done.stdout)["conditions"] if it["severity"] != "notice")
        return [it for it in faults if it["name"] not in expected]

    until(lambda: not unexpected(), lambda: f"the end of {unexpected()}", LIMIT_S, LOOK_AGAIN_S)


def restart(cluster, node):
    """One step of a rolling restart."""
    cluster[node].stop()
    cluster.start_again([node])
    wait_until_whole(cluster)


def fourth_node(cluster, **options):
    """Joins with an empty disk beside three nodes on loopback addresses; the caller ends it."""
    host, port = host_of(FOURTH), cluster[1].port
    place = Place(host, port, f"{host}:{port + 1}")
    data_dir = cluster.data_dirs[0].with_name(str(FOURTH))
    shutil.rmtree(data_dir, ignore_errors=True)
    words = ("--data-dir", data_dir, "--node-id", FOURTH, "--address", place.peer_address)
    command(cluster, "cluster", "join", *words)
    return cluster.begin(FOURTH, place, data_dir, **options)


def replace_disk(cluster, node):
    """Of one of three nodes, which has ended and whose data directory is gone."""
    command(cluster, "cluster", "drain", node, "--fewer-replicas")
    command(cluster, "cluster", "remove", node, "--yes")
    cluster.format_node(cluster[node].data_dir, node)
    cluster.start_again([node])
    command(cluster, "partition", "balance", "--replication-factor", NODES)
    wait_until_whole(cluster)


def place_topic(cluster, topic, nodes, *words):
    """A new topic of one partition on these nodes."""
    shape = ("--partitions", 1, "--replication-factor", len(nodes))
    command(cluster, "topic", "create", topic, *shape, *words)
    command(cluster, "partition", "move", topic, 0, "--to", ",".join(map(str, nodes)))


def recover(cluster, topic):
    """A topic that is about to have no leader goes on with what is left of it."""
    words = ("partition", "recover", topic)
    until(lambda: json.loads(command(cluster, *words, "--json"))["partitions"], "it has no leader")
    command(cluster, *words, "--execute", "--accept-loss")


def metric(cluster, node, name):
    values, _ = operations.samples(operations.get(cluster[node], "/metrics"))
    return operations.total(values, f"highwater_{name}")


def scrub(cluster, node):
    """A node of one core reads everything; returns when what is damaged is repaired."""

    def wait(holds, name, what):
        until(lambda: holds(metric(cluster, node, name)), what, LIMIT_S, LOOK_AGAIN_S)

    passes = metric(cluster, node, "scrub_passes_total")
    command(cluster, "log", "scrub", "--broker", node)
    wait(lambda now: now > passes, "scrub_passes_total", f"node {node} has read everything")
    wait(lambda now: now == 0, "partitions_with_holes", f"node {node} is repaired")
