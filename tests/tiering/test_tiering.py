"""Tiered storage in a directory: settings, reads, deletion, corruption and restores."""

import contextlib
import http.server
import json
import os
import shutil
import threading
from argparse import Namespace
from pathlib import Path

import pytest

from kit import commands, groups, kafka, machine, operations
from kit.checks import running
from kit.cluster import Cluster
from kit.highwater import refused_start
from kit.messages import call, values
from kit.procedures import command
from kit.queues import ACCEPT, Worker
from kit.records import now_ms, record_batch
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
from suite import needs

pytestmark = pytest.mark.middle

OUT_OF_RANGE, STORAGE_ERROR = 1, 56


def test_history_is_read_by_offset_by_time_and_by_queues(args: Namespace, path: Path) -> None:
    with tiered(args, path) as broker:
        producer = Producer(broker.address, "id", "jobs")
        producer.init()
        for value in ("aborted", "committed"):
            producer.add()
            producer.send(value)
            producer.end(value == "committed")
        wait_for(broker, "local_start", 404)
        restart(broker)
        assert read(broker, "jobs", "-X", "isolation.level=read_committed") == [*LINES, "committed"]
        assert "aborted" in read(broker, "jobs", "-X", "isolation.level=read_uncommitted")
        for moment, offset in ((-2, 0), (-4, 404), (-5, 403), (-6, 404), (BEGAN_MS + 205, 210)):
            topics = [{"name": "jobs", "partitions": [{"timestamp": moment}]}]
            response = call(broker.connect(), "ListOffsets", 11, topics=topics)
            assert list(values(response, "offset")) == [offset], response
        command(broker, "group", "config", "workers", "share.auto.offset.reset=earliest",
                "share.isolation.level=read_committed")
        worker, taken = Worker(broker.connect()), []
        while 402 not in taken:
            taken += [it for first, last, _ in worker.take() for it in range(first, last + 1)]
        assert taken == [*range(400), 402]


def test_partitions_on_64_shards_are_read_back(args: Namespace, path: Path) -> None:
    def uploaded() -> list[int]:
        described = json.loads(command(broker, "topic", "describe", "jobs", "--json"))
        return [(it["tier"] or {}).get("local_start", 0) for it in described["partitions"]]

    with running(args, path / "data", sets=settings(path), cores=64) as broker:
        command(broker, "topic", "create", "jobs", "-p", 192, *TIERED)
        batches = {it: record_batch([b"%d" % it]) for it in range(192)}
        assert not any(kafka.produce_errors(broker.connect(), "jobs", batches).values())
        until(lambda: all(uploaded()), lambda: f"{sum(uploaded())} are uploaded", 90, 1)
        restart(broker)
        assert sorted(map(int, read(broker))) == list(batches)


@pytest.mark.needs(needs.ROOT_ALREADY)
def test_a_disk_that_filled_in_an_outage_is_freed_after_it(args: Namespace, path: Path) -> None:
    with contextlib.ExitStack() as stack:
        (path / "disk").mkdir()
        machine.run("mount", "-t", "tmpfs", "-o", "size=256m", "tiering", path / "disk")
        stack.callback(machine.run, "umount", path / "disk")
        broker = stack.enter_context(running(args, path / "disk/a", sets=settings(path), cores=1))
        (path / "bucket").rename(path / "away")
        command(broker, "topic", "create", "jobs", *TIERED)
        link, large, count = broker.connect(), record_batch([b"x" * 500_000]), 0
        while not kafka.produce(link, "jobs", large)[0]:
            count += 1
        restart(broker)
        (path / "away").rename(path / "bucket")
        wait_for(broker, "local_start", count)
        until(lambda: kafka.produce(broker.connect(), "jobs", large) == (0, count), "free space")
        assert len(read(broker)) == count + 1 > 100


