"""Conditional append, and mirrors between two Highwater nodes: their options and failures."""

import contextlib
import json
import os
import shutil
import subprocess
import time
from argparse import Namespace
from pathlib import Path
from unittest.mock import patch

import pytest

from kit import commands, kafka, machine
from kit.checks import running
from kit.mirrors import Mirror
from kit.procedures import command
from kit.records import record_batch
from kit.secure import PASSWORD, SecureNode, Site
from kit.transactions import Producer
from kit.waiting import until
from mirrors.sites import COMPACTED, PROMOTE, SETS, bounds, metric, sites, write
from suite import needs

pytestmark = pytest.mark.middle

POLICY_VIOLATION = 44


def test_a_conditional_append_is_stored_only_at_its_offset(args: Namespace) -> None:
    with running(args, sets=SETS) as node:
        command(node, "topic", "create", "t", "-p2")
        for words in (("-p0", "-Xbatch.size=1000"), ("-p1", "-zgzip")):
            write(node, "t", 20_000, *words, "--expect-offset=0")
            for wrong in (0, 19_999, 20_001):
                said = write(node, "t", 5000, *words, f"--expect-offset={wrong}", code=1)
                assert f"is {wrong}, but the log ends at 20000" in said, said
        assert "acks=all" in write(node, "t", 1, "-p0", "--expect-offset=0", "--acks=1", code=2)
        race = ("produce", "t", "-p0", "--expect-offset=20000", "-mx", "-b", node.address)
        rivals = [subprocess.Popen([args.binary, *race], stderr=subprocess.DEVNULL)
                  for _ in range(8)]
        assert sorted(it.wait() for it in rivals) == [0] + [1] * 7
        assert bounds(node, "t") == [0, 20_001]


def test_records_settings_and_groups_follow_until_the_promotion(args: Namespace) -> None:
    with sites(args, "advertise=core", cores=4) as (old, new, mirror):
        command(old, "topic", "create", "t", "left", "-c", "message.timestamp.type=LogAppendTime")
        command(old, "topic", "create", "table", COMPACTED)
        command(old, "config", "set", "--all-brokers", "log.retention.ms=123456789")
        for codec in ("none", "gzip", "snappy", "lz4", "zstd"):
            for topic in ("t", "table"):
                write(old, topic, 50, f"-z{codec}", "--transactional-id=a")
                write(old, topic, 5, "--transactional-id=a", tail="?", code=1)
        command(old, "topic", "delete-records", "t", "--before=3", "--yes")
        command(old, "topic", "compact", "table")
        command(old, "consume", "t", "--group=g", "--from-beginning", "-n60")
        mirror.create("--exclude=left").compare("t", "table")
        assert bounds(new, "t")[0] == 3 and "left" not in command(new, "topic", "list")
        assert "123456789" in command(new, "config", "describe", "t")
        assert "mirror copy" in write(new, "t", 1, code=1)
        assert "mirror copy" in command(new, "topic", "add-partitions", "t", "--total=2", code=1)
        stray = Producer(new.address, "stray", "t")
        for step in (stray.init, stray.add, lambda: stray.end(False), stray.init):
            step()
        assert bounds(new, "t") == bounds(old, "t"), "a marker has taken an offset"

        command(old, "topic", "add-partitions", "t", "--total=3")
        command(old, "topic", "create", "later", "-p300")
        command(old, "topic", "delete-records", "t", "-p0", "--before=20", "--yes")
        for topic in ("t", "table", "later"):
            write(old, topic, 100)
        until(lambda: bounds(new, "t")[0] == 20, "the log start follows")
        mirror.compare("t", "later")
        command(new, "topic", "compact", "table")
        (row,) = json.loads(mirror.run("verify", "--topic=table", "--json"))
        assert (row["equal"], row["compacted"]) == (7, 100), row

        stray = Producer(old.address, "open", "t")
        for step in (stray.init, stray.add, lambda: stray.send("open")):
            step()
        assert "open transaction" in mirror.run(*PROMOTE, "--dry-run", code=1)
        mirror.run(*PROMOTE, "--topic=later")
        command(new, "topic", "delete", "later", "--yes")
        stray.end(True)
        command(old, "config", "set", "t", "retention.bytes=987654321")
        for _ in range(2):
            mirror.run(*PROMOTE)
        assert "987654321" in command(new, "config", "describe", "t")
        assert "later" not in command(new, "topic", "list")
        rest = [sorted(command(it, "consume", "t", "--group=g", "--from-beginning", "-e",
                               "-f%p:%o ", "--isolation-level=read_committed").split())
                for it in (old, new)]
        assert rest[0] == rest[1] and "0:20" not in rest[1], rest
        write(new, "t", 1)
        mirror.run("verify")
        mirror.run("delete")


