"""`topic erase` and the purges: afterwards no file of a node or of the bucket has the value."""

import contextlib
import json
import os
from argparse import Namespace
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from kit import commands, kafka, procedures
from kit.checks import running
from kit.cluster import Cluster
from kit.messages import call
from kit.procedures import command
from kit.records import now_ms, record_batch
from kit.transactions import Producer
from kit.waiting import until
from security.setup import SETTINGS, new_site, serving
from tiering.tiered_topics import read

SECRET = "account-0815"
COMPACTED = "--config=cleanup.policy=compact"
TIERED = "--config=remote.storage.enable=true"
ERASE = ("topic", "erase", "people", "--key=ann")
OTHERS = [f"other-{number}" for number in range(30)]
# Only an erasure or a purge hurries the journal, and a small one keeps the searches short.
NODE = [*SETTINGS, "journal_bytes=4MiB", "journal_settle_ms=600000"]


def with_bucket(path: Path) -> list[str]:
    (path / "bucket").mkdir(exist_ok=True)
    return [*NODE, f"tier_url=file://{path}/bucket", "tier_upload_interval_ms=300"]


def holders(path: Path, text: str = SECRET) -> list[str]:
    """The files that have a text."""
    found = []
    for folder, _, names in os.walk(path):
        for file in (Path(folder, name) for name in names if name != "reserve"):
            with contextlib.suppress(FileNotFoundError):
                if text.encode() in file.read_bytes():
                    found.append(str(file.relative_to(path)))
    return found


def places(path: Path) -> set[str]:
    """The kinds of files that have the secret."""
    kinds = ("journal", "quarantine", "bucket", "topics")
    return {next(kind for kind in kinds if kind in file) for file in holders(path)}


def produce(server: Any, *lines: str, words: tuple[str, ...] = (), topic: str = "people") -> None:
    commands.output(server.binary, "produce", topic, "-K:", *words, address=server.address,
                    stdin="".join(f"{line}\n" for line in lines))


def fill(server: Any, *words: str) -> None:
    produce(server, *(f"{it}:{it}" for it in OTHERS), f"ann:{SECRET}", words=words)


def partitions(server: Any) -> Any:
    return json.loads(command(server, "topic", "describe", "people", "--json"))["partitions"]


def wait_for_upload(server: Any) -> None:
    def is_uploaded(partition: Any) -> bool:
        return bool((partition["tier"] or {}).get("uploaded_end") == partition["high_water_mark"])

    until(lambda: all(map(is_uploaded, partitions(server))), lambda: str(partitions(server)))


def erase(server: Any, *words: str, code: int = 0) -> Any:
    words = (*ERASE, "--json", *words)
    done = commands.run(server.binary, *words, address=server.address, limit_s=150)
    assert done.returncode == code, done
    report = json.loads(done.stdout)
    assert report["clean"] == (report["executed"] and code == 0), report
    return report


def values(server: Any, topic: str = "people") -> list[str]:
    return sorted(filter(None, read(server, topic)))


@pytest.mark.middle
def test_an_erased_key_is_in_no_file_of_a_node_or_its_bucket(args: Namespace, path: Path) -> None:
    with running(args, path / "data", sets=with_bucket(path), cores=2) as broker:
        command(broker, "topic", "create", "people", "-p1", COMPACTED, TIERED)
        fill(broker)
        command(broker, "topic", "add-partitions", "people", "--total=3")
        produce(broker, f"ann:{SECRET}", f"ann:{SECRET}", words=("-p2", "--compression=zstd"))
        wait_for_upload(broker)
        before_ms = now_ms()
        assert places(path) >= {"journal", "bucket"}

        assert "--yes" in command(broker, *ERASE, code=2)
        plan = erase(broker, "--dry-run")
        assert (plan["values"], plan["partitions"], plan["tombstones"]) == (3, [0, 2], 2)
        assert values(broker).count(SECRET) == 3

        report = erase(broker, "--yes")
        assert holders(path) == []
        assert any("Object Lock" in it for it in report["out_of_reach"]), report
        assert [it["high_water_mark"] for it in partitions(broker)] == [len(OTHERS) + 2, 0, 3]
        assert erase(broker, "--yes")["tombstones"] == 0

        command(broker, "tier", "attach", "people", "--prefix=now-")
        assert values(broker, "now-people") == sorted(OTHERS)
        command(broker, "tier", "attach", "people", "--until", before_ms, "--prefix=then-", code=1)
        broker.kill()
        broker.start_again()
        assert values(broker) == sorted(OTHERS)


