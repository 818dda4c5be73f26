"""A setting that the new nodes omit neither opens a restored cluster nor lets it keep less."""

import json
from argparse import Namespace
from pathlib import Path
from typing import Any

import pytest

from compatibility.releases import LAST
from kit import commands
from kit.cluster import Cluster
from kit.procedures import command
from kit.records import now_ms
from kit.waiting import until
from security.setup import new_site, serving
from tiering.test_restores import SMALL, Bucket, create, newest, put, read
from tiering.tiered_topics import no_cluster

pytestmark = pytest.mark.middle

LONGER = ["delete_retention_hours=720", "offsets_retention_minutes=1000000",
          "topic.retention.ms=-1"]
DEFAULTS = ["delete_retention_hours=24", "offsets_retention_minutes=10080",
            "topic.retention.ms=604800000"]
SECURED = ["needs credentials", "authorization_mode=enforce"]
OPEN = ["allow_anonymous=true", "authorization_mode=off"]


def lose_secured_node(binary: Path, path: Path, bucket: Bucket, *sets: str) -> None:
    site = new_site(Namespace(binary=binary), path / "lost")
    with serving(site, bucket.url, *SMALL, *sets):
        site.admin("topic", "create", "trades", "--config=remote.storage.enable=true")
        site.admin("produce", "trades", "--message=secret")

        def has_record() -> bool:
            words = ("cluster", "restore", "--set", bucket.url, "--dry-run", "--json")
            plan = json.loads(commands.run(binary, *words, address=no_cluster()).stdout or "{}")
            return any(row["end"] for row in plan.get("partitions", []))

        until(has_record, "the record is uploaded", 60, 0.2)


def refusal(bucket: Bucket, node: Any, *words: object) -> str:
    """The only problem of a restore that has changed nothing."""
    before = bucket.files()
    report = bucket.restore(node, *words, code=1)
    assert bucket.files() == before and "trades" not in command(node, "topic", "list")
    (problem,) = report["problems"]
    return str(problem)


def test_a_restore_neither_opens_nor_keeps_less(args: Namespace, path: Path) -> None:
    bucket = Bucket(args, path)
    lose_secured_node(args.binary, path, bucket, *LONGER)

    with bucket.node() as bare:
        for words in (["--dry-run"], ["--accept-loss"], ["--until", now_ms()]):
            problem = refusal(bucket, bare, *words)
            wanted = [*SECURED, *LONGER, "audit_log_file", "ops_tls", "super_users"]
            assert all(it in problem for it in wanted), problem

    explicit = [*OPEN, "audit_log_file=", "ops_tls=false", "super_users=", *DEFAULTS]
    with bucket.put_back(), bucket.node(*explicit) as opened:
        bucket.restore(opened)
        assert read(opened, "trades") == ["secret"]

    site = new_site(args, path / "new")
    with serving(site, bucket.url, *SMALL, *LONGER):
        site.admin("cluster", "restore", "--set", bucket.url, "--yes")
        assert "secret" in site.admin("consume", "trades", "--from-beginning", "--exit-at-end")


def test_every_new_node_needs_the_settings(args: Namespace, path: Path) -> None:
    bucket = Bucket(args, path)
    with bucket.node(*LONGER) as lost:
        create(lost, "trades")
        put(lost, "trades", "trade")
        command(lost, "config", "set", "--all-brokers", "log.retention.ms=30d")
        bucket.await_checkpoint(lost)

    # The restore brings the run-time retention back, so no file needs one.
    sets = [bucket.url, *SMALL, *LONGER[:2]]
    with Cluster(args.binary, path, sets=[bucket.url, *SMALL, LONGER[1]]) as cluster:
        def configure(node: int) -> None:
            cluster[node].stop()
            cluster[node].sets = [*cluster[node].sets, *sets]
            cluster.start_again([node])

        configure(1)
        configure(2)
        assert refusal(bucket, cluster).startswith(f"node 3 omits {LONGER[0]}, which")
        configure(3)
        bucket.restore(cluster)
        assert read(cluster, "trades") == ["trade"]


def test_a_restart_writes_no_catalog(args: Namespace, path: Path) -> None:
    def await_renewal() -> None:
        known = newest(bucket.path / "owner")
        until(lambda: newest(bucket.path / "owner") != known, "a renewal")

    bucket = Bucket(args, path)
    with bucket.node(*LONGER) as node:
        bucket.await_checkpoint(node)
        node.stop()
        catalog = newest(bucket.path / "catalog")

        # The controller publishes its catalog with the first renewal, and before it logs another.
        node.start_again()
        for _ in range(3):
            await_renewal()
        assert newest(bucket.path / "catalog") == catalog


@pytest.mark.needs(LAST)
def test_users_in_a_catalog_of_the_last_release_count_as_secured(
    args: Namespace, path: Path
) -> None:
    bucket = Bucket(args, path)
    lose_secured_node(LAST.binary, path, bucket)

    with bucket.node() as bare:
        problem = refusal(bucket, bare)
        assert all(it in problem for it in SECURED), problem
    with bucket.node(*OPEN) as opened:
        assert "delete_retention_hours" in str(bucket.restore(opened)["unchecked"])
        bucket.await_checkpoint(opened)

    # The last release reads a catalog with the record, and applies none of it.
    bucket.args = Namespace(**vars(args) | {"binary": LAST.binary})
    with bucket.node() as old:
        assert not bucket.restore(old)["losses"] and read(old, "trades") == ["secret"]
        assert "retention" not in command(old, "config", "describe", "--all-brokers")
