"""Nodes with seeds form a cluster, replace each other and balance, also after operators' slips."""

import shlex
import shutil
import tarfile
import time
import urllib.request
from argparse import Namespace
from pathlib import Path

import pytest

from clusters.seeded_topics import LINES, fill, replicas, require_whole, seeded
from kit import addresses, commands, machine
from kit.cluster import host_of, new_cluster_id
from kit.highwater import Dev
from kit.seeded import Node, SeededCluster
from kit.waiting import until

pytestmark = pytest.mark.gate

# Longer than empty seeds listen before they found a cluster.
FOUNDING_S = 3.5


def test_a_waiting_node_is_healthy_and_founds_without_alarm(
    args: Namespace, directory: Path
) -> None:
    with seeded(args, directory) as cluster:
        endpoint = f"127.0.0.1:{machine.free_port()}"
        first = cluster.begin(1, f"--set=ops_listen={endpoint}")
        first.attempt(lambda: urllib.request.urlopen(f"http://{endpoint}/health"), "be healthy", 30)
        cluster.start(2, 3)
        first.logs("ready on")
        for node in cluster.nodes.values():
            founding = "".join(node.log).partition("ready on")[0]
            assert "reaches no controller" not in founding and "cut off" not in founding, founding


def test_a_new_node_gets_the_planned_share_and_pins_hold(args: Namespace, directory: Path) -> None:
    with seeded(args, directory) as cluster:
        cluster.start(1, 2, 3)
        cluster.run("cluster", "balancer", "off")
        fill(cluster, "t")
        cluster.run("topic", "create", "placed", "--partitions", 3)
        for index in range(3):
            cluster.run("partition", "move", "placed", index, "--to", "1,2")
        expected = replicas(cluster, "t")
        cluster.start(4)
        time.sleep(2)
        assert replicas(cluster, "t") == expected, "it is paused"
        for move in cluster.json("partition", "balance", "--dry-run")["moves"]:
            expected[move["partition"]] = move["brokers"]
        cluster.run("cluster", "balancer", "on", "--wait")
        assert replicas(cluster, "t") == expected and replicas(cluster, "placed") == [[1, 2]] * 3
        cluster.run("partition", "unpin", "placed")
        cluster.run("cluster", "balancer", "--wait")
        cluster.require_even("t", "placed")
        cluster.run("cluster", "drain", 4)
        assert cluster.json("cluster", "balancer", "--wait")["nodes"][3]["replicas"] == 0
        cluster.run("partition", "balance")
        cluster.run("cluster", "balancer", "--wait")
        cluster.require_even("t", "placed")
        require_whole(cluster, "t")


def test_every_disk_is_lost_in_turn(args: Namespace, directory: Path) -> None:
    with seeded(args, directory) as cluster:
        cluster.start(1, 2, 3)
        fill(cluster, "t", "--config", "min.insync.replicas=3")
        before = cluster.json("cluster", "describe")["cluster_id"], replicas(cluster, "t")
        for number in (1, 2, 3):
            former = cluster.lose_disk(number)
            cluster.start(number)
            cluster.wait_until_healthy()
        assert (cluster.json("cluster", "describe")["cluster_id"], replicas(cluster, "t")) == before
        require_whole(cluster, "t")
        cluster[3].kill()
        cluster.begin(3, "--data-dir", former).logs("another data directory")
        until(lambda: "rejects a node: node 3" in cluster.findings(), cluster.findings)


def test_a_replacement_leads_only_when_it_is_refilled(args: Namespace, directory: Path) -> None:
    with seeded(args, directory) as cluster:
        cluster.start(1, 2, 3)
        cluster.run("topic", "create", "empty", "--partitions", 3)
        cluster.run("topic", "create", "large", "--partitions", 1)
        cluster.run("produce", "large", stdin=("x" * 1000 + "\n") * 20_000)
        cluster.run("config", "set", "--all-brokers", "follower.replication.throttled.rate=100000")
        cluster.lose_disk(3)
        cluster.start(3)
        until(lambda: cluster.json("cluster", "balancer")["moves_left"] == 1, "one refill is left")
        time.sleep(2.5)
        assert all(it["leader"] != 3 for it in cluster.partitions("empty"))
        cluster.run("config", "set", "--all-brokers", "follower.replication.throttled.rate=1GiB")
        cluster.run("cluster", "balancer", "--wait")
        cluster.require_even("empty")


