"""What a cluster is asked while it changes or is damaged, and whether all records are there."""

import json

from kit import commands
from kit.procedures import command

TOPIC = "orders"


def status(cluster):
    """By node, as `cluster status` has them; its exit code is 1 while something is missing."""
    done = commands.run(cluster.binary, "cluster", "status", "--json", address=cluster.address)
    told = json.loads(done.stdout)
    return {node["id"]: node for node in told["nodes"]}, told["findings"]


def check_records(cluster, load):
    told = command(cluster, "consume", TOPIC, "--from-beginning", "-e").split()
    assert sorted(map(int, told)) == list(range(load.lines)), f"{len(told)} of {load.lines} records"