def test_an_outage_stops_only_readers_of_the_bucket(args: Namespace, path: Path) -> None:
    with tiered(args, path) as broker:
        (path / "bucket").rename(path / "away")
        # An empty mount point.
        (path / "bucket").mkdir()
        restart(broker)
        until(lambda: "no owner" in (tier(broker)["problem"] or ""), "the reason is shown")
        fill(broker)
        assert kafka.fetch(broker.connect(), "jobs", 0, 400)[3]
        assert kafka.fetch(broker.connect(), "jobs", 0, 5) == (0, 800, 0, b"")
        assert kafka.list_offset_answer(broker.connect(), "jobs", 0, -2)[0]
        command(broker, "topic", "create", "live")
        threading.Timer(0.3, command, (broker, "produce", "live", "-m", "new")).start()
        two = [{"topic": it, "partitions": [{"partition_max_bytes": 9}]} for it in ("jobs", "live")]
        response = call(broker.connect(), "Fetch", 11, topics=two, min_bytes=1, max_wait_ms=99_000)
        assert [bool(it) for it in values(response, "records")] == [False, True], response
        metrics, _ = operations.samples(operations.get(broker, "/metrics"))
        assert metrics["highwater_tier_disk_seconds_left"] > 0
        assert tier(broker)["local_start"] == 400
        shutil.rmtree(path / "bucket")
        (path / "away").rename(path / "bucket")
        wait_for(broker, "local_start", 800)
        assert read(broker) == 2 * LINES


def test_a_bad_object_fails_only_its_offsets(args: Namespace, path: Path) -> None:
    verify = (args.binary, "tier", "verify", "--set", settings(path)[0])
    with tiered(args, path) as broker:
        victim = next(it for it in objects(path) if LINES[205].encode() in it.read_bytes())
        intact = victim.read_bytes()
        flipped = intact.replace(LINES[205].encode(), LINES[206].encode())
        for content, word in ((flipped, "checksum"), (intact[:99], "truncated"), (None, "missing")):
            victim.unlink()
            if content:
                victim.write_bytes(content)
            restart(broker)
            codes = [kafka.fetch(broker.connect(), "jobs", 0, it, wait_ms=9000)[0]
                     for it in (0, 205, 399)]
            assert codes == [0, STORAGE_ERROR, 0], codes
            result = commands.run(*verify, address=broker.address)
            assert result.returncode == 1 and word in result.stdout, result
        victim.write_bytes(intact)
        until(lambda: kafka.fetch(broker.connect(), "jobs", 0, 205)[3], "it is served again")
        commands.output(*verify, address=broker.address)


def test_deletions_leave_no_objects(args: Namespace, path: Path) -> None:
    with tiered(args, path) as broker:
        topics = [{"name": "jobs", "partitions": [{"offset": 105}]}]
        response = call(broker.connect(), "DeleteRecords", 2, topics=topics, timeout_ms=9000)
        assert list(values(response, "low_watermark")) == [105]
        broker.kill()
        # What a killed write leaves is removed only when it is five minutes old.
        Path(f"{objects(path)[0]}#9").touch()
        for it in path.glob("bucket/**/*#*"):
            os.utime(it, (0, 0))
        broker.start_again()
        wait_until_served(broker)
        assert kafka.fetch(broker.connect(), "jobs", 0, 104)[0] == OUT_OF_RANGE
        assert read(broker) == LINES[105:]
        command(broker, "config", "set", "jobs", "retention.bytes=100000")
        until(lambda: 100_000 <= tier(broker)["bucket_bytes"] < 140_000, "both tiers count")
        off = ("remote.storage.enable=false", "remote.log.delete.on.disable=true", "--accept-loss")
        for words in (("config", "set", "jobs", "retention.ms=1"), ("config", "set", "jobs", *off),
                      ("topic", "delete", "jobs", "--yes")):
            command(broker, "config", "set", "jobs", "retention.ms=1d",
                    "remote.storage.enable=true")
            fill(broker)
            wait_for(broker, "lag_bytes", 0)
            assert objects(path)
            command(broker, *words)
            until(lambda: not objects(path), lambda: f"left: {objects(path)}")
        until(lambda: not list(path.glob("bucket/topics/*")), "no directory")


def test_a_tombstone_outlasts_an_outage(args: Namespace, path: Path) -> None:
    with running(args, path / "data", sets=settings(path)) as broker:
        command(broker, "topic", "create", "jobs", TIERED[0], "--config=cleanup.policy=compact",
                "--config=delete.retention.ms=1")
        command(broker, "produce", "jobs", "-K:", "-m", "gone:1")
        wait_for(broker, "uploaded_end", 1)
        (path / "bucket").rename(path / "away")
        restart(broker)
        for record in ("gone:", "a:2", "b:3", "c:4"):
            command(broker, "produce", "jobs", "-K:", "--tombstones", "-m", record)
            command(broker, "topic", "compact", "jobs")
        (path / "away").rename(path / "bucket")
        wait_for(broker, "uploaded_end", 5)
    with running(args, path / "new", sets=settings(path)) as new:
        restore(new, path)
        table = {it["key"]: it["value"] for it in map(json.loads, read(new, "jobs", "--json"))}
        assert table.get("gone") is None and table["c"] == "4", table


