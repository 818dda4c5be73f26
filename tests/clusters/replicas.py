"""Compares what the nodes of a cluster have on disk: replicas of a partition are equal."""

import json

from kit import commands, machine
from kit.waiting import until

LIMIT_S = 180


def batches(binary, data_dir, topic):
    """By partition, what tells its batches apart. The node may run: a copy is looked at."""
    found = {}
    with machine.directory("cluster-copy") as copy:
        machine.run("cp", "-r", "--sparse=always", f"{data_dir}/.", copy)
        dumped = commands.output(
            binary, "log", "dump", copy / "topics" / topic, "--json", limit_s=LIMIT_S
        )
    for one in map(json.loads, dumped.splitlines()):
        if one["type"] == "batch":
            partition = one["file"].split("/")[-2]
            batch = (one["base_offset"], one["last_offset"], one["epoch"], one["crc"])
            found.setdefault(partition, []).append(batch)
    return found


def by_partition(cluster, topic: str) -> dict[str, dict[int, list]]:
    """By partition and node, the batches of each replica that has any."""
    found = {}
    for node, data_dir in enumerate(cluster.data_dirs, 1):
        for partition, stored in batches(cluster.binary, data_dir, topic).items():
            found.setdefault(partition, {})[node] = stored
    return found


def difference(found: dict[str, dict[int, list]], factor: int) -> str | None:
    """Why not every partition has `factor` equal replicas; None if all have."""
    for partition, replicas in found.items():
        if len(replicas) != factor:
            return f"partition {partition} is on nodes {list(replicas)}, not on {factor} nodes"
        first, *others = replicas
        for node in others:
            if replicas[node] != replicas[first]:
                return f"partition {partition}: nodes {first} and {node} have different batches"
    return None


def wait_until_equal(cluster, topic, factor=None):
    """A node that was cut off or stood still catches up; nobody writes any more. Without a
    replication factor, every node has a replica."""

    def differs():
        return difference(by_partition(cluster, topic), factor or len(cluster.data_dirs))

    until(lambda: not differs(), lambda: f"all replicas are equal: {differs()}", LIMIT_S, 0.5)


def compare(cluster, topic, partitions, factor=None):
    """Of a cluster that has stopped: no record is missing on any disk, and nothing is damaged."""
    found = by_partition(cluster, topic)
    assert len(found) == partitions, f"batches of partitions {sorted(found)}"
    differs = difference(found, factor or len(cluster.data_dirs))
    assert not differs, differs
    for data_dir in cluster.data_dirs:
        commands.verify_undamaged(cluster.binary, data_dir)
