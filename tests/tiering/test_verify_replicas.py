"""`tier verify` compares the bucket with every replica, or says which one it has left out."""

import json
from argparse import Namespace
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from kit import commands
from kit.checks import running
from kit.cluster import Cluster
from kit.mock_store import Request, mock_store
from kit.procedures import command, wait_until_whole
from kit.records import whole_batches, with_right_crc
from suite import needs
from tiering.test_restores import COMPACTED, SMALL, Bucket, create
from tiering.tiered_topics import no_cluster, wait_for

# A segment's header precedes its batches.
FIRST_BATCH_AT = 4096
VALUES = ("pay-100", "pay-200", "pay-300")


def fill(server: Any, topic: str, *settings: str) -> None:
    create(server, topic, *settings)
    for value in VALUES:
        command(server, "produce", topic, "-K:", "--message", f"{value[-3:]}:{value}")
    wait_for(server, "uploaded_end", len(VALUES), topic)


def raise_payment(batch: bytes) -> bytes:
    return batch.replace(b"pay-2", b"pay-9")


def forge(data_dir: str, topic: str, change: Callable[[bytes], bytes] = raise_payment) -> None:
    """Changes the batch with "pay-200" on a stopped node, and gives it the matching checksum."""
    segments = Path(data_dir).glob(f"topics/{topic}/*/0/[0-9]*.log")
    (segment,) = (it for it in segments if b"pay-200" in it.read_bytes())
    content = segment.read_bytes()
    batch = next(it for _, it in whole_batches(content[FIRST_BATCH_AT:]) if b"pay-200" in it)
    segment.write_bytes(content.replace(batch, with_right_crc(change(batch))))


def verify(bucket: Bucket, address: str, code: int = 0) -> dict[str, Any]:
    words = ("tier", "verify", "--set", bucket.url, "--json")
    done = commands.run(bucket.args.binary, *words, address=address)
    assert done.returncode == code, done
    return {row["topic"]: row for row in json.loads(done.stdout)}


def difference(node: int) -> list[str]:
    return [f"offsets 1 to 1: node {node} has other records than the bucket"]


@pytest.mark.middle
def test_a_forged_local_record_fails_the_verification(args: Namespace, path: Path) -> None:
    bucket = Bucket(args, path)
    with bucket.node() as node:
        fill(node, "ledger")
        fill(node, "table", COMPACTED)
        for row in verify(bucket, node.address).values():
            assert (row["compared"], row["uncompared"]) == (len(VALUES), []), row

        node.stop()
        for topic in ("ledger", "table"):
            forge(node.data_dir, topic)
        node.start_again()
        wait_for(node, "held", False, "ledger")
        (broker,) = json.loads(command(node, "cluster", "describe", "--json"))["brokers"]
        rows = verify(bucket, node.address, code=1)
        assert rows["ledger"]["problems"] == rows["table"]["problems"] == difference(broker["id"])


@pytest.mark.middle
def test_compaction_is_no_difference_and_an_absent_cluster_is_named(
    args: Namespace, path: Path
) -> None:
    bucket = Bucket(args, path)
    with bucket.node() as node:
        fill(node, "table", COMPACTED)
        command(node, "produce", "table", "-K:", "--message=200:newer")
        wait_for(node, "uploaded_end", 4, "table")
        command(node, "topic", "compact", "table")
        assert verify(bucket, node.address)["table"]["compared"] == 4

    absent, words = no_cluster(), ("tier", "verify", "--set", bucket.url)
    row = verify(bucket, absent)["table"]
    assert row["compared"] == 0 and row["uncompared"][0].startswith("all replicas: "), row
    said = commands.output(args.binary, *words, address=absent)
    assert "Not compared: the local records of all replicas" in said
    assert absent in commands.output(args.binary, *words, "-b", absent, code=1)


@pytest.mark.gate
def test_a_forged_record_is_found_on_a_follower(args: Namespace, path: Path) -> None:
    bucket = Bucket(args, path)
    with Cluster(args.binary, path, sets=[bucket.url, *SMALL]) as cluster:
        fill(cluster, "ledger")
        wait_until_whole(cluster)
        assert verify(bucket, cluster.address)["ledger"]["compared"] == 3 * len(VALUES)

        def leader() -> int:
            described = json.loads(command(cluster, "topic", "describe", "ledger", "--json"))
            return int(described["partitions"][0]["leader"])

        follower = next(it for it in cluster.nodes if it != leader())
        cluster[follower].stop()
        (omission,) = verify(bucket, cluster[leader()].address)["ledger"]["uncompared"]
        assert omission.startswith(f"node {follower}, offsets 0 to 2: "), omission

        forge(cluster[follower].data_dir, "ledger")
        cluster.start_again([follower])
        wait_until_whole(cluster)
        assert leader() != follower
        assert verify(bucket, cluster.address, code=1)["ledger"]["problems"] == difference(follower)


@pytest.mark.middle
def test_a_record_that_has_left_its_transaction_is_a_difference(
    args: Namespace, path: Path
) -> None:
    low_attributes_at, transactional = 22, 0x10
    bucket = Bucket(args, path)
    with bucket.node() as node:
        create(node, "table", COMPACTED)
        command(node, "produce", "table", "-K:", "--message=200:pay-200", "--transactional-id=t")
        wait_for(node, "uploaded_end", 2, "table")
        node.stop()

        def leave_transaction(batch: bytes) -> bytes:
            changed = bytearray(batch)
            changed[low_attributes_at] &= ~transactional
            return bytes(changed)

        forge(node.data_dir, "table", leave_transaction)
        node.start_again()
        wait_for(node, "held", False, "table")
        (problem,) = verify(bucket, node.address, code=1)["table"]["problems"]
        assert problem.startswith("offsets 0 to 0: "), problem


@pytest.mark.middle
@pytest.mark.needs(*needs.MOCK_STORE)
def test_a_compaction_during_the_comparison_is_no_difference(args: Namespace, path: Path) -> None:
    with mock_store(path) as store, running(args, sets=[*store.settings(), *SMALL]) as node:
        fill(node, "table", COMPACTED)
        command(node, "produce", "table", "-K:", "--message=200:newer", "--transactional-id=t")
        wait_for(node, "uploaded_end", 5, "table")

        compactions: list[str] = []

        def compact_before_the_first_download(request: Request) -> None:
            if request.kind == "get" and "/objects/" in request.key and not compactions:
                compactions.append(request.key)
                command(node, "topic", "compact", "table")

        store.intercept = compact_before_the_first_download
        sets = [word for it in store.settings() for word in ("--set", it)]
        command(node, "tier", "verify", *sets)
        assert compactions