def test_a_loss_stops_only_its_partition_until_the_operator_decides(args: Namespace) -> None:
    with sites(args) as (old, new, mirror):
        command(old, "topic", "create", "fine", "expired", "recreated", "taken")
        command(old, "topic", "create", "table", COMPACTED, "-c", "delete.retention.ms=500")
        command(new, "topic", "create", "taken")
        topics = ("fine", "expired", "recreated", "table")
        for topic in topics:
            write(old, topic, 10)
        mirror.create().compare(*topics)
        mirror.shows("topic taken: it is not copied")
        command(new, "topic", "delete", "taken", "--yes")
        new.kill()
        command(old, "topic", "delete", "recreated", "--yes")
        command(old, "topic", "create", "recreated")
        for topic in topics:
            write(old, topic, 30)
        command(old, "topic", "delete-records", "expired", "--before=25", "--yes")
        command(old, "topic", "compact", "table")
        time.sleep(0.5)
        new.start_again()
        for _ in range(2):
            for words in ("offsets 10 to 24", "created it again", "deleted keys may survive"):
                mirror.shows(words)
            mirror.run("resume")
        mirror.compare("fine")
        until(lambda: metric(new, "mirror_failing_partitions") == 3, "three partitions fail")
        assert all(bounds(new, it) == [0, 10] for it in topics[1:])
        mirror.run(*PROMOTE, "--timeout=1s", code=1)
        mirror.run("resume", "--accept-loss")
        command(new, "topic", "delete", "recreated", "--yes")
        mirror.catch_up(*topics)
        until(lambda: bounds(new, "expired") == [25, 40], "the copy starts where the source does")
        mirror.run("verify")
        old.kill()
        mirror.shows("cannot connect")
        until(lambda: metric(new, "mirror_lag_seconds") > 2, "the lag grows")


def test_a_source_that_went_back_to_a_backup_is_noticed(args: Namespace, directory: Path) -> None:
    with sites(args) as (old, _, mirror):
        command(old, "topic", "create", "t")
        write(old, "t", 10)
        old.stop()
        shutil.copytree(old.data_dir, directory / "backup")
        old.start_again()
        write(old, "t", 10)
        mirror.create().compare("t")
        old.stop()
        old.data_dir = directory / "backup"
        old.start_again()
        mirror.shows("has lost records")
        write(old, "t", 30)
        assert "offset 10: the records differ" in mirror.run("verify", code=1)
        assert [it["end"] for it in mirror.rows()] == [20]


def test_the_way_back_copies_only_what_differs(args: Namespace) -> None:
    with sites(args) as (old, new, mirror):
        command(old, "topic", "create", "same", "ahead", "-p2")
        command(old, "topic", "create", "table", COMPACTED)
        topics = {"same": 20_000, "ahead": 20_000, "table": 7}
        for topic, count in topics.items():
            write(old, topic, count, "-Xbatch.size=10000")
        mirror.create().compare(*topics)
        old.kill()
        assert "--yes" in mirror.run("failover", code=2)
        mirror.run("failover", "--yes")
        old.start_again()
        lost = {}
        for topic in ("ahead", "table"):
            write(old, topic, 5)
            lost[topic] = sorted({*mirror.read(old, topic)} - {*mirror.read(new, topic)})
        command(old, "topic", "compact", "table")
        for topic in topics:
            write(new, topic, 3)
        back, before = Mirror(old, new), metric(new, "bytes_out_total")
        assert "table-0 (7 to 11)" in back.run("create", "--source", new.address, code=2)
        back.create("--yes").catch_up(*topics)
        assert metric(new, "bytes_out_total") - before < 10_000
        back.compare(*topics)
        for topic, records in lost.items():
            assert len(records) == 5 and back.read(old, f"{topic}.diverged-*") == records, topic
        back.run(*PROMOTE)
        back.run("verify")
        mirror.run("delete")
        mirror.create("--yes")
        write(old, "ahead", 3)
        mirror.compare(*topics)


