"""A command that loses anything counts it before it changes anything, and needs --accept-loss."""

import json

import pytest

from compatibility.releases import LAST
from kit import commands
from kit.checks import running
from kit.cluster import Cluster
from kit.highwater import Highwater
from kit.mirrors import Mirror
from kit.procedures import command
from kit.records import now_ms
from kit.waiting import until
from mirrors.sites import (
    COMPACTED,
    PROMOTE,
    SETS,
    bounds,
    commit,
    committed,
    roll_back,
    sites,
    write,
)


def lost(result):
    return [(it["topic"], it["offsets"], it["keys"]) for it in result["losses"]]


def put(site, *pairs):
    commands.output(site.binary, "produce", "users", "-K", "=", "--tombstones",
                    stdin="\n".join(pairs), address=site.address)


def keys(site):
    return set(command(site, "consume", "users", "-o:end", "-f%k ").split())


def topics(site):
    listed = json.loads(command(site, "topic", "list", "--json"))
    return {it["name"] for it in listed if not it["name"].startswith("__")}


def check_deleted_records(old, new):
    command(old, "topic", "create", "orders", "whole")
    write(old, "orders", 10)
    mirror = Mirror(new, old).create()
    mirror.run(*PROMOTE, "--timeout=60s")
    command(new, "topic", "create", "fresh")
    for topic in ("orders", "whole", "fresh"):
        write(new, topic, 30)
    command(new, "group", "reset-offsets", "billing", "--topic=whole", "--to-latest", "--execute")
    command(new, "topic", "delete-records", "orders", "--before=35", "--yes")

    for words in (("--dry-run",), ("--yes",)):
        refused = roll_back(mirror, *words, code=1)
        assert lost(refused) == [("orders", 25, None)] and not refused["executed"], refused
    assert "without 25 offsets; that needs --accept-loss" in mirror.run("rollback", "--yes", code=1)
    assert (bounds(old, "orders"), bounds(old, "whole")) == ([0, 10], [0, 0])
    assert "fresh" not in topics(old) and committed(old, "billing", "whole") == -1

    assert lost(roll_back(mirror, "--yes", "--accept-loss")) == [("orders", 25, None)]
    assert [bounds(old, it)[1] for it in ("orders", "whole", "fresh")] == [15, 30, 30]


def check_purged_tombstones(old, new):
    def is_purged():
        put(new, "bob=3")
        command(new, "topic", "compact", "users")
        return "ann" not in keys(new)

    command(old, "topic", "create", "users", COMPACTED)
    put(old, "ann=1", "bob=1", "cy=1")
    mirror = Mirror(new, old).create()
    mirror.run(*PROMOTE, "--timeout=60s")

    # Neither a replaced value nor a tombstone that still exists is a loss.
    put(new, "bob=2", "ann=", "bob=3")
    put(old, "forgotten=1")
    command(new, "topic", "compact", "users")
    assert not roll_back(mirror, "--dry-run")["losses"]

    command(new, "config", "set", "users", "delete.retention.ms=100")
    until(is_purged, "the tombstone is purged", 60, 0.3)
    command(new, "config", "unset", "users", "delete.retention.ms")
    assert lost(roll_back(mirror, "--yes", code=1)) == [("users", None, 1)]
    assert bounds(old, "users") == [0, 4]
    said = mirror.run("rollback", "--yes", "--accept-loss")
    assert "without the deletion of 1 key" in said, said


@pytest.mark.middle
@pytest.mark.parametrize("check", [check_deleted_records, check_purged_tombstones])
def test_a_rollback_counts_its_loss_first(args, check):
    with sites(args, cores=1) as (old, new, _):
        check(old, new)


@pytest.mark.gate
@pytest.mark.parametrize("check", [check_deleted_records, check_purged_tombstones])
def test_a_rollback_from_a_cluster_counts_its_loss_first(args, directory, check):
    with running(args, sets=SETS) as old, Cluster(args.binary, directory, sets=SETS) as new:
        check(old, new)


@pytest.mark.middle
def test_records_that_the_source_would_delete_on_arrival_are_a_loss(args):
    with sites(args, cores=1) as (old, new, mirror):
        command(old, "topic", "create", "orders", "--config=retention.ms=1h")
        mirror.create().run(*PROMOTE)
        command(new, "config", "set", "orders", "retention.ms=-1")
        old_record = json.dumps({"value": "x", "timestamp": now_ms() - 7_200_000})
        write(new, "orders", 0, tail=3 * old_record)
        write(new, "orders", 2)
        assert lost(roll_back(mirror, "--yes", code=1)) == [("orders", 3, None)]

        command(old, "config", "set", "orders", "retention.ms=1d")
        assert not roll_back(mirror, "--yes")["losses"]
        assert bounds(old, "orders") == [0, 5]


