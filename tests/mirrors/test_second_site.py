"""The procedures of docs/second-site.md, with a topic whose old records are only in the bucket."""

import contextlib
import json
import os
import subprocess
from argparse import Namespace
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest

from kit import commands, groups, kafka, machine
from kit.checks import running
from kit.cluster import Cluster
from kit.messages import call, values
from kit.mirrors import NAME, Mirror
from kit.procedures import command, place_topic
from kit.protocol import Api
from kit.queues import ACCEPT, Worker
from kit.records import now_ms, record_batch
from kit.relay import Relay
from kit.secure import PASSWORD, SecureNode, Site
from kit.waiting import until

pytestmark = pytest.mark.middle

SETS = ("offsets_topic_partitions=1", "idle=sleep", "group_initial_rebalance_delay_ms=0",
        "log_retention_check_interval_ms=200", "journal_settle_ms=100")
TOPIC, SAVED, OFFSETS = "trades", "trades.diverged-*", "__consumer_offsets"
ARCHIVE = ("remote.storage.enable=true", "local.retention.bytes=0", "retention.ms=-1",
           "unclean.leader.election.enable=true")
WEEK, YEAR_MS = "--config=retention.ms=7d", 365 * 86_400_000
PROMOTE = ("promote", "--idle=100ms", "--yes")
HISTORY = [f"old-{it}" for it in range(200)]
TOPIC_RESOURCE = 2


def write(site: Any, *lines: str) -> None:
    commands.output(site.binary, "produce", TOPIC, address=site.address, stdin="\n".join(lines))


def read(site: Any, topic: str = TOPIC) -> list[str]:
    return list(command(site, "consume", topic, "-o", ":end").split())


def partition(site: Any) -> Any:
    return json.loads(command(site, "topic", "describe", TOPIC, "--json"))["partitions"][0]


def start(site: Any) -> int:
    with site.connect() as link:
        return int(kafka.list_offset(link, TOPIC, 0, kafka.EARLIEST))


def settings(site: Any, topic: str = TOPIC) -> str:
    return str(command(site, "config", "describe", topic))


def queue_starts(site: Any) -> list[int]:
    rows = json.loads(command(site, "group", "describe", "workers", "--json"))
    return sorted(it["current_offset"] for it in rows)


def wait_until_archived(site: Any) -> None:
    until(lambda: (partition(site)["tier"] or {}).get("local_start", 0) >= len(HISTORY),
          lambda: f"only the bucket has the history: {partition(site)}")


def planned_deletions(mirror: Mirror, action: str, *words: str) -> Any:
    source = ["--source", mirror.source.address] if action == "create" else []
    plan = command(mirror.target, "mirror", action, NAME, *source, *words, "--dry-run", "--json")
    return json.loads(plan)["deletes"]["records"]


@contextlib.contextmanager
def sites(args: Namespace, path: Path) -> Iterator[tuple[Any, Any]]:
    """East has last year's records in its bucket, and west has no bucket."""
    tiered = (f"tier_url=file://{path}", "tier_upload_interval_ms=200")
    with running(args, sets=SETS + tiered) as east, running(args, sets=SETS) as west:
        command(east, "topic", "create", TOPIC, *(f"--config={it}" for it in ARCHIVE))
        with east.connect() as link:
            batch = record_batch([it.encode() for it in HISTORY], timestamp=now_ms() - YEAR_MS)
            assert kafka.produce(link, TOPIC, batch)[0] == 0
        wait_until_archived(east)
        yield east, west


def stand_by(west: Any, east: Any) -> Mirror:
    mirror = Mirror(west, east).create(WEEK, "--quotas")
    until(lambda: start(west) == len(HISTORY), "the standby has dropped last year's records")
    return mirror