def test_a_rate_a_pause_and_a_bucket_apply_to_the_copy(args: Namespace, directory: Path) -> None:
    sets = (f"tier_url=file://{directory}", "tier_upload_interval_ms=200", "mirror_memory_mb=8")
    with sites(args, *sets) as (old, new, mirror):
        command(old, "topic", "create", "t", "large", "-c", "max.message.bytes=9000000")
        write(old, "t", 30_000, "-Xbatch.size=50000")
        command(old, "topic", "delete-records", "t", "--before=3", "--yes")
        began = time.monotonic()
        mirror.create("--rate=1MB", "--config=remote.storage.enable=true").compare("t")
        assert time.monotonic() - began > 3
        until(lambda: metric(new, "tier_bucket_bytes") > 3e6, "the copy is uploaded")
        mirror.run("pause")
        time.sleep(2)
        write(old, "t", 5)
        until(lambda: mirror.rows("t")[0]["lag_records"] == 5, "the lag shows")
        write(old, "large", 0, "--max-message-bytes=9000000",
              tail=json.dumps({"value": "x" * 5_000_000}))
        mirror.run("resume")
        mirror.shows("mirror_memory_mb")
        write(old, "t", 5)
        mirror.compare("t")


def test_secure_clusters_share_acls_and_quotas(args: Namespace, directory: Path) -> None:
    old, new = (Site(args.binary, directory / it / "site") for it in ("old", "new"))
    with (SecureNode(old, SETS) as source,
          SecureNode(new, [*SETS, f"mirror_dir={directory}"]) as target,
          patch.dict(os.environ, HIGHWATER_COMMAND_CONFIG=str(new.properties))):
        file = directory / "old.properties"
        file.write_text(old.properties.read_text().replace('"admin"', '"copier"')
                        .replace(old.settings["sasl.password"], PASSWORD))
        old.create_user("copier")
        old.admin("topic", "create", "t", "denied")
        old.admin("produce", "t", stdin=("x" * 1000 + "\n") * 3000)
        old.admin("quota", "set", "--user=<default>", "producer_byte_rate=1000")
        old.allow("copier", "describe,describe-configs", "--cluster", "--topic=*")
        old.allow("copier", "read,write", "--topic=t")
        mirror, access = Mirror(target, source), f"--source-config={file}"
        for address, name, words in ((source.address, "../x", "without a directory"),
                                     (source.address, "absent", "absent"),
                                     (target.address, file.name, "only for its bootstrap")):
            said = mirror.run("create", "--source", address, "--credentials", name, "--replace",
                              code=1)
            assert words in said, said
        new.admin("topic", "create", "own")
        said = mirror.run("create", "--source", source.address, "--credentials", file.name, code=2)
        assert "the topic own exists here" in said and "--source-config" in said, said
        said = mirror.run("create", "--source", source.address, code=1)
        assert "--credentials" in said and "mirror_memory_mb" not in said, said
        new.admin("topic", "delete", "own", "--yes")

        mirror.create("--credentials", file.name, "--acls", "--quotas", "--replace")
        for words in ("needs Read", "these users: copier"):
            mirror.shows(words)
        until(lambda: mirror.rows("t")[0]["end"] == 3000, "no quota slows the copier")
        assert new.admin("quota", "list") == old.admin("quota", "list")
        theirs, ours = (json.loads(it.admin("acl", "list", "--json")) for it in (old, new))
        assert ours and ours == [it for it in theirs if "kafka-cluster" not in str(it)], ours
        new.create_user("copier")
        with new.log_in("copier") as link:
            forged = record_batch(producer_epoch=-2)
            assert kafka.produce(link, "t", forged)[0] == POLICY_VIOLATION
        assert "--source-config" in mirror.run("verify", code=2)
        old.allow("copier", "read", "--topic=denied")
        assert "3,000 records equal" in mirror.run("verify", access)
        mirror.run(*PROMOTE, access)
        denied = commands.output(args.binary, "mirror", "create", "x", "--source", target.address,
                                 "--topics=none", "--command-config", file, code=1)
        assert "administrator" in denied, denied


@pytest.mark.needs(needs.ROOT_ALREADY)
def test_a_copy_waits_for_space_on_a_full_disk(args: Namespace, path: Path) -> None:
    with contextlib.ExitStack() as stack:
        machine.run("mount", "-t", "tmpfs", "-o", "size=256m", "mirror", path)
        stack.callback(machine.run, "umount", path)
        old = stack.enter_context(running(args, sets=SETS))
        new = stack.enter_context(running(args, path / "data", sets=SETS, cores=1))
        command(old, "topic", "create", "t")
        mirror, batch = Mirror(new, old).create(), record_batch([bytes(500_000)])
        with old.connect() as link:
            assert not any(kafka.produce(link, "t", batch)[0] for _ in range(520))
        mirror.shows("disk")
        machine.run("mount", "-o", "remount,size=1g", path)
        until(lambda: bounds(new, "t") == [0, 520], "the copy goes on", 60)
        assert "520 records equal" in mirror.run("verify")
