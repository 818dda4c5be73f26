"""Compacted topics on real disks: offsets, absent replicas, corruption, full disks and kills."""

import json
import os
import random
import time
from argparse import Namespace
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from kit import commands, kafka
from kit.cluster import Cluster
from kit.highwater import Highwater
from kit.procedures import command, metric, place_topic, recover, scrub, wait_until_whole
from kit.protocol import Error
from kit.records import record_batch, whole_batches
from kit.waiting import until
from clusters.node_losses import loss_of
from suite import needs

pytestmark = pytest.mark.middle

TOPIC = "users"
FAST = ("log_cleaner_backoff_ms=20",)
Table = dict[str, str | None]


def create(broker: Any, *settings: str) -> None:
    flags = [f"--config={it}" for it in ("cleanup.policy=compact", *settings)]
    command(broker, "topic", "create", TOPIC, *flags)


def write(broker: Any, records: Table, *flags: str) -> None:
    lines = "".join(json.dumps({"key": key, "value": it}) + "\n" for key, it in records.items())
    words = ("produce", TOPIC, "--json", *flags)
    commands.output(broker.binary, *words, address=broker.address, stdin=lines)


def read(broker: Any, *flags: object) -> list[dict[str, Any]]:
    words = ("consume", TOPIC, "--json", "--exit-at-end", *(flags or ["--from-beginning"]))
    return [json.loads(line) for line in command(broker, *words).splitlines()]


def table(broker: Any) -> Table:
    return {it["key"]: it["value"] for it in read(broker)}


def numbered(count: int, value: str) -> Table:
    return {f"key {number}": f"{value} {number}" for number in range(count)}


def generations(data_dir: Path) -> list[str]:
    return sorted(it.name for it in data_dir.glob(f"topics/{TOPIC}/*/0/compacted-*"))


def wait_until_copied(cluster: Cluster) -> None:
    def are_equal() -> bool:
        first, *others = map(generations, cluster.data_dirs)
        return len(first) == 1 and all(it == first for it in others)

    until(are_equal, "all nodes have the same generation")


def corrupt(data_dir: Path) -> None:
    (path,) = data_dir.glob(f"topics/{TOPIC}/*/0/compacted-*/*.log")
    with path.open("r+b") as file:
        file.seek(4200)
        file.write(b"corruption")


def standalone(args: Namespace, directory: Path) -> Any:
    broker: Any = Highwater(args.binary, directory, cores=1, sets=FAST)
    broker.binary = args.binary
    return broker


def holds_deleted_files(broker: Highwater) -> bool:
    links = Path(f"/proc/{broker.process.pid}/fd").iterdir()
    return any("/topics/" in it and "(deleted)" in it for it in map(os.path.realpath, links))


def test_survivors_keep_offsets_timestamps_and_headers(args: Namespace, directory: Path) -> None:
    rng, began_ms = random.Random(1), time.time_ns() // 1_000_000
    with standalone(args, directory) as broker:
        create(broker)
        for number in range(12):
            records = {f"key {rng.randrange(40)}": f"value {number}" for _ in range(10)}
            codec = ("none", "gzip", "snappy", "lz4", "zstd")[number % 5]
            flags = (f"--timestamp={began_ms + number}", f"--header=batch={number}")
            write(broker, dict(records), *flags, "-X", f"compression.type={codec}")
        before = read(broker)
        kept = sorted({it["key"]: it for it in before}.values(), key=lambda it: it["offset"])
        command(broker, "topic", "compact", TOPIC)
        for start in range(len(before)):
            assert read(broker, "--offset", start) == [it for it in kept if it["offset"] >= start]
        for at_ms in range(began_ms, began_ms + 12):
            later = [it for it in kept if it["timestamp"] >= at_ms]
            assert read(broker, "--from-timestamp", at_ms) == later
        assert read(broker, "--latest-per-key") and not holds_deleted_files(broker)
        for stop in (broker.stop, broker.kill):
            stop()
            commands.verify_undamaged(args.binary, directory)
            broker.start_again()
            assert read(broker) == kept
    assert "manifest" in commands.output(args.binary, "log", "dump", directory / "topics" / TOPIC)