@pytest.mark.gate
def test_a_node_whose_cores_are_brokers_erases_too(args: Namespace, path: Path) -> None:
    sets = [*with_bucket(path), "advertise=core"]
    with running(args, path / "data", sets=sets, cores=2) as broker:
        command(broker, "topic", "create", "people", "-p4", COMPACTED, TIERED)
        fill(broker)
        wait_for_upload(broker)
        erase(broker, "--yes")
        assert holders(path) == []
        assert values(broker) == sorted(OTHERS)


@pytest.mark.middle
def test_a_purge_replaces_the_backup_of_a_compacted_topic(args: Namespace, path: Path) -> None:
    with running(args, path / "data", sets=with_bucket(path)) as broker:
        command(broker, "topic", "create", "people", "-p1", COMPACTED, TIERED)
        fill(broker)
        wait_for_upload(broker)
        command(broker, "config", "set", "people", "max.compaction.lag.ms=1")
        produce(broker, "ann:", words=("--tombstones",))
        until(lambda: SECRET not in values(broker), "the maximum lag starts a pass", 60)

        command(broker, "tier", "purge", "people", "--yes")
        until(lambda: not holders(path), lambda: str(holders(path)))
        command(broker, "tier", "attach", "people", "--prefix=now-")
        assert values(broker, "now-people") == sorted(OTHERS)


def check_partial_purge(server: Any, path: Path, replicas: int) -> None:
    command(server, "topic", "create", "people", "-p1", TIERED)
    produce(server, f"ann:{SECRET}", "bob:stays", words=("--linger=1s",))
    wait_for_upload(server)
    command(server, "topic", "delete-records", "people", "--before=1", "--yes")

    offsets = "has the deleted offsets 0 to 0, and live ones before offset 2"
    assert f"a segment {offsets}" in command(server, "tier", "purge", "people", "--dry-run", code=1)
    said = command(server, "tier", "purge", "people", "--yes", code=1)
    assert said.count(f"a segment {offsets}") == replicas, said
    assert said.count(f"an object in the bucket {offsets}") == 1, said
    assert values(server) == ["stays"]

    command(server, "topic", "delete-records", "people", "--before=2", "--yes")
    command(server, "tier", "purge", "people", "--yes")
    until(lambda: not holders(path), lambda: str(holders(path)))


@pytest.mark.middle
def test_a_purge_names_the_files_that_keep_deleted_records(args: Namespace, path: Path) -> None:
    with running(args, path / "data", sets=with_bucket(path)) as broker:
        check_partial_purge(broker, path, replicas=1)


@pytest.mark.middle
def test_a_purge_names_a_segment_that_retention_has_divided(args: Namespace, path: Path) -> None:
    with running(args, path / "data", sets=with_bucket(path)) as broker:
        command(broker, "topic", "create", "people", "-p1", TIERED)
        with broker.connect() as link:
            for value, age_ms in ((SECRET, 7_200_000), ("stays", 0)):
                batch = record_batch([value.encode()], timestamp=now_ms() - age_ms)
                assert kafka.produce(link, "people", batch)[0] == 0
                wait_for_upload(broker)
        command(broker, "config", "set", "people", "retention.ms=1h")
        until(lambda: partitions(broker)[0]["log_start"] == 1, "the first object has expired")

        said = command(broker, "tier", "purge", "people", "--yes", code=1)
        assert "a segment has the deleted offsets 0 to 0" in said, said


@pytest.mark.middle
def test_a_purge_names_a_batch_that_was_divided_before_its_upload(
    args: Namespace, path: Path
) -> None:
    with running(args, path / "data", sets=with_bucket(path)) as broker:
        command(broker, "topic", "create", "people", "-p1")
        with broker.connect() as link:
            assert kafka.produce(link, "people", record_batch([SECRET.encode(), b"stays"]))[0] == 0
        command(broker, "topic", "delete-records", "people", "--before=1", "--yes")
        command(broker, "config", "set", "people", "remote.storage.enable=true",
                "local.retention.bytes=0")
        until(lambda: (partitions(broker)[0]["tier"] or {}).get("local_start") == 2, "the upload")

        said = command(broker, "tier", "purge", "people", "--yes", code=1)
        assert "its first batch has the deleted offsets 0 to 0" in said, said


