"""Undoing the deletion of a topic brings back the offsets of its groups."""

import json
import subprocess
from argparse import Namespace
from pathlib import Path
from typing import Any

import pytest

from kit import commands, kafka, machine
from kit.checks import running
from kit.cluster import Cluster
from kit.procedures import command
from kit.transactions import Producer
from kit.waiting import until
from tiering.test_restores import Bucket, await_upload, create, moment
from tiering.tiered_topics import tier, wait_for

RECORDS = 10


def fill(server: Any, topic: str) -> None:
    lines = "".join(f"{it}\n" for it in range(RECORDS))
    commands.output(server.binary, "produce", topic, address=server.address, stdin=lines)


def consume(server: Any, group: str, topic: str, count: int) -> list[str]:
    words = ("--group", group, "--from-beginning", "--max-records", count)
    return list(command(server, "consume", topic, *words).split())


def offsets(server: Any, group: str) -> dict[str, int]:
    rows = json.loads(command(server, "group", "describe", group, "--json"))
    return {it["topic"]: it["current_offset"] for it in rows}


def prepare(server: Any) -> None:
    """The group "settle" has read 7 records of "trades", and 2 of "rates"."""
    for topic, count in (("trades", 7), ("rates", 2)):
        create(server, topic)
        fill(server, topic)
        wait_for(server, "uploaded_end", RECORDS, topic)
        consume(server, "settle", topic, count)


def check_undo(server: Any, bucket: Bucket) -> None:
    prepare(server)
    words = ("--until", moment(), "--topic=trades")
    command(server, "topic", "delete", "trades", "--yes")
    consume(server, "settle", "rates", 3)

    assert bucket.restore(server, *words, "--prefix=old-")["groups"] == 0
    assert bucket.restore(server, *words, "--dry-run")["groups"] == 1
    assert offsets(server, "settle") == {"rates": 5}
    assert bucket.restore(server, *words)["groups"] == 1
    assert offsets(server, "settle") == {"rates": 5, "trades": 7}

    # A repeated restore leaves the newer commit alone.
    assert consume(server, "settle", "trades", 1) == ["7"]
    bucket.restore(server, *words)
    assert offsets(server, "settle") == {"rates": 5, "trades": 8}


@pytest.mark.middle
def test_an_undo_restores_only_the_offsets_of_its_topic(args: Namespace, path: Path) -> None:
    bucket = Bucket(args, path)
    with bucket.node("group_initial_rebalance_delay_ms=0") as node:
        check_undo(node, bucket)


@pytest.mark.gate
def test_an_undo_restores_the_offsets_on_three_nodes(args: Namespace, path: Path) -> None:
    bucket = Bucket(args, path)
    sets = [bucket.url, "tier_upload_interval_ms=500", "group_initial_rebalance_delay_ms=0"]
    with Cluster(args.binary, path, sets=sets) as cluster:
        check_undo(cluster, bucket)


@pytest.mark.middle
def test_an_undo_has_the_commits_that_are_not_uploaded(args: Namespace, path: Path) -> None:
    bucket = Bucket(args, path)
    with bucket.node("group_initial_rebalance_delay_ms=0") as node:
        prepare(node)
        await_upload(node, "__consumer_offsets")
        node.stop()
        node.sets = [*node.sets, "tier_upload_interval_ms=10m"]
        node.start_again()

        # A leader uploads only the first records after its start at once.
        for _ in range(2):
            consume(node, "settle", "trades", 1)
        job = Producer(node.address, "job", "trades", is_v2=True)
        assert job.init() == 0
        for offset, commits in ((4, True), (6, False)):
            assert (job.send_offset(offset), job.end(commits)) == (0, 0)
        until(lambda: offsets(node, "trades") == {"trades": 4}, "the markers are written")

        words = ("--until", moment(), "--topic=trades")
        command(node, "topic", "delete", "trades", "--yes")
        assert bucket.restore(node, *words)["groups"] == 2
        assert tier(node, "__consumer_offsets")["lag_bytes"] > 0
        assert offsets(node, "settle")["trades"] == 9
        assert offsets(node, "trades") == {"trades": 4}


@pytest.mark.middle
def test_an_undo_waits_until_the_group_has_no_members(args: Namespace, path: Path) -> None:
    bucket = Bucket(args, path)
    with bucket.node("group_initial_rebalance_delay_ms=0") as node:
        prepare(node)
        words = ("--until", moment(), "--topic=trades")
        command(node, "topic", "delete", "trades", "--yes")

        line = [args.binary, "consume", "rates", "--group=settle", "-b", node.address]
        with subprocess.Popen(line, stdout=subprocess.PIPE, env=machine.environment()) as member:
            try:
                assert member.stdout and member.stdout.readline() == b"2\n"
                (loss,) = bucket.restore(node, *words, code=1)["losses"]
            finally:
                member.terminate()
        assert "settle" in loss and "it has members" in loss
        assert "trades" not in command(node, "topic", "list")

        bucket.restore(node, *words)
        assert offsets(node, "settle")["trades"] == 7


