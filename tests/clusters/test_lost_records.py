"""Records that no replica has become a gap by one command. Everything else stays."""

import json
import re
import shutil
import time

import pytest
from confluent_kafka import Producer

from kit import commands, kafka
from kit.checks import running
from kit.cluster import Cluster
from kit.highwater import Highwater, refused_start
from kit.machine import run
from kit.mirrors import Mirror
from kit.procedures import command, metric, place_topic, wait_until_whole
from kit.protocol import Error
from kit.records import record_batch
from kit.waiting import until
from suite import needs

pytestmark = [pytest.mark.middle, pytest.mark.needs(needs.KCAT)]

SETS = ["journal_bytes=2MiB", "journal_settle_ms=600000", "balancer_mode=off"]
# Nothing tells when the ledger has its marks.
MARKS_S = 0.5


def put(site, *values):
    for value in values:
        command(site, "produce", "ledger", f"-m{value}")


def read(site):
    """What a stock client gets, by offset."""
    words = ("-C", "-b", site.address, "-t", "ledger", "-eq", "-Xcheck.crcs=true", "-f%o %s\n")
    said = run("timeout", "30", "kcat", *words)
    return {int(offset): value for offset, value in map(str.split, said.splitlines())}


def accept_loss(site, *words):
    return json.loads(command(site, "partition", "accept-loss", "ledger", "--json", *words))


def lose_journal(node):
    shutil.rmtree(f"{node.data_dir}/journal")
    said = refused_start(node.binary, node.data_dir, "missing", sets=node.sets)
    node.sets = [*node.sets, *re.findall(r"accept_lost_journal=\d+", said)]


def corrupt(data_dir, *values, topic="ledger"):
    found = [it for it in data_dir.glob(f"topics/{topic}/**/*.log")
             if values[0].encode() in it.read_bytes()]
    assert found
    for path in found:
        data = path.read_bytes()
        for value in values:
            data = data.replace(value.encode(), value.upper().encode())
        path.write_bytes(data)


def find_holes(cluster, node):
    command(cluster, "log", "scrub", "--broker", node)
    until(lambda: metric(cluster, node, "partitions_with_holes"), f"node {node} finds its hole")


def test_a_lost_journal_costs_only_its_records(args, directory):
    with Highwater(args.binary, directory, sets=SETS) as node:
        command(node, "topic", "create", "ledger", "--config=retention.floor.ms=86400000")
        put(node, "first", "second")
        node.stop()
        node.start_again()
        # A producer id would be metadata, which uses a journal on the same device too.
        with node.connect() as connection:
            batch = record_batch([b"third", b"fourth"])
            assert kafka.produce_errors(connection, "ledger", {0: batch}) == {0: 0}
        time.sleep(MARKS_S)
        node.kill()
        lose_journal(node)
        node.start_again()

        assert accept_loss(node)["partitions"][0]["lost"] == [[2, 4]]
        assert accept_loss(node, "--execute")["lost_records"] == 2
        assert read(node) == {0: "first", 1: "second"}
        put(node, "fifth")
        node.kill()
        node.start_again()
        assert read(node) == {0: "first", 1: "second", 4: "fifth"}
        assert accept_loss(node)["lost_records"] == 0
    commands.verify_undamaged(args.binary, directory)


def test_an_older_copy_of_the_journal_stops_the_start(args, directory):
    data_dir, older, right = (directory / it for it in ("data", "older", "right"))
    with Highwater(args.binary, data_dir, sets=SETS) as node:
        command(node, "topic", "create", "ledger")
        put(node, "first")
        shutil.copytree(data_dir / "journal", older)
        put(node, "second")
        time.sleep(MARKS_S)
        node.kill()

        (data_dir / "journal").rename(right)
        older.rename(data_dir / "journal")
        refused_start(args.binary, data_dir, "an old copy", sets=SETS)
        shutil.rmtree(data_dir / "journal")
        right.rename(data_dir / "journal")
        node.start_again()
        assert read(node) == {0: "first", 1: "second"}