@pytest.mark.gate
def test_a_purge_names_those_files_on_three_nodes(args: Namespace, path: Path) -> None:
    with Cluster(args.binary, path, sets=with_bucket(path)) as cluster:
        check_partial_purge(cluster, path, replicas=3)


@pytest.mark.middle
def test_a_purged_topic_is_in_no_file(args: Namespace, path: Path) -> None:
    with running(args, path / "data", sets=with_bucket(path)) as broker:
        command(broker, "topic", "create", "people", "-p1", TIERED)
        fill(broker)
        wait_for_upload(broker)
        command(broker, "topic", "delete-records", "people", "--all", "--yes")
        command(broker, "tier", "purge", "people", "--yes")
        assert holders(path / "data") == []
        until(lambda: not holders(path), lambda: str(holders(path)))

        fill(broker)
        wait_for_upload(broker)
        command(broker, "topic", "create", "local", "-p1")
        produce(broker, "bob:never-tiered", topic="local")
        command(broker, "topic", "delete", "people", "local", "--yes")
        until(lambda: places(path) == {"quarantine", "bucket"}, lambda: str(holders(path)))
        assert "1 set-aside item" in command(broker, "tier", "purge", "--deleted", "--dry-run")
        command(broker, "tier", "purge", "--deleted", "--yes")
        assert holders(path / "data") == []
        until(lambda: not holders(path), lambda: str(holders(path)))

        assert holders(path, "never-tiered"), "only its own purge ends the undo of a local topic"
        command(broker, "log", "quarantine", "purge", path / "data", "--deleted")
        assert holders(path, "never-tiered") == []


def turn_tiering_off(server: Any) -> None:
    command(server, "config", "set", "people", "remote.storage.enable=false",
            "remote.log.delete.on.disable=true", "--yes", "--accept-loss")


@pytest.mark.middle
def test_a_purge_finds_a_topic_that_was_deleted_after_its_tiering(
    args: Namespace, path: Path,
) -> None:
    with running(args, path / "data", sets=with_bucket(path)) as broker:
        command(broker, "topic", "create", "people", "-p1", TIERED)
        fill(broker)
        wait_for_upload(broker)
        turn_tiering_off(broker)
        command(broker, "topic", "delete", "people", "--yes")
        until(lambda: places(path) == {"quarantine", "bucket"}, lambda: str(holders(path)))

        command(broker, "tier", "purge", "--deleted", "--yes")
        assert holders(path / "data") == []
        until(lambda: not holders(path), lambda: str(holders(path)))


@pytest.mark.middle
def test_an_erasure_fails_while_an_earlier_topic_of_its_name_exists(
    args: Namespace, path: Path,
) -> None:
    def remedies(report: Any) -> list[str]:
        assert {it["place"] for it in report["left"]} == {"earlier-topic"}, report
        return sorted(it["detail"].split("`")[1] for it in report["left"])

    purge = "highwater tier purge --deleted"
    with running(args, path / "data", sets=with_bucket(path)) as broker:
        for settings in ([TIERED], []):
            command(broker, "topic", "create", "people", "-p1", COMPACTED, *settings)
            fill(broker)
            if settings:
                wait_for_upload(broker)
            command(broker, "topic", "delete", "people", "--yes")
        until(lambda: places(path) == {"quarantine", "bucket"}, lambda: str(holders(path)))
        command(broker, "topic", "create", "people", "-p1", COMPACTED)
        fill(broker)

        local = max(os.listdir(path / "data/quarantine"))
        expected = [f"highwater log quarantine purge DIR {local}", purge, purge]
        assert remedies(erase(broker, "--dry-run")) == expected
        assert remedies(erase(broker, "--yes", code=1)) == expected
        assert values(broker) == sorted(OTHERS)

        # Now only the bucket's catalogs have the name, and a topic of another name is not held up.
        command(broker, "log", "quarantine", "purge", path / "data", "--deleted")
        assert remedies(erase(broker, "--yes", code=1)) == [purge]
        command(broker, "topic", "create", "other", "-p1", COMPACTED)
        command(broker, "topic", "erase", "other", "--key=ann", "--yes")

        command(broker, "tier", "purge", "--deleted", "--yes")
        erase(broker, "--yes")
        assert holders(path) == []


