"""The bucket as an archive: old copies, short logs, claims, purges and attached topics."""

import contextlib
import json
import shutil
import time
from argparse import Namespace
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from kit import commands, kafka, procedures
from kit.checks import running
from kit.cluster import Cluster
from kit.highwater import Highwater
from kit.messages import call, values
from kit.procedures import command
from kit.queues import Worker
from kit.records import crc32c, now_ms, record_batch
from kit.transactions import Producer
from kit.waiting import until
from security.setup import SETTINGS, new_site, serving
from tiering.tiered_topics import (
    BEGAN_MS,
    LINES,
    TIERED,
    fill,
    objects,
    read,
    restart,
    restore,
    settings,
    tier,
    tiered,
    wait_for,
    wait_until_served,
)

pytestmark = pytest.mark.middle

NOT_LEADER, TOO_FEW_REPLICAS, POLICY_VIOLATION = 6, 19, 44
COMMITTED = ("-X", "isolation.level=read_committed")


def wait_for_problem(server: Any, words: str, topic: str = "jobs") -> None:
    until(lambda: words in (tier(server, topic).get("problem") or ""),
          lambda: f"{words!r} in {tier(server, topic)}")


def files(path: Path) -> set[Path]:
    return {it for it in path.rglob("*") if it.is_file()}


def put(server: Any, line: str, topic: str = "jobs") -> None:
    command(server, "produce", topic, "-K:", "--message", f"{line}:{line}")


def leader_epoch(node: Highwater) -> int:
    response = call(node.connect(), "Metadata", 7, topics=[{"name": "jobs"}])
    return int(next(values(response, "leader_epoch")))


def back_up(broker: Highwater, source: Path, target: Path, key: str = "local_start") -> None:
    """Copies a directory while the node is stopped. The node then uploads offsets 400 to 799."""
    broker.stop()
    shutil.copytree(source, target)
    broker.start_again()
    wait_until_served(broker)
    fill(broker)
    wait_for(broker, key, 800)


@contextlib.contextmanager
def outage(path: Path) -> Iterator[None]:
    (path / "bucket").rename(path / "away")
    yield
    shutil.rmtree(path / "bucket", ignore_errors=True)
    (path / "away").rename(path / "bucket")


def test_an_old_copy_only_reads_until_it_claims(args: Namespace, path: Path) -> None:
    with tiered(args, path, 1) as broker:
        back_up(broker, path / "data", path / "copy")
    before = files(path / "bucket")

    with running(args, path / "copy", sets=settings(path, 1)) as copy:
        put(copy, "next")
        wait_for_problem(copy, "tier claim")
        assert read(copy) == [*LINES, *LINES, "next"]
        status = commands.run(args.binary, "cluster", "status", address=copy.address)
        assert status.returncode == 1 and "tier claim" in status.stdout, status
        assert "last wrote" in command(copy, "tier", "claim", "--dry-run")
        assert files(path / "bucket") == before

        command(copy, "tier", "claim", "--yes")
        wait_for(copy, "local_start", 801)
        command(copy, "cluster", "status")

        with running(args, path / "data", sets=settings(path, 1)) as former:
            wait_for_problem(former, "another cluster")
            command(former, "tier", "claim", "--yes")
            put(former, "back")
            wait_for(former, "local_start", 802)
            wait_for_problem(copy, "another cluster")
            assert read(former) == [*LINES, *LINES, "next", "back"]


def test_a_leader_leaves_the_head_of_a_later_epoch_alone(args: Namespace, path: Path) -> None:
    with tiered(args, path) as broker:
        broker.stop()
        heads = objects(path)[0].parents[1] / "heads"
        latest = max(it for it in heads.iterdir() if it.name.isdigit())

        # The epoch follows the magic, the format, a small sequence and the owner.
        head = bytearray(latest.read_bytes()[:-4])
        head[3 + 1 + 1 + 16] = 100
        latest.write_bytes(head + crc32c(head).to_bytes(4, "little"))
        before = files(heads)

        broker.start_again()
        wait_for_problem(broker, "later epoch 100")
        assert files(heads) == before