def test_settings_that_would_lose_records_are_rejected(args: Namespace, path: Path) -> None:
    with running(args) as broker:
        assert "tier_url" in command(broker, "topic", "create", "jobs", *TIERED, code=1)
    with tiered(args, path) as broker:
        for setting, words in (
            ("remote.storage.enable=false", "delete.on.disable"),
            ("cleanup.policy=compact", "cannot change"), ("local.retention.ms=8d", "retention.ms"),
            ("remote.log.copy.disable=true", "local retention"),
        ):
            assert words in command(broker, "config", "set", "jobs", setting, code=1)
        command(broker, "config", "set", "jobs", "remote.log.copy.disable=true",
                "local.retention.bytes=-2")
        fill(broker)
        assert read(broker) == 2 * LINES and tier(broker)["uploaded_end"] == 400
        command(broker, "config", "set", "jobs", "retention.ms=1")
        wait_for(broker, "local_start", 800)
        until(lambda: not objects(path), "retention empties the bucket")
        with running(args, sets=settings(path)) as second:
            command(second, "topic", "create", "jobs", *TIERED)
            second.line(lambda it: "another cluster" in it, 30, "reject the bucket")


def test_joined_objects_hide_aborted_records(args: Namespace, path: Path) -> None:
    with running(args, sets=settings(path)) as broker:
        command(broker, "topic", "create", "jobs", *TIERED)
        producer = Producer(broker.address, "writer", "jobs")
        assert producer.init() == 0
        for number, value in enumerate(("first", "second", "aborted", "last"), 1):
            assert producer.add() == producer.send(value) == producer.end(value != "aborted") == 0
            wait_for(broker, "local_start", 2 * number)

        # The second consumer finds all objects in the cache.
        for _ in range(2):
            committed = read(broker, "jobs", "-X", "isolation.level=read_committed")
            assert committed == ["first", "second", "last"]
        joined = kafka.fetch(broker.connect(), "jobs", 0, 0)[3]
        assert b"second" in joined and b"aborted" not in joined


def test_sizes_include_the_bucket(args: Namespace, path: Path) -> None:
    def listed() -> object:
        topics = json.loads(command(broker, "top", "--json", "-d", "200ms"))["topics"]
        return next(it["bucket_bytes"] for it in topics if it["topic"] == "jobs")

    with tiered(args, path) as broker:
        assert listed() == tier(broker)["bucket_bytes"] > 400_000
        assert "B in the bucket" in command(broker, "topic", "describe", "jobs")

        (path / "bucket").rename(path / "unmounted")
        restart(broker)
        assert listed() is None
        assert "an unknown size in the bucket" in command(broker, "topic", "describe", "jobs")


