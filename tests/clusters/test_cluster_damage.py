"""Files of a cluster's nodes are damaged under load: what another replica has is repaired, and
nothing wrong is served. What none has is given up only where an operator has said so."""

import os
import random
import shutil
import time
from pathlib import Path

import pytest

from clusters.cluster_load import TOPIC, check_records, command, status
from damage.damage_format import scan
from kit import commands
from kit.cluster import Cluster
from kit.commands import verify_undamaged
from kit.numbered_lines import NumberedLines
from kit.procedures import metric, place_topic, recover, scrub, wait_until_whole
from kit.records import with_right_crc
from kit.waiting import until

pytestmark = pytest.mark.gate

PARTITIONS, DIGITS = 3, 2000
# Some segments of each partition are full within a second.
SETTINGS = ("first_segment_bytes=65536", "scrub_mb_per_second=200")
SEGMENT_BYTES = 1 << 20
METADATA = "__cluster_metadata"
RESTORED, COPIED = "is restored from its spare", "the metadata log has been copied"


def segments(cluster, node):
    """Of the topic, those that take no more records."""
    try:
        partitions = scan(cluster.data_dirs[node - 1]).items()
    except FileNotFoundError:
        # One got its final name meanwhile.
        return segments(cluster, node)
    return [one for (topic, _), it in partitions if topic == TOPIC for one in it.sealed]


def path_of(cluster, node, segment):
    return cluster.data_dirs[node - 1] / segment.path


def flip(file, at):
    with open(file, "r+b") as opened:
        opened.seek(at)
        byte = opened.read(1)[0]
        opened.seek(at)
        opened.write(bytes([byte ^ 1 << random.randrange(8)]))


def flip_batch(cluster, node, segment):
    """A bit in the records of a batch."""
    batch = random.choice(segment.batches)
    flip(path_of(cluster, node, segment), batch.stop - random.randrange(1, 1000))


def begin(cluster):
    size = ("--config", f"segment.bytes={SEGMENT_BYTES}")
    command(cluster, "topic", "create", TOPIC, "--partitions", PARTITIONS, *size)


def check_equal(cluster):
    """Every node has the same records, and nothing that is damaged."""
    until(lambda: not status(cluster)[1], "all nodes have caught up")
    cluster.stop()
    logs = []
    for data_dir in cluster.data_dirs:
        verify_undamaged(cluster.binary, data_dir)
        partitions = scan(data_dir)
        logs.append({key: [batch.data for batch in it.batches] for key, it in partitions.items()})
    topic = [{key: log for key, log in one.items() if key[0] == TOPIC} for one in logs]
    assert topic[0] == topic[1] == topic[2], "replicas are equal"


@pytest.mark.parametrize("source", ["replicas", "journal"])
def test_a_node_whose_files_were_damaged_while_it_was_stopped(args, directory, source):
    # A journal of the default size still has most of the records.
    journal = [f"journal_bytes={SEGMENT_BYTES}"] if source == "replicas" else []
    with Cluster(args.binary, Path(directory), sets=[*SETTINGS, *journal]) as cluster:
        begin(cluster)
        with NumberedLines(cluster, TOPIC, DIGITS) as load:
            until(lambda: len(segments(cluster, 2)) > 8, "there are full segments")
            cluster[2].kill()
            full = segments(cluster, 2)
            random.shuffle(full)
            gone, cut, foreign, other, *rest = full
            path_of(cluster, 2, gone).unlink()
            with open(path_of(cluster, 2, cut), "r+b") as opened:
                opened.truncate(8192)
            shutil.copy(path_of(cluster, 2, other), path_of(cluster, 2, foreign))
            for segment in rest[:3]:
                flip_batch(cluster, 2, segment)
            cluster.start_again([2])
            scrub(cluster, 2)
        check_records(cluster, load)
        is_replayed = source == "journal" and "repaired from the journal" in "".join(cluster[2].log)
        assert is_replayed or metric(cluster, 2, "repaired_batches_total") > 3
        check_equal(cluster)


def test_damage_that_comes_while_a_node_runs(args, directory):
    with Cluster(args.binary, Path(directory), sets=SETTINGS) as cluster:
        begin(cluster)
        with NumberedLines(cluster, TOPIC, DIGITS) as load:
            until(lambda: len(segments(cluster, 1)) > 3, "there are full segments")
            for node in (1, 2, 3):
                for segment in segments(cluster, node)[:2]:
                    flip_batch(cluster, node, segment)
                scrub(cluster, node)
        check_records(cluster, load)
        repaired = [metric(cluster, node, "repaired_batches_total") for node in (1, 2, 3)]
        assert min(repaired) > 0, repaired
        check_equal(cluster)


def first_of_metadata(cluster, node):
    partitions = scan(cluster.data_dirs[node - 1]).items()
    (log,) = (it for (topic, _), it in partitions if topic == METADATA)
    return log.segments[0]