def test_an_old_copy_with_other_records_needs_an_override(args: Namespace, path: Path) -> None:
    with tiered(args, path, 1) as broker:
        back_up(broker, path / "data", path / "copy")
        command(broker, "config", "set", "jobs", "retention.ms=-1")
        command(broker, "topic", "create", "later", *TIERED)
        until(lambda: any(b"later" in it.read_bytes() for it in path.glob("bucket/catalog/*[0-9]")
                          if "#" not in it.name), "the catalog has it")
    with outage(path), running(args, path / "copy", sets=settings(path, 1)) as copy:
        commands.output(args.binary, "produce", "jobs", address=copy.address, stdin="x\n" * 500)

    with running(args, path / "copy", sets=settings(path, 1)) as copy:
        assert "jobs retention.ms=-1" in command(copy, "tier", "claim", "--dry-run", code=1)
        command(copy, "config", "set", "jobs", "retention.ms=-1")
        assert "later" in command(copy, "tier", "claim", "--yes", code=1)
        command(copy, "tier", "claim", "--yes", "--accept-loss")
        wait_for_problem(copy, "this log lacks")
        assert "400 records" in command(copy, "tier", "accept-loss", "jobs", "--dry-run")
        assert tier(copy)["uploaded_end"] == 800

        before_ms = now_ms()
        command(copy, "tier", "accept-loss", "jobs", "--yes")
        wait_for(copy, "local_start", 900)
        assert read(copy) == LINES + 500 * ["x"]
        command(copy, "tier", "attach", "jobs", "--until", before_ms, "--prefix=old-")
        assert read(copy, "old-jobs") == 2 * LINES


def test_a_drill_cuts_nothing_unasked_and_its_cut_is_reversed(args: Namespace, path: Path) -> None:
    with tiered(args, path, 1) as production:
        back_up(production, path / "data", path / "copy")
        with running(args, path / "copy", sets=settings(path, 1)) as drill:
            put(drill, "drill")
            command(drill, "tier", "accept-loss", "jobs", "--yes")
            fill(production)
            wait_for(production, "local_start", 1200)
            command(drill, "tier", "claim", "--yes")
            until(lambda: (tier(drill)["problem"] or "").startswith("the bucket has"), "it asks")
            assert "400 records" in command(drill, "tier", "accept-loss", "jobs", "--yes")
            wait_for(drill, "local_start", 801)

        command(production, "tier", "claim", "--yes")
        wait_for(production, "conflicting_records", 1)
        command(production, "tier", "accept-loss", "jobs", "--yes")
        put(production, "next")
        wait_for(production, "local_start", 1201)
        assert read(production) == [*(3 * LINES), "next"]


def test_a_backup_keeps_records_that_the_bucket_has_dropped(args: Namespace, path: Path) -> None:
    with running(args, path / "data", sets=settings(path)) as broker:
        command(broker, "topic", "create", "jobs", TIERED[0])
        command(broker, "topic", "create", "table", TIERED[0], "--config=cleanup.policy=compact")
        fill(broker)
        commands.output(args.binary, "produce", "table", "-K:", address=broker.address,
                        stdin="a:old\nb:old\n")
        back_up(broker, path / "data", path / "copy", "uploaded_end")
        command(broker, "topic", "delete-records", "jobs", "--before=500", "--yes")
        commands.output(args.binary, "produce", "table", "-K:", address=broker.address,
                        stdin="".join(f"b:{it}\n" for it in LINES))
        wait_for(broker, "uploaded_end", 402, "table")
        command(broker, "topic", "compact", "table")
        put(broker, "c", "table")
        until(lambda: 0 < tier(broker, "table")["bucket_bytes"] < 99_000, "the backup begins anew")

    with running(args, path / "copy", sets=settings(path)) as copy:
        for topic in ("jobs", "table"):
            wait_for_problem(copy, "takes no records", topic)
            assert kafka.produce(copy.connect(), topic, record_batch([b""]))[0] == TOO_FEW_REPLICAS
        assert read(copy) == LINES
        status = commands.run(args.binary, "cluster", "status", address=copy.address)
        assert "wait for their bucket: 2" in status.stdout, status
        listing = commands.run(args.binary, "topic", "list", address=copy.address)
        assert "wait for their bucket: 2. Topics: jobs, table." in listing.stderr, listing
        command(copy, "topic", "delete-records", "jobs", "--before=400", "--yes")
        put(copy, "next")
        assert read(copy) == [*LINES[100:], "next"]