class Careless(http.server.BaseHTTPRequestHandler):
    """Accepts every write, and repeats the keys in its errors as S3 does."""

    status = 200

    def do_PUT(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response_only(self.status)
        self.send_header("ETag", "1")
        self.end_headers()
        self.wfile.write(f"<Code>AccessDenied</Code>{self.headers}".encode())


def test_a_store_must_honor_conditions_and_keys_stay_secret(args: Namespace, path: Path) -> None:
    names = ("ACCESS_KEY_ID", "SECRET_ACCESS_KEY", "SESSION_TOKEN")
    keys = {f"AWS_{it}": "hidden" for it in names} | {"AWS_EC2_METADATA_DISABLED": "true"}
    with http.server.HTTPServer(("127.0.0.1", 0), Careless) as store:
        threading.Thread(target=store.serve_forever, daemon=True).start()
        sets = ["tier_url=s3://tier", f"tier_endpoint=http://127.0.0.1:{store.server_port}",
                "tier_credentials=environment"]
        refused_start(args.binary, path / "data", "If-None-Match", sets=sets, environment=keys)
        Careless.status = 403
        with running(args, sets=sets, environment=keys) as broker:
            broker.line(lambda it: "AccessDenied" in it, 10, "warn")
            assert "hidden" not in broker.output.tail(99) + operations.get(broker, "/v1/config")
        variables = {f"HIGHWATER_{it.split('=')[0].upper()}": it.split("=")[1] for it in sets}
        found = commands.run(args.binary, "doctor", "--data-dir", path,
                             environment=keys | variables)
        assert "AccessDenied" in found.stdout and "hidden" not in found.stdout, found
        store.shutdown()


def test_a_restore_keeps_ids_settings_and_queues(args: Namespace, path: Path) -> None:
    with tiered(args, path) as broker:
        command(broker, "topic", "create", "plain")
        command(broker, "group", "config", "workers", "share.auto.offset.reset=earliest")
        worker = Worker(broker.connect())
        assert worker.take(7) and not worker.acknowledge((0, 6, ACCEPT))
        assert groups.commit(broker.connect(), "readers", "jobs", 0, 999) == 0
        wait_for(broker, "lag_bytes", 0, "__consumer_offsets")
        assert "already owns" in restore(broker, path, code=1)
        restore(broker, path, "--until", BEGAN_MS + 205, "--topic=jobs", "--prefix=old-")
        assert read(broker, "old-jobs") == LINES[:210] and not tier(broker, "old-jobs")
        with running(args, sets=SETTINGS) as copy:
            restore(copy, path, "--until", now_ms())
            assert read(copy) == LINES
            committed = groups.offset_fetch_when_loaded(copy.connect(), "readers", "jobs", [0])
            assert committed == (0, {0: 400})
        fill(broker)
        wait_for(broker, "local_start", 800)
        with running(args, sets=[*settings(path), "topic.retention.ms=1"]) as new:
            assert "plain" in json.loads(restore(new, path, "--json"))["empty_topics"]
            fill(broker)
            until(lambda: "another cluster" in (tier(broker)["problem"] or ""), "it is fenced")
            command(new, "produce", "jobs", "--message", "new")
            restart(new)
            assert read(new) == [*LINES, *LINES, "new"]
            successor = Worker(new.connect())
            assert successor.id == worker.id and successor.take(1) == [(7, 7, 1)]
            committed = groups.offset_fetch_when_loaded(new.connect(), "readers", "jobs", [0])
            assert committed == (0, {0: 800})


def test_a_restore_needs_a_super_user_and_keeps_rights(args: Namespace, path: Path) -> None:
    lists = [(it, "list", "--json") for it in ("user", "acl", "quota")]
    words = ("cluster", "restore", "--set", settings(path)[0])
    site = new_site(args, path)
    with serving(site, *settings(path)) as node:
        site.create_user("app")
        site.allow("app", "all", "--cluster")
        site.admin("quota", "set", "--user=app", "consumer_byte_rate=250")
        site.admin("topic", "create", "jobs", *TIERED)
        before = [site.admin(*it) for it in lists]
        until(lambda: list(path.glob("bucket/catalog/*[0-9]")), "a catalog")
        # An empty request whose tag 10000 has the last step.
        step = b'\0\1\0\0\0\0\0\1\x90\x4e\x09\x09"Finish"'
        assert b"super_users" in site.log_in("app").call(19, 7, step)
    shutil.rmtree(node.data_dir)
    with serving(site, *settings(path)):
        site.admin(*words, "--yes")
        assert [site.admin(*it) for it in lists] == before
        site.log_in("app").close()


def test_a_node_without_the_bucket_leaves_the_lead_to_others(args: Namespace, path: Path) -> None:
    with Cluster(args.binary, path, sets=settings(path)) as cluster:
        command(cluster, "topic", "create", "jobs", *TIERED)
        command(cluster, "partition", "move", "jobs", 0, "--to=3,1,2")
        command(cluster, "produce", "jobs", "-mold")
        wait_for(cluster, "local_start", 1)

        cluster[3].stop()
        cluster.start_again([3])
        cluster[3].line(lambda it: "node reached" in it, 30, "reach another node")
        assert not any("no tier_url" in it for it in cluster[3].output.lines)

        cluster[3].stop()
        cluster[3].sets = [it for it in cluster[3].sets if not it.startswith("tier_url")]
        cluster.start_again([3])
        cluster[3].line(lambda it: "unhealthy" in it and "no tier_url" in it, 30, "say why")

        def is_passed_over() -> bool:
            done = commands.run(args.binary, "partition", "elect-leaders", address=cluster.address)
            return done.returncode == 1 and "waits for node 3" in done.stderr

        # The controller learns of the node's state a moment after the node has logged it.
        until(is_passed_over, "node 3 is not elected", 60)
        assert read(cluster) == ["old"]