def test_requests_that_do_not_fit_a_compacted_topic_are_rejected(
    args: Namespace, directory: Path
) -> None:
    with standalone(args, directory) as broker, broker.connect() as connection:
        create(broker, "compression.type=zstd")
        assert kafka.produce(connection, TOPIC, record_batch())[0] == Error.INVALID_RECORD
        assert kafka.produce(connection, TOPIC, record_batch(keys=[b"key"])) == (0, 0)
        ((_, batch),) = whole_batches(kafka.fetch(connection, TOPIC, 0, 0)[3])
        assert batch[22] & 7 == 4, "compression.type has no effect"
        assert table(broker) == {"key": "value"}
        trim = ("topic", "delete-records", TOPIC, "--before", 1, "--yes")
        assert "cleanup.policy" in command(broker, *trim, code=1)
        command(broker, "config", "set", TOPIC, "cleanup.policy=delete,compact")
        command(broker, *trim)
        command(broker, "config", "set", TOPIC, "cleanup.policy=delete")
        assert kafka.produce(connection, TOPIC, record_batch()) == (0, 1)
        assert "not compacted" in command(broker, "topic", "compact", TOPIC, code=1)


def test_an_absent_replica_delays_the_purge_and_revives_no_key(
    args: Namespace, directory: Path
) -> None:
    with Cluster(args.binary, directory, sets=FAST) as cluster:
        create(cluster, "delete.retention.ms=200")
        write(cluster, numbered(100, "old"))
        command(cluster, "topic", "compact", TOPIC)
        wait_until_copied(cluster)
        cluster[3].stop()
        write(cluster, dict.fromkeys(numbered(50, "")) | {"last": "record"})
        command(cluster, "topic", "compact", TOPIC)
        describe: Callable[[], str] = partial(command, cluster, "topic", "describe", TOPIC)
        until(lambda: "waits for node 3" in describe(), "the purge waits")
        delayed = partial(metric, cluster, name="compaction_purge_delayed_partitions")
        until(lambda: delayed(node=1) + delayed(node=2) == 1, "a metric says so")
        assert list(table(cluster).values()).count(None) == 50
        cluster.start_again([3])
        expected = dict(list(numbered(100, "old").items())[50:]) | {"last": "record"}
        until(lambda: table(cluster) == expected, "the tombstones are purged")
        wait_until_copied(cluster)
        command(cluster, "partition", "move", TOPIC, 0, "--to", 3)
        assert table(cluster) == expected
        command(cluster, "partition", "move", TOPIC, 0, "--to", 1)
        assert table(cluster) == expected


def test_a_requested_pass_waits_for_a_new_leader(args: Namespace, directory: Path) -> None:
    with Cluster(args.binary, directory, sets=FAST) as cluster:
        create(cluster)
        for node in cluster.nodes:
            write(cluster, numbered(100, f"round {node}"))
            cluster[node].kill()
            command(cluster, "topic", "compact", TOPIC)
            assert len(read(cluster)) == 100
            cluster.start_again([node])
            wait_until_whole(cluster)


def test_a_corrupt_generation_is_repaired_from_another_replica(
    args: Namespace, directory: Path
) -> None:
    with Cluster(args.binary, directory, sets=FAST) as cluster:
        create(cluster)
        for value in ("old", "new"):
            write(cluster, numbered(5000, value))
        command(cluster, "topic", "compact", TOPIC)
        wait_until_copied(cluster)
        for node, data_dir in enumerate(cluster.data_dirs, 1):
            corrupt(data_dir)
            scrub(cluster, node)
        assert table(cluster) == numbered(5000, "new")
        wait_until_whole(cluster)
        cluster.stop()
        for data_dir in cluster.data_dirs:
            commands.verify_undamaged(args.binary, data_dir)


def test_a_replica_replaces_a_generation_whose_only_copy_is_corrupt(
    args: Namespace, directory: Path
) -> None:
    with Cluster(args.binary, directory, sets=FAST) as cluster:
        place_topic(cluster, TOPIC, [1, 2], "--config=cleanup.policy=compact")
        for value in ("old", "new"):
            write(cluster, numbered(5000, value))
        cluster[2].stop()
        command(cluster, "topic", "compact", TOPIC)
        corrupt(cluster.data_dirs[0])
        cluster.start_again([2])
        found = partial(map, generations, cluster.data_dirs[:2])
        until(lambda: len({tuple(it) for it in found()}) == 1, "both have the same generation")
        assert table(cluster) == numbered(5000, "new")