@pytest.mark.middle
def test_records_that_the_source_would_delete_by_size_or_by_key_are_a_loss(args):
    with sites(args, cores=1) as (old, new, mirror):
        command(old, "topic", "create", "sized", "roomy", "--config=retention.bytes=5000")
        command(old, "topic", "create", "keyed", COMPACTED)
        mirror.create().run(*PROMOTE)
        for topic, count in (("sized", 100), ("roomy", 10), ("keyed", 20)):
            keeping_all = ("retention.bytes=-1", "cleanup.policy=delete")
            command(new, "config", "set", topic, *keeping_all, "--yes")
            write(new, topic, count)

        # Each value has 100 bytes, so at most 50 records fit.
        keyed, sized = sorted(lost(roll_back(mirror, "--yes", code=1)))
        assert keyed == ("keyed", 20, None) and sized[0] == "sized" and 50 <= sized[1] < 75, sized
        assert "without up to" in mirror.run("rollback", "--dry-run", code=1)
        assert [bounds(old, it) for it in ("sized", "roomy", "keyed")] == 3 * [[0, 0]]

        command(old, "config", "set", "sized", "retention.bytes=50000")
        assert lost(roll_back(mirror, "--yes", "--accept-loss")) == [keyed]
        assert bounds(old, "sized") == [0, 100]


@pytest.mark.middle
def test_a_deleted_topic_is_a_loss_unless_the_mirror_accepts_it(args):
    with sites(args, cores=1) as (old, new, mirror):
        command(old, "topic", "create", "gone", "app-repartition")
        mirror.create("--accept-loss", ".*-repartition").run(*PROMOTE)
        write(new, "app-repartition", 5)
        command(new, "topic", "delete-records", "app-repartition", "--before=4", "--yes")
        assert lost(roll_back(mirror, "--yes")) == [("app-repartition", 4, None)]

        command(new, "topic", "delete", "gone", "--yes")
        assert lost(roll_back(mirror, "--yes", code=1)) == [("gone", None, None)]


@pytest.mark.middle
def test_a_rollback_sends_only_what_belongs_to_the_migration(args, path):
    tiered = (f"tier_url=file://{path}", "tier_upload_interval_ms=200")
    with sites(args, *tiered, cores=1) as (old, new, mirror):
        command(old, "topic", "create", "orders", "invoices")
        command(new, "topic", "create", "payroll", "--config=remote.storage.enable=true")
        write(new, "payroll", 3)
        mirror.create().run(*PROMOTE, "--topic=orders")
        command(new, "topic", "create", "newer")
        write(new, "newer", 2)
        commit(new, "auditors", "payroll", 1)
        assert lost(roll_back(mirror, "--yes", code=1)) == [("newer", 2, None)]

        mirror.run(*PROMOTE)
        attach = ("tier", "attach", "payroll", "--until=0s", "--prefix=old-")
        until(lambda: not commands.run(args.binary, *attach, address=new.address).returncode,
              "the upload can be attached", 60, 0.3)
        new.kill()
        new.start_again()
        said = mirror.run("rollback", "--yes")
        assert "it is older than the mirror" in said and "it is attached" in said, said
        assert topics(old) == {"orders", "invoices", "newer"}
        assert committed(old, "auditors", "payroll") == -1

        assert "is attached" in mirror.run("rollback", "--yes", "--topic=old-payroll", code=1)
        roll_back(mirror, "--yes", "--topic=payroll")
        assert bounds(old, "payroll") == [0, 3]


@pytest.mark.gate
@pytest.mark.needs(LAST)
def test_a_mirror_of_the_last_release_sends_no_topic_of_unknown_age(args, directory):
    with (running(args, sets=SETS) as old,
          Highwater(LAST.binary, directory / "new", sets=SETS) as new):
        command(old, "topic", "create", "orders")
        command(new, "topic", "create", "payroll")
        mirror = Mirror(new, old).create()
        mirror.run(*PROMOTE)
        for topic in ("orders", "payroll"):
            write(new, topic, 3)

        # The first command reaches the last release, and the second this one.
        new.binary = args.binary
        for _ in range(2):
            assert lost(roll_back(mirror, "--yes", code=1)) == [("payroll", 3, None)]
            new.stop()
            new.start_again()
        roll_back(mirror, "--yes", "--accept-loss")
        assert topics(old) == {"orders"} and bounds(old, "orders") == [0, 3]


@pytest.mark.middle
def test_the_other_commands_count_first_too(args):
    with sites(args, cores=1) as (old, new, mirror):
        command(old, "topic", "create", "orders")
        write(old, "orders", 10)
        mirror.create("--config=retention.ms=-1").catch_up("orders")
        command(old, "topic", "delete-records", "orders", "--before=4", "--yes")
        follow = ("create", "--source", old.address, "--replace", "--follow-source")
        assert "deletes 4 records; that needs --accept-loss" in mirror.run(*follow, "--dry-run")
        assert "nothing was changed" in mirror.run(*follow, "--yes", "--accept-loss=other", code=1)
        mirror.run(*follow, "--yes", "--accept-loss")
        until(lambda: bounds(new, "orders") == [4, 10], "the copy follows the source", 60)

        new.stop()
        write(old, "orders", 7)
        command(old, "topic", "delete-records", "orders", "--before=15", "--yes")
        new.start_again()
        mirror.shows("offsets 10 to 14")
        assert "offsets 10 to 14" in mirror.run("resume", "--accept-loss", "--dry-run")
        until(lambda: mirror.rows()[0]["lag_records"] == 7, "the lag shows")
        assert mirror.rows()[0]["state"] == "stopped"

        assert "(at least 7 offsets)" in mirror.run("failover", code=2)
        assert "--accept-loss" in mirror.run("delete", "--dry-run")
        assert "(at least 7 offsets)" in mirror.run("delete", "--yes", code=1)
        mirror.run("delete", "--yes", "--accept-loss")
        write(new, "orders", 1)
