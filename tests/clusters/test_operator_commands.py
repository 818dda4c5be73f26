"""Commands for a cluster report what happened: overlapping and cancelled moves, absent nodes."""

import json
import subprocess
from argparse import Namespace
from pathlib import Path
from typing import Any

import pytest

from kit import commands, machine
from kit.cluster import Cluster
from kit.procedures import command, fourth_node, place_topic
from kit.waiting import until

pytestmark = pytest.mark.middle

SLOW = ("--throttle-bytes-per-second", 1000)
RATE = "follower.replication.throttled.rate"
LIST = "leader.replication.throttled.replicas"


def fill(cluster: Cluster, topic: str, nodes: list[int]) -> None:
    place_topic(cluster, topic, nodes)
    lines = ("x" * 999 + "\n") * 3000
    commands.output(cluster.binary, "produce", topic, address=cluster.address, stdin=lines)


def moves(cluster: Cluster) -> Any:
    return json.loads(command(cluster, "partition", "moves", "--json"))


def begin(cluster: Cluster, *words: object) -> "subprocess.Popen[str]":
    line = [str(it) for it in (cluster.binary, *words, "-b", cluster.address)]
    return subprocess.Popen(line, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)


def throttles(cluster: Cluster, *resource: str) -> list[list[str]]:
    lines = command(cluster, "config", "describe", *resource).splitlines()
    rows = [it.split() for it in lines if ".throttled." in it]
    return [it[:2] for it in rows if it[-1] != "default"]


def test_a_cancelled_move_fails_and_restores_the_throttles(
    args: Namespace, directory: Path
) -> None:
    with Cluster(args.binary, directory) as cluster:
        fill(cluster, "t", [1])
        command(cluster, "config", "set", "--all-brokers", f"{RATE}=77")
        command(cluster, "config", "set", "t", f"{LIST}=0:1,5:5")
        before = throttles(cluster, "--all-brokers"), throttles(cluster, "t")
        assert before == ([[RATE, "77"]], [[LIST, "0:1,5:5"]]), before
        with begin(cluster, "partition", "move", "t", 0, "--to", 2, *SLOW) as move:
            until(lambda: moves(cluster), "the move runs")
            command(cluster, "partition", "cancel", "t", 0)
            said = move.communicate(timeout=30)[0]
        assert move.returncode == 1 and "cancelled or replaced" in said, said
        assert (throttles(cluster, "--all-brokers"), throttles(cluster, "t")) == before
        with begin(cluster, "partition", "move", "t", 0, "--to", 2, *SLOW) as move:
            until(lambda: moves(cluster), "the move runs")
            command(cluster, "topic", "delete", "t", "--yes")
            move.communicate(timeout=30)
        assert throttles(cluster, "--all-brokers") == before[0]


def test_overlapping_drains_keep_the_replication_factor(args: Namespace, directory: Path) -> None:
    with Cluster(args.binary, directory) as cluster, fourth_node(cluster):
        fill(cluster, "t", [1, 2])
        with begin(cluster, "cluster", "drain", 1, *SLOW) as first:
            until(lambda: moves(cluster), "the first drain runs")
            command(cluster, "cluster", "drain", 2, "--no-wait")
            command(cluster, "config", "set", "--all-brokers", f"{RATE}=1000000000")
            command(cluster, "config", "unset", "t", LIST)
            said = first.communicate(timeout=60)[0]
        assert first.returncode == 0, said
        described = json.loads(command(cluster, "topic", "describe", "t", "--json"))
        assert sorted(described["partitions"][0]["replicas"]) == [3, 4], described


def test_unknown_names_and_obstacles_are_reported(args: Namespace, directory: Path) -> None:
    with Cluster(args.binary, directory) as cluster:
        fill(cluster, "t", [1])
        for words, why in (
            (("cluster", "drain", 9), "no node 9"),
            (("partition", "move", "t", 0, "--to", 9), "no node 9"),
            (("partition", "move", "t", 1, "--to", 2), "no partition 1"),
            (("partition", "move", "u", 0, "--to", 2), "no topic"),
        ):
            assert why in command(cluster, *words, "--dry-run", code=1)
        with begin(cluster, "partition", "move", "t", 0, "--to", 3, *SLOW) as move:
            until(lambda: moves(cluster), "the move runs")
            cluster[3].kill()
            assert move.stdout and "node 3 is down" in move.stdout.readline()
            move.kill()


def test_the_balancer_is_shown_without_a_connection_to_the_controller(
    args: Namespace, directory: Path
) -> None:
    with Cluster(args.binary, directory) as cluster:
        cluster.stop()
        for node in cluster.nodes.values():
            node.sets = [*node.sets, f"advertised=127.0.0.1:{machine.free_port()}"]
        cluster.start_again(cluster.nodes)

        assert "The balancer is on" in command(cluster, "cluster", "balancer")