def test_a_generation_of_lost_records_is_not_copied_after_an_unclean_election(
    args: Namespace, directory: Path
) -> None:
    with Cluster(args.binary, directory, sets=FAST) as cluster:
        place_topic(cluster, TOPIC, [3, 2], "--config=cleanup.policy=compact")
        write(cluster, {"both": "record"})
        cluster[2].kill()
        write(cluster, numbered(5, "lost"))
        command(cluster, "topic", "compact", TOPIC)
        cluster[3].kill()
        cluster.start_again([2])
        recover(cluster, TOPIC)
        write(cluster, numbered(10, "new"))
        cluster.start_again([3])
        wait_until_whole(cluster)
        time.sleep(1.5)
        for node in (2, 3):
            command(cluster, "partition", "move", TOPIC, 0, "--to", node)
            assert table(cluster) == {"both": "record"} | numbered(10, "new")


def test_corruption_of_the_only_copy_needs_the_operators_consent(
    args: Namespace, directory: Path
) -> None:
    with standalone(args, directory) as broker:
        create(broker)
        for key in ("lost", "kept"):
            write(broker, {key: "x" * 1000})
        command(broker, "topic", "compact", TOPIC)
        write(broker, {"later": "record"})
        broker.stop()
        corrupt(directory)
        assert commands.log_verify(args.binary, directory).damages
        broker.start_again()
        refused = commands.run(args.binary, "topic", "compact", TOPIC, address=broker.address)
        assert refused.returncode == 1 and "corrupt" in refused.stdout + refused.stderr, refused
        command(broker, "topic", "compact", TOPIC, "--accept-loss")
        write(broker, {"new": "record"})
        assert list(table(broker)) == ["kept", "later", "new"]
    commands.verify_undamaged(args.binary, directory)


@pytest.mark.needs(needs.ROOT_ALREADY)
def test_a_pass_that_frees_little_waits_for_disk_space(args: Namespace, directory: Path) -> None:
    with loss_of("full") as full, full.start(partial(Cluster, args.binary), directory) as cluster:
        create(cluster)
        write(cluster, numbered(5000, "old"))
        write(cluster, numbered(1, "new"))
        for node in cluster.nodes:
            full.take(cluster, node)
        # A node looks at its free space every second.
        time.sleep(1.5)
        refused = commands.run(args.binary, "topic", "compact", TOPIC, address=cluster.address)
        assert refused.returncode == 1 and "free space" in refused.stdout, refused
        assert len(read(cluster)) == 5001
        full.give_back(cluster, list(cluster.nodes))
        time.sleep(1.5)
        command(cluster, "topic", "compact", TOPIC)
        assert len(read(cluster)) == 5000


@pytest.mark.needs(needs.ROOT_ALREADY)
def test_full_disks_are_compacted_on_all_replicas(args: Namespace, directory: Path) -> None:
    with loss_of("full") as full, full.start(partial(Cluster, args.binary), directory) as cluster:
        create(cluster)
        for letter in "abcdefgh":
            write(cluster, numbered(50, letter * 10_000))
        for node in cluster.nodes:
            full.take(cluster, node)
        wait_until_copied(cluster)
        assert len(read(cluster)) == 50
        write(cluster, numbered(50, "new"))
        assert table(cluster) == numbered(50, "new")


def test_kills_during_passes_lose_no_key(args: Namespace, directory: Path) -> None:
    rng = random.Random(2)
    expected: dict[bytes, bytes] = {}
    with standalone(args, directory) as broker:
        create(broker, "max.compaction.lag.ms=1")
        for _ in range(10):
            with broker.connect() as connection:
                for _ in range(rng.randrange(5, 40)):
                    keys = [b"%d" % rng.randrange(2000) for _ in range(50)]
                    values = [rng.randbytes(50).hex().encode() for _ in keys]
                    assert kafka.produce(connection, TOPIC, record_batch(values, keys=keys))[0] == 0
                    expected |= dict(zip(keys, values, strict=True))
            broker.kill()
            broker.start_again()
        command(broker, "topic", "compact", TOPIC)
        found = [(it["key"].encode(), it["value"].encode()) for it in read(broker)]
        assert sorted(found) == sorted(expected.items())
        until(lambda: len(generations(directory)) == 1, "the former generations are removed")