def test_a_planned_switch_and_back_keeps_the_archive(args: Namespace, path: Path) -> None:
    with sites(args, path) as (east, west):
        before, mirror, back = settings(east), stand_by(west, east), Mirror(east, west)
        assert planned_deletions(mirror, "promote", "--idle=0s") == 0
        mirror.run(*PROMOTE)
        write(west, "west")

        assert planned_deletions(back, "create") == 0
        assert planned_deletions(back, "create", WEEK) == len(HISTORY)
        assert planned_deletions(back, "create", "--follow-source") == len(HISTORY)
        assert "retention.ms stays -1" in back.run("create", "--source", west.address, "--yes")

        # A plain copy shows when the mirror has followed the source's log starts.
        command(west, "topic", "create", "plain")
        command(west, "produce", "plain", "-mx")
        back.compare("plain")
        command(west, "topic", "delete-records", "plain", "--before=1", "--yes")
        with east.connect() as link:
            until(lambda: kafka.list_offset(link, "plain", 0, kafka.EARLIEST) == 1,
                  "a plain copy follows the log start")
        assert back.read(east, "plain") == []
        back.run(*PROMOTE)
        assert (read(east), settings(east)) == ([*HISTORY, "west"], before)

        mirror.run("delete")
        mirror.create(WEEK, "--yes")
        write(east, "east")
        mirror.catch_up(TOPIC)
        assert (read(east), read(west)) == ([*HISTORY, "west", "east"], ["west", "east"])


def go_back_with_interruptions(east: Any, west: Any) -> None:
    """Kills the command a little later each time, and then the node."""
    words = ("mirror", "create", NAME, "--source", west.address, "--yes")
    limit_s = 0.01
    while "copying" not in Mirror(east, west).run("describe", code=None):
        with contextlib.suppress(subprocess.TimeoutExpired):
            commands.output(east.binary, *words, address=east.address, limit_s=limit_s)
        limit_s *= 1.3
        assert limit_s < 60, "the way back does not end"
    east.kill()
    east.start_again()


def test_a_rebuild_keeps_the_archive_its_floor_and_its_groups(args: Namespace, path: Path) -> None:
    with sites(args, path) as (east, west):
        command(east, "config", "set", TOPIC, f"retention.floor.ms={2 * YEAR_MS}")
        mirror, back = stand_by(west, east), Mirror(east, west)
        east.kill()
        assert planned_deletions(mirror, "failover") == 0
        mirror.run("failover", "--yes")
        write(west, "west")

        east.start_again()
        write(east, "diverged")
        for group, count in (("audit", 50), ("ahead", len(HISTORY) + 1)):
            command(east, "consume", TOPIC, f"--group={group}", "--from-beginning", f"-n{count}")
        command(east, "group", "config", "workers", "share.auto.offset.reset=earliest")
        worker = Worker(east.connect(), TOPIC)
        assert worker.take(7) and not worker.acknowledge((0, 6, ACCEPT))
        assert "workers has members" in back.run("create", "--source", west.address, "-y", code=1)
        assert NAME not in command(east, "mirror", "list")
        worker.heartbeat(member_epoch=-1)

        before = settings(east)
        go_back_with_interruptions(east, west)
        back.run(*PROMOTE)
        wait_until_archived(east)
        assert (read(east), settings(east)) == ([*HISTORY, "west"], before)
        assert read(east, SAVED) == ["diverged"]
        assert "floor" in command(east, "topic", "delete", SAVED, "--yes", code=1)
        with east.connect() as link:
            for group, offset in (("audit", 50), ("ahead", len(HISTORY))):
                committed = groups.offset_fetch_when_loaded(link, group, TOPIC, [0])
                assert committed == (0, {0: offset}), group
            assert Worker(link, TOPIC).take(1) == [(7, 7, 1)]


def test_a_rebuild_that_is_repeated_after_its_trim_skips_no_job(args: Namespace) -> None:
    with (Relay() as relay, running(args, sets=[*SETS, *relay.listener()]) as east,
          running(args, sets=SETS) as west):
        command(east, "topic", "create", TOPIC)
        write(east, *HISTORY)
        mirror, back = Mirror(west, east).create(), Mirror(east, west)
        mirror.compare(TOPIC)
        mirror.run("failover", "--yes")
        write(west, "west")
        write(east, "diverged")

        command(east, "group", "config", "workers", "share.auto.offset.reset=earliest")
        worker = Worker(east.connect(), TOPIC)
        assert worker.take(7) and not worker.acknowledge((0, 6, ACCEPT))
        worker.heartbeat(member_epoch=-1)

        relay.last_api = Api.DELETE_RECORDS
        words = ("mirror", "create", NAME, "--source", west.address, "--yes")
        environment = machine.environment(commands.environment_for(relay.address))
        with subprocess.Popen([east.binary, *words], env=environment) as interrupted:
            try:
                until(lambda: relay.is_closed and read(east, SAVED) == ["diverged"],
                      "the saved topic is trimmed")
            finally:
                interrupted.kill()
        until(lambda: queue_starts(east) == [7, len(HISTORY)],
              lambda: f"the trim has moved the saved queue: {queue_starts(east)}")

        back.create("--yes").run(*PROMOTE)
        with east.connect() as link:
            assert Worker(link, TOPIC).take(1) == [(7, 7, 1)]