def test_an_unmounted_volume_loses_no_only_copy(args: Namespace, directory: Path) -> None:
    with seeded(args, directory) as cluster:
        cluster.start(1, 2, 3)
        fill(cluster, "single", "--replication-factor", 1)
        fill(cluster, "t")
        former = cluster.lose_disk(3)
        cluster.begin(3).logs("only copy")
        assert "only copy" in cluster.findings()
        assert all(len(it) == 3 for it in replicas(cluster, "t")), "nothing is given up"
        cluster[3].stop()
        shutil.rmtree(cluster.data_dir(3))
        former.rename(cluster.data_dir(3))
        cluster.start(3)
        cluster.wait_until_healthy()
        require_whole(cluster, "single")
        assert "is running" in cluster.run("cluster", "replace", 3, "--yes", code=1)
        cluster.lose_disk(3)
        until(lambda: "is down" in cluster.findings(), "node 3 is missed")
        plan = cluster.json("cluster", "replace", 3, "--dry-run")
        lost = [(it["topic"], it["records"]) for it in plan["may_lose"]]
        only_there = sum(list(it) == [3] for it in replicas(cluster, "single"))
        assert lost and lost == only_there * [("single", "all")], plan
        assert "--accept-loss" in cluster.run("cluster", "replace", 3, "--yes", code=1)
        cluster.begin(4, "--node-id", 3).logs("node_id 3 belongs to")
        cluster.run("cluster", "replace", 3, "--yes", "--accept-loss")
        cluster.wait_until_healthy()
        require_whole(cluster, "t")


def test_empty_seeds_found_nothing_beside_a_member(args: Namespace, directory: Path) -> None:
    with seeded(args, directory) as cluster:
        cluster.start(1, 2, 3, 4)
        first = cluster.json("cluster", "describe")["cluster_id"]
        for number in (1, 2, 3):
            cluster.lose_disk(number)
        for node in [cluster.begin(number) for number in (1, 2, 3)]:
            node.logs("cluster recover")
        time.sleep(FOUNDING_S)
        assert not (cluster.data_dir(1) / "cluster.toml").exists()
        for node in cluster.nodes.values():
            node.stop()
        cluster.start(1, 2, 3)
        assert cluster.json("cluster", "describe")["cluster_id"] != first
        cluster.begin(4).logs("belongs to cluster")
        cluster[4].kill()
        cluster.begin(4, "--cluster-name", "other").logs('belongs to the cluster "test"')


def test_empty_seeds_join_a_recovered_node(args: Namespace, directory: Path) -> None:
    with seeded(args, directory) as cluster:
        cluster.start(1, 2, 3, 4)
        fill(cluster, "t", "--replication-factor", 4, "--config", "min.insync.replicas=4")
        cluster[4].stop()
        for number in (1, 2, 3):
            cluster.lose_disk(number)
        cluster.run("cluster", "recover", "--data-dir", cluster.data_dir(4), "--execute")
        cluster.start(4)
        cluster.start(1, 2, 3)
        until(lambda: len(cluster.json("cluster", "describe")["brokers"]) == 4, "one cluster")
        require_whole(cluster, "t")


def test_a_removed_node_returns_only_with_an_empty_directory(
    args: Namespace, directory: Path
) -> None:
    with seeded(args, directory) as cluster:
        cluster.start(1, 2, 3)
        cluster.start(4)
        cluster[3].stop()
        until(lambda: "is down" in cluster.findings(), "node 3 is missed")
        cluster.run("cluster", "remove", 3, "--yes")
        cluster.begin(3).logs("this node was removed")
        until(lambda: not cluster[3].is_running(), "the removed node exits")
        assert [it["id"] for it in cluster.json("cluster", "describe")["brokers"]] == [1, 2, 4]
        cluster.lose_disk(3)
        cluster.start(3)
        cluster.wait_until_healthy()


def test_offsets_gain_replicas_as_a_cluster_of_one_grows(args: Namespace, directory: Path) -> None:
    with seeded(args, directory) as cluster:
        seed = ("--seeds", f"{host_of(1)}:{machine.free_port()}")
        cluster.begin(1, *seed, f"--set=peer_address={seed[1]}").logs("ready on")
        cluster.run("cluster", "balancer", "off")
        fill(cluster, "t")
        cluster.run("consume", "t", "--group", "g", "--from-beginning", "--max-records", 5)
        for node in [cluster.begin(number, *seed) for number in (2, 3)]:
            node.logs("ready on")
        assert "__consumer_offsets has only 1 of 3" in cluster.findings()
        cluster.run("cluster", "balancer", "on", "--wait")
        assert [len(it) for it in replicas(cluster, "__consumer_offsets")] == [3] * 4
        cluster.require_even("t", "__consumer_offsets")
        require_whole(cluster, "t")


