"""Two nodes of a cluster are killed while the third lags, and one disk loses the end of a log.
No acknowledged record or topic is lost; an election that has to go on without a voter says so."""

import json
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from kit import commands
from kit.cluster import Cluster
from kit.procedures import command, metric, place_topic, wait_until_whole
from kit.waiting import until

pytestmark = pytest.mark.gate

TOPIC, METADATA = "orders", "__cluster_metadata"
# Far longer than an election takes, and far shorter than the wait for absent voters.
LATE_S = 2


def write(cluster, topic, value):
    commands.output(cluster.binary, "produce", topic, "-m", value, address=cluster.address)


def read(cluster, topic):
    return command(cluster, "consume", topic, "--from-beginning", "--exit-at-end").split()


def flip(cluster, node, topic, needle):
    segments = Path(cluster[node].data_dir, "topics", topic).rglob("*.log")
    journals = Path(cluster[node].data_dir, "journal").glob("*")
    copies = [path for path in (*segments, *journals) if needle in path.read_bytes()]
    assert copies, f"node {node} has not stored {needle}"
    for path in copies:
        with open(path, "r+b") as file:
            file.seek(file.read().index(needle))
            file.write(bytes([needle[0] ^ 1]))


def marks_of(cluster, node):
    return {path: path.read_bytes() for path in Path(cluster[node].data_dir, "marks").iterdir()}


def kill_and_start_with_node_1_late(cluster, harm):
    cluster[2].kill()
    cluster[1].kill()
    harm()
    with ThreadPoolExecutor() as pool:
        early = pool.submit(cluster.start_again, [2, 3])
        time.sleep(LATE_S)
        cluster.start_again([1])
        early.result()
    wait_until_whole(cluster)


def elections_in_doubt(cluster):
    status = commands.run(cluster.binary, "cluster", "status", "--json", address=cluster.address)
    return json.loads(status.stdout)["elections_in_doubt"]


def test_a_corrupt_record_after_the_last_mark_is_not_lost(args, directory):
    with Cluster(args.binary, Path(directory)) as cluster:
        place_topic(cluster, TOPIC, [1, 2, 3])
        write(cluster, TOPIC, "first")
        cluster[3].stop()
        write(cluster, TOPIC, "second")
        marks = marks_of(cluster, 2)
        write(cluster, TOPIC, "the-last-record")

        def harm():
            # As if the kill had come before the ledger was written again.
            for path, content in marks.items():
                path.write_bytes(content)
            flip(cluster, 2, TOPIC, b"the-last-record")

        kill_and_start_with_node_1_late(cluster, harm)
        write(cluster, TOPIC, "later")
        assert read(cluster, TOPIC) == ["first", "second", "the-last-record", "later"]
        assert elections_in_doubt(cluster) == []


def test_a_metadata_log_without_marks_does_not_vote(args, directory):
    with Cluster(args.binary, Path(directory)) as cluster:
        command(cluster, "topic", "create", TOPIC)
        cluster[3].stop()
        command(cluster, "topic", "create", "created-later", "--replication-factor", 3)
        write(cluster, "created-later", "kept")

        def harm():
            for path in marks_of(cluster, 2):
                path.write_bytes(b"")
            flip(cluster, 2, METADATA, b"created-later")

        kill_and_start_with_node_1_late(cluster, harm)
        assert read(cluster, "created-later") == ["kept"]
        assert "copies the metadata log" in "".join(cluster[2].log)


def test_an_intact_metadata_log_without_marks_is_copied_too(args, directory):
    with Cluster(args.binary, Path(directory)) as cluster:
        command(cluster, "topic", "create", TOPIC)
        cluster[2].kill()
        for path in marks_of(cluster, 2):
            path.write_bytes(b"")
        cluster.start_again([2])
        assert "its end cannot be verified" in "".join(cluster[2].log)


def test_partitions_without_marks_stay_unverified_until_they_have_caught_up(args, directory):
    with Cluster(args.binary, Path(directory)) as cluster:
        place_topic(cluster, "only-here", [2])
        place_topic(cluster, TOPIC, [1, 2, 3])
        for topic in ("only-here", TOPIC):
            write(cluster, topic, "first")
        cluster[2].kill()
        for path in marks_of(cluster, 2):
            path.write_bytes(b"")
        cluster.start_again([2])
        until(lambda: metric(cluster, 2, "partitions_unvouched") == 1, "one has no leader to ask")
        described = command(cluster, "partition", "recover", "--json")
        assert "only-here" in described and TOPIC not in described, described


def test_the_lost_record_of_a_topic_does_not_cost_its_replicas(args, directory):
    with Cluster(args.binary, Path(directory), sets=["journal_bytes=0"]) as cluster:
        command(cluster, "topic", "create", TOPIC)
        wait_until_whole(cluster)
        marks = marks_of(cluster, 2)
        command(cluster, "topic", "create", "created-later", "--partitions", 2)
        for partition in (0, 1):
            command(cluster, "produce", "created-later", "-p", partition, "-m", "kept")
        wait_until_whole(cluster)
        cluster[2].kill()
        for path, content in marks.items():
            path.write_bytes(content)
        flip(cluster, 2, METADATA, b"created-later")
        cluster.start_again([2])
        wait_until_whole(cluster)
        assert "restarting to recover the partition" in "".join(cluster[2].log)
        assert read(cluster, "created-later") == ["kept", "kept"]
        cluster.stop()
        commands.verify_undamaged(cluster.binary, cluster[2].data_dir)


def test_an_election_without_the_absent_voter_is_reported(args, directory):
    with Cluster(args.binary, Path(directory)) as cluster:
        place_topic(cluster, TOPIC, [1, 2, 3])
        write(cluster, TOPIC, "first")
        cluster.kill()
        began = time.monotonic()
        cluster.start_again([2, 3])
        assert time.monotonic() - began >= 10, "the controller election waits for node 1"
        until(lambda: len(elections_in_doubt(cluster)) == 2, "both elections are listed", 30, 0.5)
        listed = {it["partition"]: it["absent"] for it in elections_in_doubt(cluster)}
        assert listed == {f"{TOPIC}-0": [1], f"{METADATA}-0": [1]}, listed
        status = commands.run(cluster.binary, "cluster", "status", address=cluster.address)
        assert "Elections in doubt: 2" in status.stdout, status
        assert sum(metric(cluster, node, "elections_in_doubt_total") for node in (2, 3)) == 2
        write(cluster, TOPIC, "second")
        assert "".join([*cluster[2].log, *cluster[3].log]).count("election in doubt") == 2
        cluster.start_again([1])
        wait_until_whole(cluster)
        assert read(cluster, TOPIC) == ["first", "second"]
