"""The retention floor and previews of deletions, on a standalone node and on three nodes."""

import json
import os
import pty
import subprocess
from argparse import Namespace
from pathlib import Path
from typing import Any

import pytest

from kit import commands, kafka
from kit.checks import running
from kit.cluster import Cluster
from kit.connection import Connection
from kit.messages import call, errors, values
from kit.procedures import command, place_topic
from kit.records import now_ms, record_batch
from kit.secure import SecureCluster
from kit.waiting import until
from security.setup import SETTINGS

pytestmark = pytest.mark.middle

POLICY_VIOLATION, OFFSET_NOT_AVAILABLE = 44, 78
HOUR_MS = 3_600_000
# Each partition has OLD records from five hours ago, and then YOUNG ones from an hour ago.
PARTITIONS, OLD, YOUNG = 3, 40, 60
FLOOR = "retention.floor.ms=3h"
TIERED = ("remote.storage.enable=true", "local.retention.bytes=0")
UNTIERED = ("remote.storage.enable=false", "remote.log.delete.on.disable=true")


def settings(path: Path) -> list[str]:
    (path / "bucket").mkdir(exist_ok=True)
    return [f"tier_url=file://{path}/bucket", "tier_object_bytes=32KiB", "journal_settle_ms=100",
            "tier_upload_interval_ms=200", "delete_retention_hours=24", *SETTINGS]


def partitions(server: Any, topic: str) -> Any:
    return json.loads(command(server, "topic", "describe", topic, "--json"))["partitions"]


def leaders(server: Any, topic: str) -> list[Connection]:
    return [(server[row["leader"]] if isinstance(server, Cluster) else server).connect()
            for row in partitions(server, topic)]


def starts(server: Any, topic: str, moment: int = -2) -> list[int]:
    return [kafka.list_offset_answer(link, topic, partition, moment)[1]
            for partition, link in enumerate(leaders(server, topic))]


def wait_for_start(server: Any, topic: str, offset: int, moment: int = -2) -> None:
    until(lambda: set(starts(server, topic, moment)) == {offset},
          lambda: f"{topic} starts at {offset}, not {starts(server, topic, moment)}")


def wait_for_eviction(server: Any, topic: str, offset: int) -> None:
    def local_starts() -> set[int]:
        return {(row["tier"] or {}).get("local_start", 0) for row in partitions(server, topic)}
    until(lambda: local_starts() == {offset}, lambda: f"local starts: {local_starts()}")


def create(server: Any, topic: str, *config: str) -> None:
    """Old and young records share no segment or object. A tiered topic has none on its disks."""
    flags = [f"--config={pair}" for pair in ("segment.ms=1h", *config)]
    command(server, "topic", "create", topic, "-p", PARTITIONS, *flags)
    wait_for_start(server, topic, 0, moment=-1)
    for count, hours, end in ((OLD, 5, OLD), (YOUNG, 1, OLD + YOUNG)):
        batch = record_batch([bytes(100)] * count, timestamp=now_ms() - hours * HOUR_MS)
        for partition, link in enumerate(leaders(server, topic)):
            assert kafka.produce(link, topic, batch, partition)[0] == 0
        if TIERED[0] in config:
            wait_for_eviction(server, topic, end)


def preview(server: Any, *words: object) -> Any:
    return json.loads(command(server, *words, "--dry-run", "--json"))["deletes"]


def delete_records(link: Connection, topic: str, offset: int, version: int = 2) -> set[int]:
    topics = [{"name": topic, "partitions": [{"offset": offset}]}]
    return errors(call(link, "DeleteRecords", version, topics=topics))


def alter(link: Connection, api: str, topic: str, key: str, value: str) -> set[int]:
    configs = [{"name": key, "value": value}]
    resource = {"resource_type": 2, "resource_name": topic, "configs": configs}
    return errors(call(link, api, 1, resources=[resource]))