@pytest.mark.middle
def test_an_erasure_ends_the_undo_of_other_records_only_with_consent(
    args: Namespace, path: Path,
) -> None:
    with running(args, path / "data", sets=with_bucket(path)) as broker:
        command(broker, "topic", "create", "people", "-p1", f"{COMPACTED},delete", TIERED)
        produce(broker, "bob:deleted-by-mistake", "cy:too")
        wait_for_upload(broker)
        command(broker, "topic", "delete-records", "people", "--all", "--yes")

        for mode in ("--dry-run", "--yes"):
            refusal = command(broker, *ERASE, mode, code=1)
            assert "2 records" in refusal and "--accept-loss" in refusal, refusal
        assert erase(broker, "--dry-run", "--accept-loss")["restorable_records"] == 2
        assert holders(path / "bucket", "deleted-by-mistake")

        erase(broker, "--yes", "--accept-loss")
        assert holders(path, "deleted-by-mistake") == []
        assert erase(broker, "--yes")["restorable_records"] == 0

        fill(broker)
        wait_for_upload(broker)
        turn_tiering_off(broker)
        assert "an unknown number of records" in command(broker, *ERASE, "--yes", code=1)
        erase(broker, "--yes", "--accept-loss")
        assert holders(path) == []


@pytest.mark.gate
def test_a_startup_wipes_what_a_crash_has_left_in_the_journal(args: Namespace, path: Path) -> None:
    with running(args, path / "data", sets=NODE, cores=1) as broker:
        command(broker, "topic", "create", "people", "-p1")
        fill(broker)
        journal = path / "data/journal/core-0"
        unwiped = journal.read_bytes()
        command(broker, "topic", "delete", "people", "--yes")
        broker.stop()
        assert places(path) == {"quarantine"}
        journal.write_bytes(unwiped)

        purge = ("log", "quarantine", "purge", path / "data", "--deleted")
        assert "journal" in command(broker, *purge, code=1)
        assert places(path) == {"journal"}
        broker.start_again()
        command(broker, *purge)
        assert holders(path) == []


@pytest.mark.middle
def test_an_erasure_waits_for_transactions_and_the_minimum_lag(args: Namespace, path: Path) -> None:
    with running(args, path / "data", sets=NODE) as broker:
        command(broker, "topic", "create", "people", "-p1", COMPACTED)
        producer = Producer(broker.address, "id", "people")
        producer.init()
        # The key of these values is "a".
        assert (producer.add(), producer.send(SECRET), producer.end(False)) == (0, 0, 0)
        assert (producer.add(), producer.send(SECRET)) == (0, 0)
        report = erase(broker, "--key=a", "--yes", "--timeout=1s", code=1)
        assert report["values"] == 2
        assert "open transaction at offset 2" in report["left"][0]["detail"], report
        assert producer.end(True) == 0

        command(broker, "config", "set", "people", "min.compaction.lag.ms=1d")
        report = erase(broker, "--key=a", "--yes", code=1)
        assert report["tombstones"] == 0, "a second one would begin the lag again"
        assert "min.compaction.lag.ms" in report["left"][0]["detail"], report
        assert SECRET in values(broker)

        command(broker, "config", "set", "people", "min.compaction.lag.ms=1s", "--accept-loss")
        erase(broker, "--key-hex=61", "--yes")
        assert holders(path) == []


@pytest.mark.middle
def test_deleted_records_leave_a_generation_and_last_copies_need_consent(
    args: Namespace, path: Path
) -> None:
    with running(args, path / "data", sets=NODE) as broker:
        command(broker, "topic", "create", "people", "-p1", f"{COMPACTED},delete")
        produce(broker, f"ann:{SECRET}", "bob:stays")
        command(broker, "topic", "compact", "people")
        command(broker, "topic", "delete-records", "people", "--before=1", "--yes")
        generation = next(path.glob("data/topics/people/*/0/compacted-*"))
        aside = generation.with_name(f"{0:020}-0.log.superseded")
        aside.write_text(SECRET)

        assert "--accept-loss" in command(broker, *ERASE, "--yes", code=1)
        plan = erase(broker, "--accept-loss", "--dry-run")
        assert [it["may_be_last_copy"] for it in plan["set_aside"]] == [True]
        request = {"topic": "people", "partitions": [{"partition_index": 0}]}
        copies = call(broker.connect(), "EraseCopies", 0, **request)["copies"]
        assert aside.exists() and copies, "the node itself keeps it without consent"

        assert erase(broker, "--accept-loss", "--yes")["values"] == 0
        assert holders(path) == []
        assert values(broker) == ["stays"]


