"""`tier claim` counts what the bucket would lose, and the owner's retention floor binds it."""

import contextlib
import json
import shutil
from argparse import Namespace
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from kit import commands
from kit.checks import running
from kit.cluster import Cluster
from kit.messages import call
from kit.procedures import command, wait_until_whole
from kit.records import now_ms
from kit.waiting import until
from tiering.test_archive_procedures import node_on, replace, wait_for_problem, wait_for_renewals
from tiering.test_restores import ONLY_IN_BUCKET, configure, create, put, read
from tiering.tiered_history import EVENTS, RECORDS, History
from tiering.tiered_topics import tier, wait_for

HOUR_MS = 3_600_000
POLICY_VIOLATION = 44
FLOOR, NO_FLOOR = "retention.floor.ms=30m", "retention.floor.ms=0"


def claim(server: Any, *words: str, code: int) -> tuple[dict[tuple[str, str], int], str]:
    """The lost records by topic and cause, and the standard error."""
    done = commands.run(server.binary, "tier", "claim", "--json", *words, address=server.address)
    assert done.returncode == code, done
    document = json.loads(done.stdout)
    assert document["claimed"] == (code == 0 and "--yes" in words), document
    assert not document["uncounted"], document
    return {(it["topic"], it["cause"]): it["records"] for it in document["losses"]}, done.stderr


def delete_before(server: Any, topic: str, offset: int) -> None:
    command(server, "topic", "delete-records", topic, f"--before={offset}", "--yes")


def change(server: Any, topic: str, *settings: str) -> None:
    """For settings that may delete records."""
    command(server, "config", "set", topic, *settings, "--accept-loss")


@contextlib.contextmanager
def drill_of(args: Namespace, path: Path, production: Any, history: History) -> Iterator[Any]:
    """A fenced node on a backup of `production`, which goes on running."""
    production.stop()
    shutil.copytree(path / "data", path / "drill")
    production.start_again()
    wait_for_renewals(history)
    with node_on(args, path / "drill", history) as drill:
        wait_for_problem(drill, "tier claim", "kept")
        yield drill


@pytest.mark.middle
def test_a_claim_counts_each_kind_of_loss_and_needs_the_flag(args: Namespace, path: Path) -> None:
    history = History(path / "bucket")
    with node_on(args, path / "data", history) as production:
        for topic in ("kept", "trimmed", "deleted", "untiered", "shorter"):
            create(production, topic)
            put(production, topic, "a", "b", timestamp=now_ms() - HOUR_MS)
        put(production, "shorter", "young")
        create(production, "table", "cleanup.policy=compact")
        put(production, "table", "key", "key")

        with drill_of(args, path, production, history) as drill:
            assert claim(drill, "--dry-run", code=0)[0] == {}

            delete_before(drill, "trimmed", 1)
            command(drill, "topic", "delete", "deleted", "--yes")
            change(drill, "untiered", "remote.storage.enable=false",
                   "remote.log.delete.on.disable=true")
            change(drill, "shorter", "retention.ms=30m")
            command(drill, "topic", "compact", "table")
            create(production, "later")
            put(production, "later", "a")

            expected = {
                ("trimmed", "deleted_records"): 1, ("deleted", "deleted_topic"): 2,
                ("untiered", "tiering_off"): 2, ("shorter", "retention"): 2,
                ("table", "compaction"): 2, ("later", "missing_partition"): 1,
            }
            for flag in ("--dry-run", "--yes"):
                losses, said = claim(drill, flag, code=1)
                assert losses == expected
                assert "up to 10 records; pass --accept-loss" in said
            assert claim(drill, "--dry-run", "--accept-loss", code=0)[0] == expected
            put(production, "kept", "the owner still uploads")

            assert claim(drill, "--yes", "--accept-loss", code=0)[0] == expected
            wait_for_problem(production, "another cluster", "kept")