def floor_holds(server: Any) -> None:
    for topic, config in (("plain", ()), ("tiered", TIERED)):
        create(server, topic, FLOOR, *config)
        for words in (("config", "set", topic, "retention.ms=2555"), ("topic", "delete", topic),
                      ("topic", "delete-records", topic, "--all")):
            assert "A super user can lower the floor" in command(server, *words, "--yes", code=1)

        link = leaders(server, topic)[0]
        assert errors(call(link, "DeleteTopics", 4, topic_names=[topic])) == {POLICY_VIOLATION}
        assert alter(link, "AlterConfigs", topic, *UNTIERED[1].split("=")) == {POLICY_VIOLATION}
        for version in (0, 2):
            assert delete_records(link, topic, OLD + 1, version) == {POLICY_VIOLATION}
        assert not delete_records(link, topic, 5)
        assert starts(server, topic) == [5, 0, 0]

        by_size = ("config", "set", topic, "retention.bytes=0")
        expected = preview(server, *by_size)["records"]
        command(server, *by_size)
        wait_for_start(server, topic, OLD)
        assert expected == PARTITIONS * OLD - 5, expected

    assert "floor" in command(server, "config", "set", "tiered", *UNTIERED, code=1)
    assert "floor" in command(server, "config", "set", "plain", "cleanup.policy=compact", code=1)
    for topic in ("plain", "tiered"):
        lowering = ("config", "unset", topic, "retention.floor.ms")
        assert preview(server, *lowering)["records"] == PARTITIONS * YOUNG
        command(server, *lowering, "--accept-loss")
        wait_for_start(server, topic, OLD + YOUNG)
        command(server, "topic", "delete", topic, "--yes")


def previews_count(server: Any) -> None:
    create(server, "plain")
    create(server, "tiered", *TIERED)
    create(server, "own", "retention.ms=-1")
    everything = OLD + YOUNG
    for words, records, restorable in (
        ("config set plain retention.ms=2h", OLD, 0),
        ("config set plain retention.ms=6h", 0, 0),
        ("config set plain retention.bytes=1", OLD, 0),
        ("config set tiered retention.ms=2555", everything, everything),
        ("config set tiered retention.bytes=1", OLD, OLD),
        ("config set tiered local.retention.ms=1", 0, 0),
        (f"config set tiered {' '.join(UNTIERED)}", everything, everything),
        ("config set --all-brokers log.retention.ms=2h", 2 * OLD, OLD),
        ("topic delete plain", everything, 0),
        ("topic delete tiered", everything, everything),
        ("topic delete-records tiered --before 7", 7, 7),
    ):
        found = preview(server, *words.split())
        expected = (PARTITIONS * records, PARTITIONS * restorable)
        assert (found["records"], found["restorable_records"]) == expected, (words, found)
        assert ("tier attach" in str(found["summary"])) == bool(restorable), (words, found)
    assert preview(server, "config", "set", "plain", "cleanup.policy=compact")["is_upper_bound"]
    assert starts(server, "plain") == starts(server, "tiered") == [0] * PARTITIONS


def test_standalone_node_with_four_shards(args: Namespace, path: Path) -> None:
    with running(args, path / "data", sets=settings(path), cores=4) as broker:
        floor_holds(broker)
        previews_count(broker)
        command(broker, "config", "set", "--broker=1", "log.retention.ms=2h", "--accept-loss")
        wait_for_start(broker, "plain", OLD)
        wait_for_start(broker, "tiered", OLD)
        found = preview(broker, "config", "unset", "own", "retention.ms")
        assert found["records"] == PARTITIONS * OLD, found


def test_three_nodes(args: Namespace, path: Path) -> None:
    with Cluster(args.binary, path, 1, settings(path)) as cluster:
        floor_holds(cluster)
        previews_count(cluster)
        # The longest retention of all nodes is in force.
        assert preview(cluster, "config", "set", "--broker=1", "log.retention.ms=1")["records"] == 0

        place_topic(cluster, "lonely", [3])
        cluster[3].stop()
        found = preview(cluster, "config", "set", "lonely", "retention.ms=1")
        assert found["records"] is None and "lonely-0" in found["unknown"][0], found
        cluster.start_again([3])


def test_a_size_limit_deletes_what_its_preview_counted(args: Namespace, path: Path) -> None:
    """With so many objects that the limit falls within a page of the head."""
    with running(args, path / "data", sets=settings(path)) as broker:
        command(broker, "topic", "create", "long", *(f"--config={pair}" for pair in TIERED))
        with broker.connect() as link:
            for _ in range(60):
                assert kafka.produce(link, "long", record_batch([bytes(40_000)]))[0] == 0
        wait_for_eviction(broker, "long", 60)
        assert preview(broker, "config", "set", "long", "retention.ms=50s")["records"] == 60

        change = ("config", "set", "long", "retention.bytes=1950000")
        counted = preview(broker, *change)["records"]
        assert 0 < counted < 60, counted
        command(broker, *change)
        wait_for_start(broker, "long", counted)