def offsets_metadata(node: Any, field: str) -> list[int]:
    with node.connect() as link:
        return sorted(values(call(link, "Metadata", 7, topics=[{"name": OFFSETS}]), field))


def desk_offset(node: Any) -> int:
    with node.connect() as link:
        error, offsets = groups.offset_fetch_when_loaded(link, "desk", TOPIC, [0])
    assert not error
    return int(offsets[0])


@contextlib.contextmanager
def coordinator_away(cluster: Cluster) -> Iterator[None]:
    """The group "desk" has offset 7, and no node lists it."""
    with cluster[3].connect() as link:
        until(lambda: not groups.find_coordinator_error(link, "desk"), "the offsets topic exists")
        command(cluster, "partition", "move", OFFSETS, 0, "--to", 3)
        until(lambda: not groups.commit(link, "desk", TOPIC, 0, 7), "the offset is committed")

    cluster[3].kill()
    until(lambda: all(offsets_metadata(cluster[it], "node_id") == [1, 2] for it in (1, 2)),
          "node 3 is no longer listed")
    yield

    cluster.start_again([3])
    until(lambda: all(offsets_metadata(it, "leader_id") == [3] for it in cluster.nodes.values()),
          "node 3 leads again")
    assert desk_offset(cluster[3]) == 7


def test_a_rebuild_needs_every_coordinator(args: Namespace, path: Path) -> None:
    with Cluster(args.binary, path, sets=SETS) as east, running(args, sets=SETS) as west:
        place_topic(east, TOPIC, [1])
        write(east, *HISTORY)
        mirror, back = Mirror(west, east).create(), Mirror(east, west)
        mirror.compare(TOPIC)
        mirror.run("failover", "--yes")
        write(east, "diverged")

        with coordinator_away(east):
            assert OFFSETS in back.run("create", "--source", west.address, "--yes", code=1)

        back.create("--yes")
        assert read(east, SAVED) == ["diverged"]
        assert desk_offset(east[3]) == 7


def test_a_promotion_needs_every_coordinator_of_the_source(args: Namespace, path: Path) -> None:
    with Cluster(args.binary, path, sets=SETS) as east, running(args, sets=SETS) as west:
        place_topic(east, TOPIC, [1])
        write(east, *HISTORY)
        mirror = Mirror(west, east).create()
        mirror.compare(TOPIC)
        mirror.run("pause")

        with coordinator_away(east):
            mirror.run("resume")
            assert OFFSETS in mirror.run(*PROMOTE, "--dry-run", code=1)

        mirror.run(*PROMOTE)
        assert desk_offset(west) == 7


def test_a_promotion_without_a_coordinator_warns_of_its_acls(args: Namespace, path: Path) -> None:
    sets = (*SETS, "authorization_mode=audit")
    with Cluster(args.binary, path, sets=sets) as east, running(args, sets=sets) as west:
        place_topic(east, TOPIC, [1])
        write(east, *HISTORY)
        mirror = Mirror(west, east).create("--acls", f"--topics={TOPIC}")
        mirror.compare(TOPIC)
        mirror.run("pause")

        with coordinator_away(east):
            command(east[1], "acl", "create", "--user=app", "--operation=read", "--group=desk")
            mirror.run("resume")
            said = mirror.run(*PROMOTE, "--accept=groups")
            assert "the ACLs of groups that the source cannot list may be missing" in said


