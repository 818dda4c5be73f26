"""A seeded cluster on loopback addresses, and topics with known records in it."""

from argparse import Namespace
from pathlib import Path

from kit import machine
from kit.cluster import host_of
from kit.seeded import Node, SeededCluster

LINES = "".join(f"{number}:{number:0100}\n" for number in range(2000))


def seeded(args: Namespace, directory: Path, racks: str = "", **more: object) -> SeededCluster:
    """`racks` has a letter for each node. `more` are settings of all nodes."""
    port = machine.free_ports()

    def launch(number: int, data_dir: Path, *words: object) -> Node:
        host = host_of(number)
        settings = {
            "cluster_name": "test", "peer_address": f"{host}:{port + 1}", "data_dir": data_dir,
            "seeds": ",".join(f"{host_of(seed)}:{port + 1}" for seed in (1, 2, 3)),
            "listen": f"{host}:{port}", "ops_listen": f"{host}:0", "cores": 1 + number % 2,
            "idle": "sleep", "pin_cores": "false", "balancer_delay_ms": 300, "log_format": "human",
            "offsets_topic_partitions": 4, "group_initial_rebalance_delay_ms": 0, **more,
        }
        if racks:
            settings |= {"rack": racks[number - 1], "node_id": number}
        sets = (f"--set={key}={value}" for key, value in settings.items())
        return Node([args.binary, "serve", *sets, *words], f"{host}:{port}")

    return SeededCluster(args.binary, directory, launch)


def fill(cluster: SeededCluster, topic: str, *options: object) -> None:
    cluster.run("topic", "create", topic, "--partitions", 6, *options)
    cluster.run("produce", topic, "-K", ":", stdin=LINES)


def require_whole(cluster: SeededCluster, topic: str) -> None:
    read = cluster.run("consume", topic, "--from-beginning", "--exit-at-end", "-f", "%k:%s\\n")
    assert sorted(read.splitlines()) == sorted(LINES.splitlines())


def replicas(cluster: SeededCluster, topic: str) -> list[list[int]]:
    return [it["replicas"] for it in cluster.partitions(topic)]