@pytest.mark.parametrize("policy", ["delete", "compact"])
def test_corrupt_batches_of_any_size_become_gaps(args, directory, policy):
    sizes = [0, 1, 2, 3, 4, 9, 10, 57, 58, 900_000]
    with Highwater(args.binary, directory, sets=SETS) as node:
        command(node, "topic", "create", "ledger", "--config=segment.bytes=16777216")
        with node.connect() as connection:
            batches = [record_batch([value]) for size in sizes for value in (b"x" * size, b"kept")]
            if policy == "compact":
                batches = [record_batch([value], keys=[b"%d" % at])
                           for at, value in enumerate([b"x", b"kept"] * len(sizes))]
            for batch in batches:
                assert kafka.produce_errors(connection, "ledger", {0: batch}) == {0: 0}
        command(node, "config", "set", "ledger", f"cleanup.policy={policy}", "-y", "--accept-loss")
        node.stop()

        for path in directory.glob("topics/ledger/*/0/*.log"):
            data = path.read_bytes()
            for batch in batches[::2]:
                data = data.replace(batch[17:], batch[17:-1] + b"\xff")
            path.write_bytes(data)
        node.start_again()
        command(node, "log", "scrub")
        until(lambda: accept_loss(node)["lost_records"] == len(sizes), "the scrubber finds them")

        accept_loss(node, "--execute")
        assert read(node) == dict.fromkeys(range(1, 20, 2), "kept")
        assert command(node, "consume", "ledger", "-o", ":end").split() == ["kept"] * len(sizes)
        command(node, "produce", "ledger", "-knext", "-mnext")
        if policy == "compact":
            command(node, "topic", "compact", "ledger")
    commands.verify_undamaged(args.binary, directory)


def test_a_cluster_gives_up_only_what_every_replica_lacks(args, directory):
    values = [f"value-{it}" for it in "abcdefg"]
    with Cluster(args.binary, directory, sets=SETS) as cluster:
        command(cluster, "topic", "create", "ledger", "-p1")
        put(cluster, *values)
        wait_until_whole(cluster)
        cluster.stop()
        for node, (start, end) in {1: (1, 5), 2: (2, 4), 3: (2, 6)}.items():
            corrupt(directory / str(node), *values[start:end])
        cluster.start_again([1, 2])
        for node in (1, 2):
            find_holes(cluster, node)

        done = commands.run(args.binary, "partition", "accept-loss", "ledger", "--execute",
                            address=cluster.address)
        assert done.returncode == 1 and "nodes [3]" in done.stderr, done.stderr
        cluster.start_again([3])
        find_holes(cluster, 3)

        assert accept_loss(cluster, "--execute")["lost_records"] == 2
        put(cluster, "next")
        kept = {at: it for at, it in enumerate([*values, "next"]) if at not in (2, 3)}
        assert read(cluster) == kept
        wait_until_whole(cluster)
    for node in (1, 2, 3):
        commands.verify_undamaged(args.binary, directory / str(node))


def test_a_pass_keeps_records_that_only_the_leader_lacks(args, directory):
    values = [f"value-{it}" for it in "abcdefg"]
    with Cluster(args.binary, directory, sets=[*SETS, "scrub_mb_per_second=0"]) as cluster:
        place_topic(cluster, "ledger", [1, 2, 3], "--config=cleanup.policy=compact")
        wait_until_whole(cluster)
        with cluster[1].connect() as connection:
            for value in values:
                # Each batch is verified by a read of its own.
                batch = record_batch([value.encode()], keys=[value[-1].encode() * 600_000])
                assert kafka.produce_errors(connection, "ledger", {0: batch}) == {0: 0}
        command(cluster, "topic", "compact", "ledger")

        def has_copied(node):
            return list((directory / str(node)).glob("topics/ledger/*/0/compacted-*/manifest*"))

        until(lambda: all(map(has_copied, (1, 2, 3))), "all replicas have the compacted records")
        wait_until_whole(cluster)
        cluster.stop()
        for node in (1, 2, 3):
            corrupt(directory / str(node), values[1])
        corrupt(directory / "1", values[5])
        cluster.start_again([1, 2, 3])
        elect = ("partition", "elect-leaders")
        until(lambda: not commands.run(args.binary, *elect, address=cluster.address).returncode,
              "node 1 leads")

        with cluster[1].connect() as connection:
            lost = Error.KAFKA_STORAGE_ERROR
            until(lambda: kafka.fetch(connection, "ledger", 0, 1)[0] == lost, "offset 1 is lost")

        # Only the pass finds the leader's second hole.
        words = ("partition", "accept-loss", "ledger", "--execute")
        said = commands.run(args.binary, *words, address=cluster.address)
        assert said.returncode == 1 and "the leader also lacks" in said.stderr, said.stderr

        cluster[1].stop()
        with cluster[2].connect() as connection:
            until(lambda: kafka.leaders(connection, "ledger")[0] in (2, 3), "another replica leads")
        cluster.start_again([1])
        find_holes(cluster, 1)
        assert accept_loss(cluster, "--execute")["lost_records"] == 1
        assert read(cluster) == {at: it for at, it in enumerate(values) if at != 1}


