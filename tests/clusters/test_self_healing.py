"""A cluster copes by itself with full disks, unreadable replicas and extreme requests."""

import os
import shutil
import subprocess
import time
from argparse import Namespace
from functools import partial
from pathlib import Path

import pytest

from kit import commands, kafka
from kit.cluster import Cluster
from kit.procedures import command, metric, wait_until_whole
from kit.records import record_batch
from kit.topic import Topic
from kit.waiting import until
from clusters.node_losses import loss_of
from suite import needs

pytestmark = pytest.mark.gate

MB = 1 << 20


def allocated_bytes(directory: Path) -> int:
    return int(subprocess.check_output(["du", "-sB1", directory]).split()[0])


def deleted_files_open(cluster: Cluster) -> list[str]:
    folders = (Path(f"/proc/{node.process.pid}/fd") for node in cluster.nodes.values())
    paths = (os.path.realpath(link) for folder in folders for link in folder.iterdir())
    return [path for path in paths if "/topics/" in path and path.endswith("(deleted)")]


def test_an_unreadable_replica_is_copied_again(args: Namespace, directory: Path) -> None:
    with Cluster(args.binary, directory) as cluster:
        topic = Topic(args.binary, cluster, "orders", 1)
        topic.write(record_batch([b"first"]))
        topic.wait_until_in_sync()
        cluster[3].stop()
        (replica,) = (cluster.data_dirs[2] / "topics" / "orders").glob("*/0")
        shutil.rmtree(replica)
        replica.write_text("not a directory")
        topic.write(record_batch([b"second"]))
        cluster.start_again([3])
        wait_until_whole(cluster)
        kept = [
            it for it in cluster.data_dirs[2].glob("quarantine/*-corrupt-*/**/0") if it.is_file()
        ]
        assert [it.read_text() for it in kept] == ["not a directory"]
        # Only node 3 has the records now.
        command(cluster, "partition", "move", "orders", 0, "--to", 3)
        assert topic.read(0) == [b"first", b"second"]


def test_a_batch_larger_than_the_tail_cache_is_replicated(args: Namespace, directory: Path) -> None:
    value = os.urandom(20 * MB)
    batch = record_batch([value])
    with Cluster(args.binary, directory, sets=["tail_cache_mb=16"]) as cluster:
        topic = Topic(args.binary, cluster, "large", 1, configs=[f"max.message.bytes={32 * MB}"])
        leader, follower, _ = topic.placements()[0].replicas
        with topic.connect(leader) as connection:
            assert kafka.produce(connection, "large", batch) == (0, 0)
            cluster[follower].kill()
            assert kafka.produce(connection, "large", batch) == (0, 1)
        cluster.start_again([follower])
        topic.wait_until_in_sync()
        command(cluster, "partition", "move", "large", 0, "--to", follower)
        assert topic.read(0) == [value, value]


def test_a_full_tail_cache_delays_producers(args: Namespace, directory: Path) -> None:
    with Cluster(args.binary, directory, sets=["tail_cache_mb=16"]) as cluster:
        topic = Topic(args.binary, cluster, "busy", 6)
        batch, placements = record_batch([os.urandom(MB - 1000)]), topic.placements()
        body = partial(kafka.produce_body, "busy", batch=batch)
        connections = {it: topic.connect(placements[it].leader) for it in placements}
        for _ in range(16):
            for partition, connection in connections.items():
                connection.send(0, kafka.PRODUCE_VERSION, body(partition))
        for connection in connections.values():
            results: list[tuple[int, int]] = []
            while len(results) < 16:
                results += [kafka.parse_produce(it)[1:] for _, it in connection.receive()]
            connection.close()
            assert results == [(0, offset) for offset in range(16)], results