def test_each_file_that_a_start_needs(args, directory):
    with Cluster(args.binary, Path(directory), sets=SETTINGS) as cluster:
        begin(cluster)
        data_dir = cluster.data_dirs[1]

        def check(end, said, harm, *arguments):
            end()
            harm(*arguments)
            cluster.start_again([2])
            assert said in "".join(cluster[2].log), f"{harm.__name__}{arguments} is not told"
            wait_until_whole(cluster)

        def flip_metadata():
            segment = first_of_metadata(cluster, 2)
            flip(path_of(cluster, 2, segment), segment.batches[0].stop - 5)

        with NumberedLines(cluster, TOPIC, 100) as load:
            for name in ("superblock", "vote", "cluster.toml"):
                check(cluster[2].kill, RESTORED, os.unlink, data_dir / name)
                check(cluster[2].stop, RESTORED, os.truncate, data_dir / name, 20)
            # In a port: it is as good a text as before.
            at = (data_dir / "cluster.toml").stat().st_size - 3
            check(cluster[2].kill, RESTORED, flip, data_dir / "cluster.toml", at)
            for end in (cluster[2].kill, cluster[2].stop):
                check(end, COPIED, flip_metadata)
                check(end, COPIED, shutil.rmtree, data_dir / "topics" / METADATA)
            # It votes again: node 3 alone would elect nobody.
            cluster[1].kill()
            cluster[3].kill()
            cluster.start_again([3])
            cluster.start_again([1])
        check_records(cluster, load)
        check_equal(cluster)


def test_a_replica_with_other_records_is_rebuilt_though_its_checksums_are_right(args, directory):
    with Cluster(args.binary, Path(directory), sets=SETTINGS) as cluster:
        begin(cluster)
        with NumberedLines(cluster, TOPIC, DIGITS):
            until(lambda: len(segments(cluster, 1)) > 3, "there are full segments")
        wait_until_whole(cluster)

        def total(kind):
            return sum(metric(cluster, node, f"digests_{kind}_total") for node in (2, 3))

        segment = segments(cluster, 1)[0]
        batch = segment.batches[0]
        assert total("different") == 0
        with open(path_of(cluster, 1, segment), "r+b") as opened:
            opened.seek(batch.position)
            opened.write(with_right_crc(batch.data[:-2] + b"x" + batch.data[-1:]))
        command(cluster, "log", "scrub")
        until(lambda: total("equal"), "replicas have compared their logs")
        cluster[1].line(lambda it: "is copied again" in it, 60, "rebuild its replica")
        assert "HighwaterReplicasDiffer" in cluster.said(200)

        # Consumers may have read the wrong record, so the nodes report it until they restart.
        for node in (2, 3):
            if metric(cluster, node, "digests_different_total"):
                until(lambda: "ReplicasDiffer" in str(status(cluster)), "the status reports it")
                cluster[node].stop()
                cluster.start_again([node])
        wait_until_whole(cluster)
        assert list(cluster.data_dirs[0].glob("quarantine/*-corrupt-*")), "its files are kept"
        check_equal(cluster)


def write(cluster, *values):
    lines = "".join(f"{value}\n" for value in values)
    commands.output(cluster.binary, "produce", TOPIC, address=cluster.address, stdin=lines)


def leave_the_shorter_of_two_replicas(cluster, *words):
    """Node 2 is there and has one record; node 3 has three that were acknowledged, and is gone."""
    place_topic(cluster, TOPIC, [3, 2], *words)
    write(cluster, "both")
    cluster[2].kill()
    write(cluster, "lost", "lost")
    # Until its marks say that they are committed. Otherwise it would truncate them as usual.
    time.sleep(2)
    cluster[3].kill()
    cluster.start_again([2])


def check_gone_on_without_the_longer(cluster):
    write(cluster, "new")
    cluster.start_again([3])
    wait_until_whole(cluster)
    command(cluster, "partition", "move", TOPIC, 0, "--to", 3)
    read = command(cluster, "consume", TOPIC, "--from-beginning", "--exit-at-end")
    assert read.split() == ["both", "new"], read
    cluster.stop()
    kept = Path(cluster[3].data_dir, "quarantine").rglob("*.log")
    assert any(b"lost" in file.read_bytes() for file in kept), "what was given up is in quarantine"


def test_an_operator_gives_up_what_a_lost_replica_alone_had(args, directory):
    with Cluster(args.binary, Path(directory), sets=SETTINGS) as cluster:
        leave_the_shorter_of_two_replicas(cluster)
        until(lambda: any(metric(cluster, node, "partitions_deadlocked") for node in (1, 2)),
              "nobody is elected")
        assert "are lost" in command(cluster, "partition", "recover")
        recover(cluster, TOPIC)
        check_gone_on_without_the_longer(cluster)


def test_a_topic_that_allows_it_goes_on_without_an_operator(args, directory):
    with Cluster(args.binary, Path(directory), sets=SETTINGS) as cluster:
        allowed = ("--config", "unclean.leader.election.enable=true")
        leave_the_shorter_of_two_replicas(cluster, *allowed)
        check_gone_on_without_the_longer(cluster)