@pytest.mark.gate
def test_an_undo_restores_a_queue_that_has_other_topics(args: Namespace, path: Path) -> None:
    def work(topic: str, count: int) -> list[str]:
        words = ("--share-group=workers", "--max-records", count)
        return list(command(node, "consume", topic, *words).split())

    bucket = Bucket(args, path)
    with bucket.node() as node:
        for topic in ("trades", "rates"):
            create(node, topic)
            fill(node, topic)
            await_upload(node, topic)
        command(node, "group", "config", "workers", "share.auto.offset.reset=earliest")
        assert (work("trades", 7)[-1], work("rates", 2)[-1]) == ("6", "1")
        words = ("--until", moment(), "--topic=trades")
        command(node, "topic", "delete", "trades", "--yes")

        assert bucket.restore(node, *words)["groups"] == 1
        assert (work("trades", 1), work("rates", 1)) == (["7"], ["2"])


@pytest.mark.middle
def test_a_topic_comes_back_from_quarantine_with_its_offsets(args: Namespace, path: Path) -> None:
    sets = ["offsets_topic_partitions=4", "group_initial_rebalance_delay_ms=0"]
    positions = {"settle": 7, "audit": 3, "report": 5, "billing": 1}
    with running(args, path / "data", cores=2, sets=sets) as node:
        for topic in ("trades", "rates"):
            command(node, "topic", "create", topic)
            fill(node, topic)
        for group, count in positions.items():
            consume(node, group, "trades", count)
        command(node, "topic", "delete", "trades", "--yes")
        consume(node, "settle", "rates", 2)
        node.stop()

        (entry,) = path.glob("data/quarantine/*-deleted-*")
        command(node, "log", "quarantine", "restore", path / "data", entry.name)
        node.start_again()
        assert consume(node, "audit", "trades", 1) == ["3"]

        # The next start does not apply the saved offsets again.
        command(node, "group", "delete", "billing", "--yes")
        node.stop()
        node.start_again()
        assert offsets(node, "settle") == {"trades": 7, "rates": 2}
        assert [offsets(node, group)["trades"] for group in ("audit", "report")] == [4, 5]
        assert "billing" not in command(node, "group", "list")


@pytest.mark.middle
def test_saved_offsets_outlast_a_crash_of_the_first_start(args: Namespace, path: Path) -> None:
    with running(args, path / "data", sets=["group_initial_rebalance_delay_ms=0"]) as node:
        command(node, "topic", "create", "trades")
        fill(node, "trades")
        consume(node, "settle", "trades", 7)
        command(node, "topic", "delete", "trades", "--yes")
        node.stop()
        (entry,) = path.glob("data/quarantine/*-deleted-*")
        command(node, "log", "quarantine", "restore", path / "data", entry.name)

        # As after a crash, the metadata log has the topic, and only the file has the offsets.
        (saved,) = path.glob("data/restored/*/offsets-*.json")
        hidden = saved.rename(path / "hidden")
        node.start_again()
        node.stop()
        hidden.rename(saved)

        node.start_again()
        assert offsets(node, "settle") == {"trades": 7}
        until(lambda: not saved.exists(), "the file is removed")


@pytest.mark.middle
@pytest.mark.parametrize("tombstones", ["unwritten", "durable"])
def test_offsets_outlast_a_crash_of_the_deletion(
    args: Namespace, path: Path, tombstones: str
) -> None:
    sets = ["offsets_topic_partitions=4", "group_initial_rebalance_delay_ms=0"]
    positions = {"settle": 7, "audit": 3, "report": 5}
    with running(args, path / "data", cores=2, sets=sets) as node:
        command(node, "topic", "create", "trades")
        fill(node, "trades")
        for group, count in (*positions.items(), ("former", 1)):
            consume(node, group, "trades", count)
        command(node, "group", "delete", "former", "--yes")
        with node.connect() as link:
            kafka.delete_topic(link, "trades")
        if tombstones == "durable":
            until(lambda: not any(offsets(node, it) for it in positions), "the offsets are gone")
        node.kill()
        for file in path.glob("data/quarantine/*/offsets-*"):
            file.unlink()

        node.start_again()
        node.stop()
        (entry,) = path.glob("data/quarantine/*-deleted-*")
        command(node, "log", "quarantine", "restore", path / "data", entry.name)
        node.start_again()
        assert {it: offsets(node, it)["trades"] for it in positions} == positions
        assert "former" not in command(node, "group", "list")
