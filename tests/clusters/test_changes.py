"""A cluster changes under load: nodes join and leave, partitions move, and nothing is lost."""

import contextlib
import json
import shutil
import subprocess
from pathlib import Path

import pytest

from clusters.cluster_load import TOPIC, check_records, command, status
from kit import kafka
from kit.cluster import Cluster
from kit.numbered_lines import NumberedLines
from kit.procedures import FOURTH, fourth_node, replace_disk
from kit.protocol import Error
from kit.records import record_batch
from kit.waiting import until

pytestmark = pytest.mark.gate

PARTITIONS = 8
LINES, LIMIT_S, SIDES = 3000, 60, ("leader", "follower")


def test_a_node_joins_and_another_one_leaves_under_load(args, directory):
    directory = Path(directory)
    with Cluster(args.binary, directory) as cluster, contextlib.ExitStack() as stack:
        command(cluster, "topic", "create", TOPIC, "--partitions", PARTITIONS)
        with NumberedLines(cluster, TOPIC) as load:
            fourth = stack.enter_context(fourth_node(cluster, cores=2))
            command(cluster, "partition", "balance")
            shares = {node: one["replicas"] for node, one in status(cluster)[0].items()}
            loads = shares.values()
            assert len(shares) == FOURTH and max(loads) - min(loads) <= 1, shares
            command(cluster, "cluster", "drain", "2")
            nodes, _ = status(cluster)
            assert (nodes[2]["replicas"], nodes[2]["leads"]) == (0, 0), nodes[2]
            cluster[2].stop()
            # Its place can be taken while it is gone.
            command(cluster, "partition", "move", TOPIC, "0", "--to", "1")
            command(cluster, "partition", "move", TOPIC, "0", "--to", "4,3,1")
            command(cluster, "partition", "elect-leaders")

            def is_led_as_wanted():
                told = json.loads(command(cluster, "topic", "describe", TOPIC, "--json"))
                return all(one["leader"] == one["replicas"][0] for one in told["partitions"])

            until(is_led_as_wanted, "preferred replicas lead")
        check_records(cluster, load)
        cluster.start_again([2])
        until(lambda: not status(cluster)[1], "all is there again")

        remove = ("cluster", "remove", FOURTH, "--yes")
        assert "stop it first" in command(cluster, *remove, code=1)
        fourth.stop()
        assert "cluster drain" in command(cluster, *remove, code=1)
        command(cluster, "cluster", "drain", FOURTH)
        command(cluster, *remove)
        nodes, findings = status(cluster)
        assert FOURTH not in nodes and not findings, (nodes, findings)
        assert "not currently registered" in command(cluster, *remove, code=1)


def test_another_node_takes_the_place_of_one_that_is_lost(args, directory):
    directory = Path(directory)
    with Cluster(args.binary, directory) as cluster, fourth_node(cluster, cores=2):
        command(cluster, "topic", "create", TOPIC, "--partitions", PARTITIONS)
        with NumberedLines(cluster, TOPIC) as load:
            cluster[3].kill()
            shutil.rmtree(cluster[3].data_dir)
            command(cluster, "cluster", "drain", "3")
            nodes, _ = status(cluster)
            assert nodes[3]["replicas"] == 0 and nodes[FOURTH]["replicas"] > 0, nodes
            # With it two nodes kept the metadata; now the fourth one does as well.
            command(cluster, "cluster", "remove", "3", "--yes")
            cluster[1].kill()
            command(cluster, "topic", "create", "later", "--replication-factor", "1")
        check_records(cluster, load)
        # The disk was replaced: the node is set up as it was at first.
        cluster.format_node(cluster[3].data_dir, 3)
        cluster.start_again([1, 3])
        command(cluster, "partition", "balance")
        until(lambda: not status(cluster)[1], "all is there")
        nodes, _ = status(cluster)
        assert nodes[3]["replicas"] > 0, nodes


def test_the_disk_of_one_of_three_is_replaced(args, directory):
    with Cluster(args.binary, Path(directory)) as cluster:
        command(cluster, "topic", "create", TOPIC, "--partitions", PARTITIONS)
        with NumberedLines(cluster, TOPIC) as load:
            cluster[3].kill()
            shutil.rmtree(cluster[3].data_dir)
            assert "--fewer-replicas" in command(cluster, "cluster", "drain", "3", code=1)
            replace_disk(cluster, 3)
            # Any two have everything again, the metadata as well.
            cluster[1].kill()
            command(cluster, "topic", "create", "later", "--replication-factor", "2")
        check_records(cluster, load)