def test_disk_usage_follows_the_data(args: Namespace, directory: Path) -> None:
    with Cluster(args.binary, directory) as cluster:
        topic = Topic(args.binary, cluster, "wide", 1000)
        topic.write(record_batch([os.urandom(10_000)]), 30)
        topic.wait_until_in_sync()
        used = allocated_bytes(directory)
        print(f"    300 MB in 1,000 partitions take {used / 1e9:.2f} GB on three nodes")
        assert used <= 3e9
        cluster[3].stop()
        command(cluster, "topic", "delete", "wide", "--yes")
        cluster.start_again([3])
        until(lambda: not list(directory.glob("*/topics/wide")), "the topic's directories are gone")
        until(lambda: not deleted_files_open(cluster), "no deleted segment is open")


def test_timers_fire_while_consumers_saturate_a_node(args: Namespace, directory: Path) -> None:
    with Cluster(args.binary, directory) as cluster:
        topic = Topic(args.binary, cluster, "old", 1)
        topic.write(record_batch([os.urandom(500_000)]), 400)
        leader = topic.placements()[0].leader
        # Nodes that dial each other at startup may replace their first link.
        lost = cluster.said(1000).count("node lost")
        words = "bench consume --topic old --cold-consumers 16 --fill-mb 1 -s 3 -q"
        words += f" -b {cluster.address}"
        with (
            subprocess.Popen([args.binary, *words.split()], stdout=subprocess.DEVNULL) as load,
            topic.connect(leader) as connection,
        ):
            while load.poll() is None:
                began = time.monotonic()
                assert kafka.fetch(connection, "old", 0, 400, wait_ms=100)[0] == 0
                assert time.monotonic() - began < 3, "a long poll of 100 ms hangs"
        assert load.returncode == 0
        assert cluster.said(1000).count("node lost") == lost, cluster.said(1000)


@pytest.mark.needs(needs.ROOT_USER)
def test_full_nodes_restart_serve_reads_and_free_space(args: Namespace, directory: Path) -> None:
    batch = record_batch([os.urandom(200_000)])
    with loss_of("full") as full, full.start(partial(Cluster, args.binary), directory) as cluster:
        topic = Topic(args.binary, cluster, "big", 1, configs=[f"segment.bytes={4 * MB}"])
        topic.write(batch, 200)
        cluster.kill()
        for node in cluster.nodes:
            full.take(cluster, node)
        cluster.start_again(list(cluster.nodes))
        assert len(topic.read(0)) == 200
        command(cluster, "config", "set", "big", "retention.ms=1000")

        def has_room(node: int) -> bool:
            volume = os.statvfs(cluster.data_dirs[node - 1])
            return volume.f_bfree * volume.f_frsize > 40 * MB

        until(lambda: all(map(has_room, cluster.nodes)), "retention has freed space")
        topic.write(batch)
        until(lambda: not metric(cluster, 1, "partitions_disk_full"), "the alert clears")


@pytest.mark.needs(needs.ROOT_USER)
def test_a_full_disk_is_reported_and_drops_moved_replicas(args: Namespace, directory: Path) -> None:
    with loss_of("full") as full, full.start(partial(Cluster, args.binary), directory) as cluster:
        for name in ("moved", "deleted"):
            topic = Topic(args.binary, cluster, name, 1, configs=["min.insync.replicas=3"])
            topic.write(record_batch([b"x"]))
        command(cluster, "config", "set", "moved", "min.insync.replicas=1")
        command(cluster, "partition", "move", "moved", 0, "--to", "1,2")
        command(cluster, "topic", "delete", "deleted", "--yes")

        def quarantined() -> set[str]:
            return {it.name.split("-")[1] for it in cluster.data_dirs[2].glob("quarantine/*")}

        def is_reported() -> bool:
            done = commands.run(args.binary, "cluster", "status", address=cluster.address)
            return done.returncode == 1 and "disk of node 3 is full" in done.stdout

        until(lambda: quarantined() >= {"moved", "deleted"}, "both are in quarantine")
        full.take(cluster, 3)
        until(is_reported, "cluster status fails")
        until(lambda: "moved" not in quarantined(), "the moved replica is deleted")
        assert "deleted" in quarantined()
        full.give_back(cluster, [3])
        wait_until_whole(cluster)