def test_defaults_stop_at_the_floor(args: Namespace, path: Path) -> None:
    with running(args, path / "data", sets=settings(path)) as broker:
        create(broker, "plain", FLOOR)
        create(broker, "tiered", FLOOR, *TIERED)
    with running(args, path / "data", sets=[*settings(path), "topic.retention.ms=1"]) as broker:
        wait_for_start(broker, "plain", OLD)
        wait_for_start(broker, "tiered", OLD)

        command(broker, "config", "set", "--all-brokers", "log.cleanup.policy=compact",
                "--accept-loss")
        command(broker, "topic", "create", "keyed", f"--config={FLOOR}")
        command(broker, "topic", "create", "unguarded")
        for topic, kept in (("keyed", "1\n2\n"), ("unguarded", "2\n")):
            for value in "12":
                command(broker, "produce", topic, "--key=k", "-m", value)
            commands.run(args.binary, "topic", "compact", topic, address=broker.address)
            assert command(broker, "consume", topic, "--from-beginning", "--exit-at-end") == kept


def test_without_the_bucket_nothing_is_counted_or_deleted(args: Namespace, path: Path) -> None:
    with running(args, path / "data", sets=settings(path)) as broker:
        create(broker, "tiered", FLOOR, *TIERED)
        broker.kill()
        (path / "bucket").rename(path / "away")
        broker.start_again()
        assert preview(broker, "config", "set", "tiered", "retention.ms=4h")["records"] is None
        assert delete_records(broker.connect(), "tiered", OLD + 1) == {OFFSET_NOT_AVAILABLE}
        (path / "away").rename(path / "bucket")
        wait_for_start(broker, "tiered", 0)


def on_terminal(broker: Any, answer: str, *words: str) -> tuple[int, str]:
    """The exit code, and what the terminal shows."""
    ours, theirs = pty.openpty()
    with open(ours, "r+b", buffering=0) as terminal:
        terminal.write(f"{answer}\n".encode())
        done = subprocess.run(
            [broker.binary, *words, "--bootstrap-server", broker.address],
            stdin=theirs, stdout=theirs, stderr=theirs, timeout=60, check=False)
        os.write(theirs, b"\0")
        shown = b"".join(iter(lambda: terminal.read(1), b"\0"))
        os.close(theirs)
    return done.returncode, shown.decode()


def test_a_terminal_is_asked_and_a_script_is_warned(args: Namespace) -> None:
    with running(args, sets=SETTINGS) as broker:
        create(broker, "plain")
        change = ("config", "set", "plain")
        code, shown = on_terminal(broker, "n", *change, "retention.ms=2h")
        assert code == 1 and f"Really delete {PARTITIONS * OLD} records?" in shown, shown
        assert "retention.ms" not in command(broker, "config", "describe", "plain")
        assert on_terminal(broker, "n", *change, "retention.ms=6h")[0] == 0
        assert on_terminal(broker, "y", *change, "retention.ms=2h")[0] == 0
        wait_for_start(broker, "plain", OLD)

        done = commands.run(args.binary, *change, "retention.ms=1", address=broker.address)
        assert (done.returncode, done.stdout) == (0, "Changed retention.ms of topic plain\n")
        assert f"{PARTITIONS * YOUNG} records" in done.stderr and "cannot be undone" in done.stderr


def test_every_node_checks_the_rights(args: Namespace, path: Path) -> None:
    with SecureCluster(args.binary, path) as cluster:
        site = cluster.site
        site.create_user("app")
        site.allow("app", "all", "--cluster", "--topic=ledger")
        for topic in ("ledger", "secret"):
            site.admin("topic", "create", topic)

        floor = ("IncrementalAlterConfigs", "ledger", "retention.floor.ms")
        for node in cluster.nodes.values():
            site.address = node.address
            assert not alter(site.log_in("app"), *floor, "2d")
            assert alter(site.log_in("app"), *floor, "1d") == {POLICY_VIOLATION}
            assert not alter(site.log_in(), *floor, "1d")

        defaults = [{"key": "log.retention.ms", "value": "1"}]
        response = call(site.log_in("app"), "PreviewDeletion", 0, action=1, settings=defaults,
                        partitions=None)
        assert set(values(response, "topic")) == {"ledger"} and response["uncounted"], response