def test_one_of_two_replicas_is_enough_when_the_other_is_gone(args, directory):
    with Cluster(args.binary, Path(directory)) as cluster:
        two = ("--replication-factor", "2", "--partitions", PARTITIONS)
        command(cluster, "topic", "create", TOPIC, *two)
        with NumberedLines(cluster, TOPIC) as load:
            cluster[3].kill()
            written = load.lines
            until(lambda: load.lines > written + 3000, "records go on")
        check_records(cluster, load)
        cluster.start_again([3])
        until(lambda: not status(cluster)[1], "both replicas are in sync again")


def test_a_throttled_partition_moves_at_its_pace_while_records_are_taken(args, directory):
    with Cluster(args.binary, Path(directory)) as cluster:
        two = ("--replication-factor", "2", "--partitions", "1")
        command(cluster, "topic", "create", TOPIC, *two)
        load = NumberedLines(cluster, TOPIC)
        with load:
            until(lambda: load.lines > LINES, "lines are written")
        described = json.loads(command(cluster, "topic", "describe", TOPIC, "--json"))
        replicas = described["partitions"][0]["replicas"]
        (other,) = {1, 2, 3} - set(replicas)
        move = [cluster.binary, "partition", "move", TOPIC, "0", "--to", f"{other},{replicas[0]}"]
        move += ["--throttle-bytes-per-second", "1", "-b", cluster.address]
        with subprocess.Popen(move, stdout=subprocess.DEVNULL) as moving:
            until(lambda: command(cluster, "config", "describe", TOPIC).count("throttled") == 2,
                  "the replicas are listed")
            with load:
                written = load.lines
                until(lambda: load.lines > written + LINES, "records are taken as before")
            moves = json.loads(command(cluster, "partition", "moves", "--json"))
            assert [one["adding"] for one in moves] == [[other]], moves
            rates = [f"{side}.replication.throttled.rate=100000000" for side in SIDES]
            command(cluster, "config", "set", "--all-brokers", *rates)
            assert moving.wait(LIMIT_S) == 0
        check_records(cluster, load)
        for resource in (TOPIC, "--all-brokers"):
            told = command(cluster, "config", "describe", resource)
            assert "throttled" not in told, f"the throttle outlives the move: {told}"


def test_a_move_that_cannot_end_is_cancelled(args, directory):
    with Cluster(args.binary, Path(directory)) as cluster:
        command(cluster, "topic", "create", TOPIC, "--replication-factor", "1")
        described = json.loads(command(cluster, "topic", "describe", TOPIC, "--json"))
        leader = described["partitions"][0]["leader"]
        gone, other = sorted({1, 2, 3} - {leader})
        cluster[gone].kill()
        words = ("partition", "move", TOPIC, "0", "--to", f"{gone},{other}", "--no-wait")
        command(cluster, *words)
        moving = json.loads(command(cluster, "partition", "moves", "--json"))
        assert moving[0]["adding"] == sorted([gone, other]) and moving[0]["removing"] == [leader]
        command(cluster, "partition", "cancel", TOPIC, "0")
        assert json.loads(command(cluster, "partition", "moves", "--json")) == []
        said = command(cluster, "partition", "cancel", TOPIC, "0", code=1)
        assert "is not being reassigned" in said, said


def test_a_topic_is_not_placed_on_a_node_that_is_gone(args, directory):
    with Cluster(args.binary, Path(directory)) as cluster:
        cluster[3].stop()
        until(lambda: status(cluster)[1], "it is missed")
        one = ("--replication-factor", "1", "--partitions", PARTITIONS)
        command(cluster, "topic", "create", TOPIC, *one)
        described = json.loads(command(cluster, "topic", "describe", TOPIC, "--json"))
        assert {it["replicas"][0] for it in described["partitions"]} == {1, 2}, described


def test_a_leader_follows_a_change_of_min_insync_replicas(args, directory):
    with Cluster(args.binary, Path(directory)) as cluster:
        command(cluster, "topic", "create", TOPIC, "--partitions", "1")
        described = json.loads(command(cluster, "topic", "describe", TOPIC, "--json"))
        leader, *_, follower = described["partitions"][0]["replicas"]
        connection = cluster[leader].connect()

        def is_answered(error):
            return kafka.produce(connection, TOPIC, record_batch())[0] == error

        until(lambda: is_answered(0), "it leads")
        cluster[follower].kill()
        command(cluster, "config", "set", TOPIC, "min.insync.replicas=3")
        until(lambda: is_answered(Error.NOT_ENOUGH_REPLICAS), "two disks are too few")
        command(cluster, "config", "set", TOPIC, "min.insync.replicas=2")
        until(lambda: is_answered(0), "two disks are enough again")