def send(producer, value):
    errors = []
    producer.produce("ledger", value, on_delivery=lambda error, _: errors.append(error))
    producer.flush(60)
    assert errors == [None]


def test_producers_and_committed_transactions_outlive_the_loss_of_the_end(args, directory):
    data_dir, earlier = directory / "data", directory / "earlier"
    with Highwater(args.binary, data_dir, sets=SETS) as node:
        command(node, "topic", "create", "ledger")
        settings = {"bootstrap.servers": node.address, "log_level": 0}
        plain = Producer(settings | {"enable.idempotence": True})
        writers = {it: Producer(settings | {"transactional.id": it})
                   for it in ("commits", "aborts")}
        send(plain, "first")
        for name, writer in writers.items():
            writer.init_transactions(60)
            writer.begin_transaction()
            send(writer, name)
        node.stop()
        node.start_again()

        shutil.copytree(data_dir / "topics/ledger", earlier)
        writers["commits"].commit_transaction(60)
        writers["aborts"].abort_transaction(60)
        send(plain, "lost")
        node.stop()

        # Only this topic loses its end, as if the coordinator were on another node.
        for path in data_dir.glob("topics/ledger/*/0/*"):
            older = earlier / path.relative_to(data_dir / "topics/ledger")
            path.unlink()
            if older.exists():
                shutil.copy(older, path)
        shutil.rmtree(data_dir / "checkpoint")
        node.start_again()

        words = ("partition", "accept-loss", "ledger")
        said = commands.run(args.binary, *words, address=node.address)
        assert said.returncode == 1 and "--abort-transactions" in said.stderr, said.stderr
        assert accept_loss(node, "--execute", "--abort-transactions")["lost_records"] == 3
        node.stop()
        node.start_again()
        send(plain, "next")
        until(lambda: "next" in read(node).values(), "the transactions have ended")
        assert list(read(node).values()) == ["first", "commits", "next"]


@pytest.mark.parametrize("policy", ["delete", "compact"])
def test_a_copy_keeps_the_hole_that_its_source_can_fill(args, directory, policy):
    with running(args) as source, Highwater(args.binary, directory, sets=SETS) as node:
        command(source, "topic", "create", "ledger", f"--config=cleanup.policy={policy}")
        for value in ("first", "second", "third"):
            command(source, "produce", "ledger", f"-k{value[0]}", f"-m{value}")
        Mirror(node, source).create().catch_up("ledger")
        node.stop()
        corrupt(directory, "second")
        node.start_again()
        command(node, "log", "scrub")

        def attempt():
            words = ("partition", "accept-loss", "ledger", "--execute")
            done = commands.run(args.binary, *words, address=node.address)
            return "is known to be lost" not in done.stdout and done

        done = until(attempt, "the scrubber finds the hole")
        assert done.returncode == 1 and "a mirror's copy" in done.stderr, done.stderr


def test_coordinators_go_on_after_a_loss_on_all_replicas(args, directory):
    sets = [*SETS, "offsets_topic_partitions=1", "transaction_state_log_num_partitions=1"]
    with Cluster(args.binary, directory, sets=sets) as cluster:
        def work(name):
            command(cluster, "produce", "ledger", f"-m{name}", f"-Xtransactional.id={name}")
            reset = ("group", "reset-offsets", name, "--topic=ledger", "--to-latest", "--execute")
            command(cluster, *reset)

        command(cluster, "topic", "create", "ledger", "-p1")
        for name in ("early", "middle", "late"):
            work(name)
        wait_until_whole(cluster)
        cluster.stop()
        for node in (1, 2, 3):
            corrupt(directory / str(node), "middle", topic="__*")
        cluster.start_again([1, 2, 3])
        for node in (1, 2, 3):
            find_holes(cluster, node)

        for kind in ("group", "transaction"):
            def is_counted(kind=kind):
                said = commands.run(args.binary, kind, "accept-loss", address=cluster.address)
                return "corrupt record" in said.stderr

            until(is_counted, f"the {kind} coordinator has found its loss")
            result = json.loads(command(cluster, kind, "accept-loss", "--execute", "--json"))
            assert result["accepted"]
        work("next")
        assert list(read(cluster).values()) == ["early", "middle", "late", "next"]
        wait_until_whole(cluster)