def test_an_old_bucket_is_left_alone_and_a_new_one_is_claimed(args: Namespace, path: Path) -> None:
    with tiered(args, path) as broker:
        back_up(broker, path / "bucket", path / "stale")
        until(lambda: not {it.name for it in (path / "stale/owner").iterdir()}
              & {it.name for it in (path / "bucket/owner").iterdir()}, "the owner renews")
        broker.stop()
        with outage(path):
            (path / "stale").rename(path / "bucket")
            before = files(path / "bucket")
            broker.start_again()
            put(broker, "waits")
            wait_for_problem(broker, "is older")
            assert files(path / "bucket") == before
        wait_for(broker, "local_start", 801)
        assert read(broker) == [*LINES, *LINES, "waits"]

        with outage(path):
            (path / "bucket").mkdir()
            assert "--new" in command(broker, "tier", "claim", "--yes", code=1)
            command(broker, "tier", "claim", "--new", "--yes", "--accept-loss")
            put(broker, "anew")
            wait_for(broker, "local_start", 802)
            assert read(broker) == ["anew"]
            broker.stop()
        broker.start_again()


def test_an_unclean_election_waits_for_the_bucket(args: Namespace, path: Path) -> None:
    topics = {"jobs": TIERED, "urgent": TIERED,
              "table": (TIERED[0], "--config=cleanup.policy=compact")}
    cluster = Cluster(args.binary, path, sets=settings(path, 1))
    with cluster, procedures.fourth_node(cluster) as fourth:
        for topic, words in topics.items():
            procedures.place_topic(cluster, topic, [1, 3, 4], *words)
            put(cluster, "shared", topic)
        procedures.wait_until_whole(cluster)
        cluster[3].stop()
        for topic in topics:
            put(cluster, "uploaded", topic)
            wait_for(cluster, "uploaded_end", 2, topic)
        before_ms, epoch = now_ms(), leader_epoch(cluster[1])
        fourth.kill()
        cluster[1].kill()

        with outage(path):
            cluster.start_again([3])
            for topic in topics:
                procedures.recover(cluster, topic)
            wait_for_problem(cluster, "unavailable")
            assert kafka.produce(cluster[3].connect(), "jobs", record_batch([b""]))[0] == NOT_LEADER
            assert "unknown number" in command(cluster, "tier", "accept-loss", "urgent", "--yes")
            put(cluster, "new", "urgent")

        wait_until_served(cluster[3])
        asked = [{"topic": "jobs", "partitions": [{"leader_epoch": epoch}]}]
        response = call(cluster[3].connect(), "OffsetForLeaderEpoch", 3, topics=asked)
        assert list(values(response, "end_offset")) == [2], f"a truncation: {response}"
        for topic in ("jobs", "table"):
            put(cluster, "new", topic)
            wait_for(cluster, "uploaded_end", 3, topic)
            assert read(cluster, topic) == ["shared", "uploaded", "new"]
        wait_for(cluster, "local_start", 2, "urgent")
        assert read(cluster, "urgent") == ["shared", "new"]
        restore(cluster, path, "--until", before_ms, "--topic=urgent", "--prefix=old-",
                "--replication-factor=1")
        assert read(cluster, "old-urgent") == ["shared", "uploaded"]


def test_dropped_records_stay_until_they_are_purged(args: Namespace, path: Path) -> None:
    off = ("remote.storage.enable=false", "remote.log.delete.on.disable=true")
    mistakes = {
        "typo-": (("config", "set", "jobs", "retention.ms=7"), "jobs"),
        "off-": (("config", "set", "jobs", *off, "--accept-loss"), "jobs"),
        "deleted-": (("topic", "delete", "jobs", "--yes"), "--deleted"),
    }
    with running(args, path / "data", sets=settings(path, 1)) as broker:
        command(broker, "topic", "create", "jobs", *TIERED)
        for count, (prefix, (mistake, purged)) in enumerate(mistakes.items(), 1):
            command(broker, "config", "set", "jobs", "retention.ms=1d",
                    "remote.storage.enable=true")
            fill(broker)
            wait_for(broker, "local_start", 400 * count)
            before_ms = now_ms()
            command(broker, *mistake)
            if prefix == "typo-":
                wait_for(broker, "restorable_records", 400)
                assert "400 records" in command(broker, "tier", "purge", "jobs", code=2)

            command(broker, "tier", "attach", "jobs", "--until", before_ms, "--prefix", prefix)
            assert read(broker, prefix + "jobs") == LINES
            command(broker, "tier", "purge", purged, "--yes")
            until(lambda: not objects(path), lambda: f"left: {objects(path)}")
            wait_for_problem(broker, "the bucket", prefix + "jobs")
            command(broker, "tier", "attach", "jobs", "--until", before_ms, "--prefix", prefix * 2,
                    code=1)