@pytest.mark.middle
def test_the_floor_of_the_owner_binds_a_claim(args: Namespace, path: Path) -> None:
    history = History(path / "bucket")
    with node_on(args, path / "data", history) as production:
        for topic in ("kept", "deleted"):
            create(production, topic, FLOOR, ONLY_IN_BUCKET)
            put(production, topic, "old", timestamp=now_ms() - HOUR_MS)
            put(production, topic, "young", "younger")

        with drill_of(args, path, production, history) as drill:
            delete_before(drill, "kept", 1)
            assert claim(drill, "--dry-run", "--accept-loss", code=0)[0] == {
                ("kept", "deleted_records"): 1}

            for topic in ("kept", "deleted"):
                change(drill, topic, NO_FLOOR)
            _, said = claim(drill, "--yes", "--accept-loss", code=1)
            assert "first run `highwater config set deleted retention.floor.ms=1800000`" in said

            delete_before(drill, "kept", 2)
            configure(drill, "kept", FLOOR)
            command(drill, "topic", "delete", "deleted", "--yes")
            _, said = claim(drill, "--yes", "--accept-loss", code=1)
            assert "protects 2 records of deleted, 1 record of kept" in said

        put(production, "kept", "next")
        assert read(production, "kept") == ["old", "young", "younger", "next"]


@pytest.mark.middle
def test_a_claim_keeps_the_undo_of_the_owner(args: Namespace, path: Path) -> None:
    history = History(path / "bucket")
    with node_on(args, path / "data", history) as production:
        create(production, "kept")
        put(production, "kept", "a")

        with drill_of(args, path, production, history) as drill:
            drill.stop()
            drill.sets = [*drill.sets, "delete_retention_hours=0"]
            drill.start_again()
            _, said = claim(drill, "--yes", code=1)
            assert "restart it with delete_retention_hours=24" in said
            claim(drill, "--dry-run", "--accept-loss", code=0)


@pytest.mark.middle
def test_a_node_rejects_a_claim_that_counts_nothing(args: Namespace, path: Path) -> None:
    with node_on(args, path / "data", History(path / "bucket")) as node, node.connect() as link:
        response = call(link, "ClaimBucket", 0, validate_only=True)
    assert response["error_code"] == POLICY_VIOLATION and "count" in response["error_message"]


@pytest.mark.gate
def test_a_claim_counts_a_loss_that_was_accepted_before_it(args: Namespace, path: Path) -> None:
    history = History(path / "bucket")
    with node_on(args, path / "data", history) as production:
        create(production, "kept")
        put(production, "kept", "a")
        production.stop()
        shutil.copytree(path / "data", path / "drill")
        production.start_again()
        put(production, "kept", "b")
        wait_for_renewals(history)

    # Without its bucket, the backup takes another record at the same offset.
    with running(args, path / "drill", cores=1, sets=History(path / "elsewhere").sets) as drill:
        command(drill, "produce", "kept", "--message=other")
    with node_on(args, path / "drill", history) as drill:
        until(lambda: tier(drill, "kept").get("conflicting_records"), "the conflict is found")
        command(drill, "tier", "accept-loss", "kept", "--yes")
        wait_for(drill, "conflicting_records", 2, "kept")
        assert claim(drill, "--yes", code=1)[0] == {("kept", "accepted_loss"): 2}


@pytest.mark.gate
def test_a_claim_of_three_nodes_counts_the_deletions_of_its_leaders(
    args: Namespace, path: Path
) -> None:
    history = History(path / "bucket")
    with Cluster(args.binary, path, sets=history.sets) as cluster:
        history.create(cluster)
        configure(cluster, EVENTS, FLOOR)
        create(cluster, "plain")
        command(cluster, "produce", "plain", "--message=a")
        wait_for(cluster, "uploaded_end", 1, "plain")
        wait_until_whole(cluster)
        cluster.stop()
        backups = {it: shutil.copytree(it, it.with_suffix(".backup")) for it in cluster.data_dirs}
        cluster.start_again(list(cluster.nodes))
        history.extend(cluster)
        wait_for_renewals(history)
        cluster.kill()

        for data_dir, backup in backups.items():
            replace(data_dir, backup)
        cluster.start_again(list(cluster.nodes))
        wait_for_problem(cluster, "tier claim")
        delete_before(cluster, "plain", 1)
        assert claim(cluster, "--dry-run", code=1)[0] == {("plain", "deleted_records"): 1}
        claim(cluster, "--dry-run", "--accept-loss", code=0)

        change(cluster, EVENTS, NO_FLOOR)
        delete_before(cluster, EVENTS, RECORDS)
        configure(cluster, EVENTS, FLOOR)
        _, said = claim(cluster, "--yes", "--accept-loss", code=1)
        assert f"protects {RECORDS} records of {EVENTS}" in said