def test_a_rebuilt_table_keeps_its_replicas_and_its_old_keys(args: Namespace, path: Path) -> None:
    with Cluster(args.binary, path, sets=SETS) as east, running(args, sets=SETS) as west:
        command(east, "topic", "create", TOPIC, "--replication-factor=2",
                "--config=min.insync.replicas=2", "--config=cleanup.policy=compact,delete")
        command(east, "produce", TOPIC, "-K:", "-ma:only-east", "-mb:only-west", "-mc:both")
        before, mirror = settings(east), Mirror(west, east).create()
        mirror.compare(TOPIC)
        mirror.run("failover", "--yes")
        command(west, "topic", "delete-records", TOPIC, "--before=1", "--yes")
        command(east, "produce", TOPIC, "-K:", "-mb:diverged")
        command(east, "topic", "compact", TOPIC)

        Mirror(east, west).create("--yes").run(*PROMOTE)
        assert (read(east), read(east, SAVED)) == (["only-east", "only-west", "both"], ["diverged"])
        assert (len(partition(east)["replicas"]), settings(east)) == (2, before)


def test_only_a_super_user_rebuilds_a_topic_with_a_floor(args: Namespace, path: Path) -> None:
    site = Site(args.binary, path / "site")
    with (SecureNode(site, SETS) as east,
          running(args, sets=[*SETS, f"mirror_dir={site.properties.parent}"]) as west):
        site.admin("topic", "create", TOPIC, "--config=retention.floor.ms=1d")
        Mirror(west, east).create("--credentials", site.properties.name).run("failover", "--yes")
        site.admin("produce", TOPIC, "-mdiverged")
        site.create_user("operator")
        site.allow("operator", "all", "--cluster", "--topic=*", "--group=*")
        file = path / "operator.properties"
        file.write_text(site.properties.read_text().replace('"admin"', '"operator"')
                        .replace(site.settings["sasl.password"], PASSWORD))

        with patch.dict(os.environ, HIGHWATER_COMMAND_CONFIG=str(file)):
            said = Mirror(east, west).run("create", "--source", west.address, "--yes", code=1)
        assert "super user" in said, said
        assert NAME not in site.admin("mirror", "list")


def test_a_copy_keeps_its_own_retention_until_it_is_told(args: Namespace, path: Path) -> None:
    with sites(args, path) as (east, west):
        mirror = Mirror(west, east).create("--config=retention.ms=-1")
        mirror.compare(TOPIC)
        assert "--replace" in command(west, "config", "set", TOPIC, "retention.ms=999d", code=1)
        command(west, "config", "set", TOPIC, "max.message.bytes=111111")
        command(east, "topic", "delete-records", TOPIC, "--before=150", "--yes")
        command(east, "config", "set", TOPIC, "retention.ms=900d")

        # The old AlterConfigs replaces all overrides, and does not name the list of local keys.
        configs = [{"name": "retention.ms", "value": "-1"},
                   {"name": "max.message.bytes", "value": "111111"}]
        resource = {"resource_type": TOPIC_RESOURCE, "resource_name": TOPIC, "configs": configs}
        with west.connect() as link:
            response = call(link, "AlterConfigs", 2, resources=[resource])
        assert list(values(response, "error_code")) == [0], response

        command(east, "config", "set", TOPIC, "segment.bytes=333333333")
        mirror.create("--replace", "--rate=50MB")
        until(lambda: "333333333" in settings(west), "the other settings follow")
        assert "111111" in settings(west) and read(west) == HISTORY
        for option, amount in ((WEEK, "200 records"), ("--follow-source", "150 records")):
            said = mirror.run("create", "--source", east.address, "--replace", option, code=2)
            assert amount in said, said

        # A floor holds the deletion back, but not the copy.
        command(west, "config", "set", TOPIC, f"retention.floor.ms={2 * YEAR_MS}")
        mirror.create("--replace", "--follow-source", "--yes", "--accept-loss")
        until(lambda: "111111" not in settings(west), "all settings follow")
        write(east, "new")
        mirror.catch_up(TOPIC)
        mirror.run("describe")
        assert read(west) == [*HISTORY, "new"]
        command(west, "config", "set", TOPIC, "retention.floor.ms=0", "--accept-loss")
        until(lambda: start(west) == 150, "the log start follows", 60)