@pytest.mark.middle
def test_an_erasure_needs_rights_compaction_and_no_floor(args: Namespace, path: Path) -> None:
    site = new_site(args, path)
    with serving(site):
        site.create_user("app")
        site.allow("app", "all", "--cluster")
        site.admin("topic", "create", "people", "-p1")
        response = call(site.log_in("app"), "EraseCopies", 0, topic="people")
        assert "super_users" in response["error_message"], response

        assert "cleanup.policy=delete" in site.admin(*ERASE, "--yes", code=1)
        site.admin("produce", "people", "-K:", f"--message=ann:{SECRET}")
        site.admin("config", "set", "people", "cleanup.policy=compact", "min.compaction.lag.ms=1d",
                   "retention.floor.ms=1d")
        assert "retention.floor.ms" in site.admin(*ERASE, "--yes", code=1)
        assert site.admin("consume", "people", "-o", ":end").split() == [SECRET]


@pytest.mark.middle
def test_a_cluster_is_clean_only_when_every_node_is(args: Namespace, path: Path) -> None:
    with Cluster(args.binary, path, sets=with_bucket(path)) as cluster:
        procedures.place_topic(cluster, "people", [1, 2, 3], COMPACTED, TIERED)
        command(cluster, "topic", "create", "gone", "-p1", TIERED)
        produce(cluster, "bob:of-a-deleted-topic", topic="gone")
        until(lambda: holders(path / "bucket", "of-a-deleted-topic"), "the topic is uploaded")
        fill(cluster)
        wait_for_upload(cluster)
        procedures.wait_until_whole(cluster)
        command(cluster, "partition", "move", "people", 0, "--to=1,2")
        until(lambda: "quarantine" in places(path / "3"), "node 3 has set its replica aside")

        command(cluster, "config", "set", "gone", "remote.storage.enable=false",
                "remote.log.delete.on.disable=true", "--yes", "--accept-loss")

        cluster[3].kill()
        report = erase(cluster, "--yes", "--timeout=3s", code=1)
        assert ("node", 3) in [(it["place"], it["node"]) for it in report["left"]], report
        command(cluster, "topic", "delete", "gone", "--yes")
        assert "node 3" in command(cluster, "tier", "purge", "--deleted", "--yes", code=1)

        cluster.start_again([3])
        procedures.wait_until_whole(cluster)
        report = erase(cluster, "--yes")
        assert holders(path) == []
        assert report["checked_nodes"] == [1, 2, 3]
        assert [it["node"] for it in report["set_aside"]] == [3]
        assert values(cluster) == sorted(OTHERS)

        command(cluster, "tier", "purge", "--deleted", "--yes")
        until(lambda: not holders(path, "of-a-deleted-topic"), "the deleted topic is in no file")


@pytest.mark.gate
@pytest.mark.parametrize("moment", ["tombstone", "compaction"])
def test_an_erasure_outlasts_a_failover_beside_a_producer(
    args: Namespace, path: Path, moment: str
) -> None:
    with Cluster(args.binary, path, sets=with_bucket(path), cores=2) as cluster:
        procedures.place_topic(cluster, "people", [1, 2, 3], COMPACTED, TIERED)
        fill(cluster)
        wait_for_upload(cluster)
        leader = partitions(cluster)[0]["leader"]
        written: list[str] = []

        def has_come() -> bool:
            if moment == "tombstone":
                return "" in read(cluster, "people")
            return bool(list(path.glob(f"{leader}/topics/people/*/0/compacted-*")))

        def write_while(erasure: Any) -> None:
            while not erasure.done():
                key = f"later-{len(written)}"
                produce(cluster, f"{key}:{key}")
                written.append(key)

        with ThreadPoolExecutor(2) as pool:
            erasure = pool.submit(erase, cluster, "--yes", "--timeout=2m")
            writer = pool.submit(write_while, erasure)
            until(has_come, f"the {moment}")
            cluster[leader].kill()
            cluster.start_again([leader])
            erasure.result()
            writer.result()

        assert holders(path) == []
        assert values(cluster) == sorted([*OTHERS, *written])