def test_maintenance_lasts_through_a_restart(args: Namespace, directory: Path) -> None:
    with seeded(args, directory) as cluster:
        cluster.start(1, 2, 3)
        fill(cluster, "t")
        cluster.run("cluster", "maintain", 2, "--wait")
        cluster.run("cluster", "maintain", 3, code=1)
        cluster[2].stop()
        cluster.run("cluster", "can-stop", 1, code=1)
        view = cluster.json("top")
        assert [it["missing"] for it in view["under_replicated"]] == [[2]] * 6, view
        assert view["topics"][0]["size_bytes"] > len(LINES) and view["peers"][0]["client_id"], view
        cluster.start(2)
        time.sleep(2)
        assert all(it["leader"] != 2 for it in cluster.partitions("t"))
        cluster.run("cluster", "resume", 2)
        cluster.run("cluster", "balancer", "--wait")
        cluster.require_even("t")
        cluster.run("cluster", "can-stop", 1, "--wait")
        fill(cluster, "single", "--replication-factor", 1)
        cluster.run("cluster", "can-stop", 1, code=1)
        cluster.run("cluster", "can-stop", 1, "--wait", "--allow-unreplicated")
        assert "no node 9" in cluster.run("cluster", "can-stop", 9, code=1)


def test_a_bundle_has_every_node_and_no_secret(args: Namespace, directory: Path) -> None:
    with seeded(args, directory) as cluster:
        cluster.start(1, 2, 3)
        fill(cluster, "t")
        cluster[3].stop()
        log, bundle = directory / "log", directory / "bundle.tar.gz"
        log.write_text('kept\nsasl.password=a hunter2\n{"token": "b\\"hunter2"}\n')
        missing = cluster.json("debug", "bundle", "-o", bundle, "--log", log)["missing"]
        assert missing == ["node-3: it is down"], missing
        with tarfile.open(bundle) as archive:
            files = {it.name: file.read() for it in archive if (file := archive.extractfile(it))}
        assert b"highwater_balancer_moves" in files["highwater-debug/node-2/metrics"]
        assert files["highwater-debug/local/log-1"].startswith(b"kept")
        assert not any(b"hunter2" in it or b"0" * 90 in it for it in files.values())
        assert "File exists" in cluster.run("debug", "bundle", "-o", bundle, code=1)


def test_the_printed_start_commands_work_and_an_absent_voter_is_named(
    args: Namespace, directory: Path
) -> None:
    cluster_id, port = new_cluster_id(args.binary), machine.free_port()
    subnet = addresses.loopback_subnet()
    voters = ",".join(f"{number}@{subnet}{number}:{port}" for number in (1, 2, 3))

    def launch(number: int, data_dir: Path) -> Node:
        said = commands.output(args.binary, "cluster", "format", "--data-dir", data_dir / "a b",
                               "--node-id", number, "--cluster-id", cluster_id, "--voters", voters)
        words = [args.binary, *shlex.split(said.splitlines()[1])[1:], "--set=ops_listen="]
        return Node([*words, "--set=idle=sleep"], f"{subnet}{number}:9092")

    with SeededCluster(args.binary, directory, launch) as cluster:
        cluster.start(1, 2)
        assert "has never joined" in cluster.findings()
        cluster.run("cluster", "can-stop", 1, code=1)
        cluster.start(3)
        cluster.wait_until_healthy()


def test_leadership_leaves_a_busy_node_once(args: Namespace, directory: Path) -> None:
    with seeded(args, directory) as cluster:
        cluster.start(1, 2, 3)
        cluster.run("topic", "create", "t", "--partitions", 9)
        busy = [index for index, it in enumerate(replicas(cluster, "t")) if it[0] == 2]

        def leaders() -> set[int]:
            for index in busy:
                cluster.run("produce", "t", "--partition", index, stdin=("x" * 99_999 + "\n") * 10)
            return {it[0] for index, it in enumerate(replicas(cluster, "t")) if index in busy}

        until(lambda: len(leaders()) > 1, "another node leads a busy partition")
        moves = cluster.json("cluster", "balancer", "--wait")["moves_started"]
        cluster.require_even("t")
        time.sleep(3)
        assert cluster.json("cluster", "balancer")["moves_started"] == moves


def test_the_nodes_of_dev_end_with_it(args: Namespace) -> None:
    with Dev(args.binary, "--nodes", 3) as dev:
        commands.output(args.binary, "topic", "create", "t", "--replication-factor", 3,
                        address=dev.address)
        assert len(machine.children(dev.process.pid)) == 3
        dev.kill()
        until(lambda: dev.output.ended, "no process has its output open")