def test_an_attached_topic_follows_its_owner_and_writes_nothing(
    args: Namespace, path: Path
) -> None:
    sets = [*SETTINGS, f"bucket.prod.{settings(path)[0]}", "tier_upload_interval_ms=200",
            "topic.retention.ms=1"]
    with running(args, path / "staging", sets=sets) as staging:
        with tiered(args, path) as owner:
            assert "[bucket.NAME]" in command(staging, "tier", "attach", "--bucket=typo", code=1)
            attached = json.loads(command(staging, "tier", "attach", "--bucket=prod", "--json"))
            assert [(it["topic"], it["records"]) for it in attached["topics"]] == [("jobs", 400)]
            assert kafka.list_offset(staging.connect(), "jobs", 0, BEGAN_MS + 205) == 210
            command(staging, "tier", "attach", "--bucket=prod", "--until", BEGAN_MS + 205,
                    "--prefix=old-")
            assert read(staging, "old-jobs") == LINES[:210]

            producer = Producer(owner.address, "id", "jobs")
            producer.init()
            for value in ("aborted", "committed"):
                producer.add()
                producer.send(value)
                producer.end(value == "committed")
            command(owner, "topic", "delete-records", "jobs", "--before=105", "--yes")
            wait_for(staging, "local_start", 404)
            until(lambda: kafka.list_offset(staging.connect(), "jobs", 0, -2) == 105, "it follows")

        before = files(path / "bucket")
        restart(staging)
        assert read(staging, "jobs", *COMMITTED) == [*LINES[105:], "committed"]
        command(staging, "group", "config", "workers", "share.auto.offset.reset=earliest")
        assert Worker(staging.connect()).take()[0][0] == 105
        assert kafka.produce(staging.connect(), "jobs", record_batch([b""]))[0] == POLICY_VIOLATION
        enable = ("config", "set", "jobs", "remote.storage.enable=true")
        assert "attached" in command(staging, *enable, code=1)
        command(staging, "topic", "delete", "jobs", "--yes")
    assert files(path / "bucket") == before


def test_only_a_super_user_attaches_claims_and_purges(args: Namespace, path: Path) -> None:
    site = new_site(args, path)
    with serving(site, *settings(path)):
        site.create_user("app")
        site.allow("app", "all", "--cluster")
        site.admin("topic", "create", "jobs", *TIERED)
        for api, fields in (
            ("ListArchivedTopics", {}), ("ClaimBucket", {}), ("AttachTopic", {"name": "copy"}),
            ("PurgeBucket", {"topic": "jobs"}), ("AcceptBucketLoss", {"topic": "jobs"}),
        ):
            response = call(site.log_in("app"), api, 0, **fields)
            assert "super_users" in response["error_message"], (api, response)
        assert max(kafka.api_versions(site.log_in("app"))) < 10_000

        site.admin("config", "set", "jobs", "retention.floor.ms=1d")
        for verb in ("purge", "accept-loss"):
            until(lambda verb=verb: "floor" in site.admin("tier", verb, "jobs", "-y", code=1), verb)


def test_a_fast_clock_keeps_no_uploaded_record_on_the_disk(args: Namespace, path: Path) -> None:
    hour_ms = 3_600_000
    with running(args, path / "data", sets=settings(path)) as broker, broker.connect() as link:
        command(broker, "topic", "create", "jobs", "--config=remote.storage.enable=true",
                "--config=local.retention.ms=1000", "--config=retention.ms=2000")
        batch = record_batch([b"early"], timestamp=now_ms() + hour_ms // 2)
        assert kafka.produce(link, "jobs", batch) == (0, 0)
        wait_for(broker, "local_start", 1)

        # The bucket has the only copy now, and goes by the record's own time.
        time.sleep(2)
        assert read(broker) == ["early"]
