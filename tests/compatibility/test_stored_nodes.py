"""Data directories that standalone nodes of earlier releases wrote open whole. Each archive in
stored/standalone has two: of a node that was stopped, and of one that was killed,
with records only in its journal where the release has one. Later ones also have their buckets.

With STORE_AS=NAME the binary only writes such an archive. Do that once for each new format.
"""

import argparse
import os
import re
import tarfile
import time
from functools import partial
from pathlib import Path

import pytest

from kit import commands, groups, kafka, logins, machine
from kit.connection import Connection
from kit.consumer_protocol import heartbeat, heartbeat_body
from kit.highwater import Highwater
from kit.mirrors import Mirror
from kit.queues import ACCEPT, RELEASE, Worker, join_streams_group, streams_heartbeat
from kit.records import batches, record_batch
from kit.secure import PASSWORD
from kit.transactions import Producer, stable
from kit.waiting import until
from matrix.clocks import Clocks
from suite import needs
from tiering.tiered_history import EVENTS, RECORDS, History
from tiering.tiered_topics import wait_for_checkpoint

pytestmark = pytest.mark.default

STORED = Path(__file__).with_name("stored") / "standalone"
ENDINGS = ("stopped", "killed")
TOPIC, GROUP, PARTITIONS, ROUNDS, COMMITTED = "orders", "readers", 4, 40, 7
TABLE, LEDGER, GUARDED = "users", "ledger", "guarded"
HISTORY = "history"
RETRIES, ABORTS = "retries", 6
RIGHT = ("--user=app", "--operation=read", f"--topic={GUARDED}")
SMALL = ("first_segment_bytes=65536", "offsets_topic_partitions=1")
RETENTION = "topic.retention.ms=-1"
# Some archives have a user and an ACL, so they count as secured.
OPEN = "allow_anonymous=true"
# The archives grow older than the default retention of offsets.
KEEP_OFFSETS = "offsets_retention_minutes=2147483647"
SUPER_USER = "super_users=User:ANONYMOUS"
JOURNAL = {"HIGHWATER_JOURNAL_BYTES": "1048576"}


def value_of(partition: int, offset: int) -> bytes:
    """Large enough for a second segment."""
    return f"{partition}:{offset}:".encode().ljust(2000, b".")


def batch_of(producer_id: int, partition: int, sequence: int) -> bytes:
    return record_batch([value_of(partition, sequence)], producer_id, 0, sequence)


def write_table(broker: Highwater) -> None:
    """A generation, and a live log after it."""
    command = partial(commands.output, broker.binary, address=broker.address)
    command("topic", "create", TABLE, "--config", "cleanup.policy=compact")
    command("produce", TABLE, "-K", ":", stdin="a:1\nb:1\na:2\n")
    command("topic", "compact", TABLE)
    command("produce", TABLE, "-K", ":", stdin="c:1\n")


def write_transactions(broker: Highwater) -> None:
    """One committed, one aborted and one left open, and a group of the consumer protocol."""
    commands.output(broker.binary, "topic", "create", LEDGER, address=broker.address)
    producer = Producer(broker.address, LEDGER, LEDGER, is_v2=True)
    assert producer.init() == 0
    for offset, commits in enumerate((True, False, None)):
        assert producer.send(f"{commits}") == producer.send_offset(offset) == 0
        assert commits is None or producer.end(commits) == 0
    with broker.connect() as connection:
        assert heartbeat(connection, heartbeat_body(LEDGER, "member")).code == 0


def check_transactions(broker: Highwater) -> None:
    assert Producer(broker.address, LEDGER, LEDGER).init() == 0
    assert stable(broker.address, LEDGER) == (6, [2, 4])
    with broker.connect() as connection:
        assert groups.offset_fetch_when_loaded(connection, LEDGER, LEDGER, [0]) == (0, {0: 0})
        assert heartbeat(connection, heartbeat_body(LEDGER, "member", -1)).code == 0


def write_aborts(broker: Highwater) -> None:
    """One in each segment, so that later producer snapshots omit the earlier ones."""
    words = ("topic", "create", RETRIES, "--config", "segment.bytes=1048576")
    commands.output(broker.binary, *words, address=broker.address)
    producer = Producer(broker.address, RETRIES, RETRIES, is_v2=True)
    assert producer.init() == 0
    for _ in range(ABORTS):
        assert producer.send("x" * 600_000) == producer.end(False) == 0
    until(lambda: stable(broker.address, RETRIES)[0] == 2 * ABORTS, "the last marker")


def check_aborts(broker: Highwater) -> None:
    for offset in range(0, 2 * ABORTS, 2):
        assert stable(broker.address, RETRIES, offset) == (2 * ABORTS, [offset])


def write_queue(broker: Highwater) -> None:
    """A share group with a released and an accepted record, and a Streams group."""
    command = partial(commands.output, broker.binary, address=broker.address)
    command("topic", "create", "jobs")
    command("produce", "jobs", stdin="a\nb\nc\n")
    command("group", "config", "workers", "share.auto.offset.reset=earliest")
    with broker.connect() as connection:
        worker = Worker(connection)
        assert worker.take(2) == [(0, 1, 1)] and not worker.acknowledge((0, 1, RELEASE, ACCEPT))
        join_streams_group(connection, "jobs")


def check_queue(broker: Highwater) -> None:
    words = ("group", "config", "workers")
    assert "earliest" in commands.output(broker.binary, *words, address=broker.address)
    with broker.connect() as connection:
        assert Worker(connection).take() == [(0, 0, 2), (2, 2, 1)]
        assert streams_heartbeat(connection, "jobs", -1)["error_code"] == 0


def write_history(broker: Highwater) -> None:
    """Enough objects for a page. Only the bucket has their records."""
    command = partial(commands.output, broker.binary, address=broker.address)
    command("topic", "create", HISTORY, "--config=remote.storage.enable=true",
            "--config=local.retention.bytes=0")
    with broker.connect() as connection:
        for offset in range(2 * ROUNDS):
            kafka.produce(connection, HISTORY, record_batch([value_of(0, offset)]))
    wanted = re.compile(rf'"local_start": ?{2 * ROUNDS}')
    until(lambda: wanted.search(command("topic", "describe", HISTORY, "--json")), "the upload")


def check_history(broker: Highwater, bucket: list[str]) -> None:
    command = partial(commands.output, broker.binary, address=broker.address)
    command("cluster", "restore", "--set", *bucket, "--until=0s", "--topic", HISTORY, "--prefix=a-")
    for topic in (HISTORY, f"a-{HISTORY}"):
        found = command("consume", topic, "--from-beginning", "--exit-at-end").encode().split()
        assert found == [value_of(0, offset) for offset in range(2 * ROUNDS)]


def write_floor_and_attachment(broker: Highwater) -> None:
    command = partial(commands.output, broker.binary, address=broker.address)
    command("config", "set", EVENTS, "retention.floor.ms=36500d")
    command("tier", "attach", HISTORY, "--prefix=attached-")


def check_floor_and_attachment(broker: Highwater) -> None:
    command = partial(commands.output, broker.binary, address=broker.address)
    assert "floor" in command("topic", "delete", EVENTS, "--yes", code=1)
    found = command("consume", f"attached-{HISTORY}", "-o", ":end").encode().split()
    assert found == [value_of(0, offset) for offset in range(2 * ROUNDS)]


def write_security(broker: Highwater) -> None:
    command = partial(commands.output, broker.binary, address=broker.address)
    command("topic", "create", GUARDED)
    command("config", "set", "--all-brokers", "authorization.mode=audit")
    command("user", "create", "app", stdin=PASSWORD)
    command("acl", "create", *RIGHT)
    command("quota", "set", "--user=app", "producer_byte_rate=12345")


def check_security(broker: Highwater, sasl_address: str) -> None:
    command = partial(commands.output, broker.binary, address=broker.address)
    assert "this ACL allows it" in command("acl", "check", *RIGHT)
    assert "12345" in command("quota", "list")
    with Connection.to(sasl_address) as connection:
        assert logins.Scram(connection, "app").finish(PASSWORD)["error_code"] == 0


def write_mirror_and_role(broker: Highwater) -> None:
    commands.output(broker.binary, "role", "add", "desk", "app", address=broker.address)
    with machine.directory("source") as path, Highwater(broker.binary, path) as source:
        command = partial(commands.output, broker.binary, address=source.address)
        command("topic", "create", "mirrored")
        for value in "ab":
            command("produce", "mirrored", "-m", value, "--transactional-id=t")
        mirror = Mirror(broker, source).create()
        mirror.compare("mirrored")
        mirror.run("pause")


def check_mirror_and_role(broker: Highwater) -> None:
    command = partial(commands.output, broker.binary, address=broker.address)
    assert command("role", "list").split()[2:] == ["Group:desk", "User:app"]
    assert command("consume", "mirrored", "-o", ":end", "-f", "%o=%s ") == "0=a 2=b "
    assert "mirror" in command("produce", "mirrored", "-mc", code=1)
    assert "paused" in command("mirror", "list")


def write(binary: Path, directory: Path, ending: str) -> None:
    template = commands.output(binary, "config-template")
    environment = JOURNAL if "journal_bytes" in template else {}
    sets = [*SMALL, RETENTION]
    if "tier_url" in template:
        (bucket := directory / f"{ending}-bucket").mkdir()
        sets += [f"tier_url=file://{bucket}", "tier_object_bytes=16KiB",
                 "tier_upload_interval_ms=1s"]
    broker = Highwater(binary, directory / ending, cores=1, sets=sets, environment=environment)
    if "tier_url" in template:
        write_history(broker)
        history = History(bucket)
        history.create(broker)
        history.commit(broker)
        if "attach" in commands.output(binary, "tier", "--help"):
            # A restore ends at a checkpoint, and none follows the transaction that stays open.
            wait_for_checkpoint([broker])
            write_floor_and_attachment(broker)
    if "compaction_map_bytes" in template:
        write_table(broker)
    if "transaction_max_timeout_ms" in template:
        write_transactions(broker)
    if "producer_memory_bytes" in template:
        write_aborts(broker)
    if "group_share_max_size" in template:
        write_queue(broker)
    if "authorization_mode" in template:
        write_security(broker)
    if "tls_group_rules" in template:
        write_mirror_and_role(broker)
    with broker.connect() as connection:
        kafka.create_topic(connection, TOPIC, PARTITIONS)
        until(lambda: groups.find_coordinator_error(connection, GROUP) == 0, "a coordinator")
        until(lambda: groups.commit(connection, GROUP, TOPIC, 0, COMMITTED) == 0, "a commit")
        producer_id, _ = kafka.init_producer_id(connection)
        for sequence in range(ROUNDS):
            sent = {at: batch_of(producer_id, at, sequence) for at in range(PARTITIONS)}
            assert not any(kafka.produce_errors(connection, TOPIC, sent).values())
    (directory / f"{ending}-producer-id").write_text(str(producer_id))
    if ending == "killed":
        broker.kill()
    else:
        broker.stop()


def store(binary: Path, directory: Path, name: str) -> None:
    for ending in ENDINGS:
        write(binary, directory, ending)
    STORED.mkdir(exist_ok=True)
    with tarfile.open(STORED / f"{name}.tar.xz", "w:xz") as archive:
        for path in sorted(directory.iterdir()):
            archive.add(path, path.name)


def check_contents(broker: Highwater, rounds: int) -> None:
    with broker.connect() as connection:
        for partition in range(PARTITIONS):
            found: list[bytes] = []
            while len(found) < rounds:
                error, end, _, data = kafka.fetch(connection, TOPIC, partition, len(found))
                assert (error, end) == (0, rounds), f"partition {partition}: {error}, {end}"
                found += [value for _, values in batches(data) for value in values]
            assert found == [value_of(partition, offset) for offset in range(rounds)]
        assert groups.offset_fetch_when_loaded(connection, GROUP, TOPIC, [0]) == (0, {0: COMMITTED})


def check_bucket(binary: Path, directory: Path, ending: str) -> None:
    """The bucket serves other clusters as it was stored, and again after its node has uploaded."""
    history = History(directory / f"{ending}-bucket", RECORDS)
    restorer = (SUPER_USER, OPEN, "authorization_mode=off", RETENTION, KEEP_OFFSETS)
    history.require_attachable(binary)
    history.require_restorable(binary, *restorer)

    sets = [*SMALL, RETENTION, KEEP_OFFSETS, OPEN, *history.sets]
    with Highwater(binary, directory / ending, sets=sets) as broker:
        history.require_kept(broker)
        history.require_group(broker)
        if "attached-" in commands.output(binary, "topic", "list", address=broker.address):
            check_floor_and_attachment(broker)
    history.require_restorable(binary, *restorer)


def check_directory(binary: Path, directory: Path, ending: str) -> bool:
    """Whether the first startup replayed a journal."""
    producer_id = int((directory / f"{ending}-producer-id").read_text())
    bucket = [f"tier_url=file://{it}" for it in directory.glob(f"{ending}-bucket")]
    sets = [*SMALL, RETENTION, KEEP_OFFSETS, OPEN, *bucket]
    restorer = [SUPER_USER] if bucket else []
    with Highwater(binary, directory / ending, sets=[*sets, *restorer]) as broker:
        check_contents(broker, ROUNDS)
        if bucket:
            check_history(broker, bucket)
        with broker.connect() as connection:
            # The first is a retry, which only the stored producer state can tell.
            for sequence in (ROUNDS - 1, ROUNDS):
                for partition in range(PARTITIONS):
                    batch = batch_of(producer_id, partition, sequence)
                    assert kafka.produce(connection, TOPIC, batch, partition) == (0, sequence)
    sets += restorer
    has_replayed = any("replayed the journal" in line for line in broker.log)
    sasl = f"127.0.0.1:{machine.free_port()}"
    if has_users := (directory / ending / "topics" / GUARDED).exists():
        sets += [f"listener.SASL.address={sasl}", "listener.SASL.protocol=SASL_PLAINTEXT"]
    with Highwater(binary, directory / ending, sets=sets) as broker:
        check_contents(broker, ROUNDS + 1)
        if has_users:
            check_security(broker, sasl)
        if (directory / ending / "topics" / LEDGER).exists():
            check_transactions(broker)
        if (directory / ending / "topics" / RETRIES).exists():
            check_aborts(broker)
        if (directory / ending / "topics" / "jobs").exists():
            check_queue(broker)
        if (directory / ending / "topics" / TABLE).exists():
            words = ("consume", TABLE, "--from-beginning", "--exit-at-end", "-f", "%o=%k%s ")
            assert commands.output(binary, *words, address=broker.address) == "1=b1 2=a2 3=c1 "
    commands.verify_undamaged(binary, directory / ending)
    return has_replayed


def test_every_stored_directory_opens_whole(args: argparse.Namespace, directory: Path) -> None:
    if name := os.environ.get("STORE_AS"):
        store(args.binary, directory, name)
        return
    replays = 0
    for path in sorted(STORED.glob("*.tar.xz")):
        with tarfile.open(path) as archive:
            archive.extractall(directory / path.name)
        replays += sum(check_directory(args.binary, directory / path.name, it) for it in ENDINGS)
    assert replays, f"no archive in {STORED} has records in a journal"


@pytest.mark.needs(needs.Package("faketime", "faketime"))
def test_stored_mirrors_and_roles_open_whole(args: argparse.Namespace, directory: Path) -> None:
    """A copy has its source's retention of a week, so the node's clock is set to the archive's."""
    if os.environ.get("STORE_AS"):
        pytest.skip("an archive was written instead")
    checked = 0
    for path in sorted(STORED.glob("*.tar.xz")):
        with tarfile.open(path) as archive:
            if "stopped/topics/mirrored" not in archive.getnames():
                continue
            archive.extractall(root := directory / path.name)
            written_s = max(member.mtime for member in archive.getmembers())

        clocks = Clocks(root)
        wrapper = (*clocks.words(1), args.binary)
        clocks.set(1, int(written_s + 60 - time.time()))
        for ending in ENDINGS:
            bucket = [f"tier_url=file://{it}" for it in root.glob(f"{ending}-bucket")]
            sets = [*SMALL, RETENTION, OPEN, *bucket]
            with Highwater(args.binary, root / ending, sets=sets, command=wrapper) as broker:
                check_mirror_and_role(broker)
        checked += 1
    assert checked, f"no archive in {STORED} has a mirror"


def test_stored_buckets_are_restored_and_take_uploads(
    args: argparse.Namespace, directory: Path
) -> None:
    if os.environ.get("STORE_AS"):
        pytest.skip("an archive was written instead")
    checked = 0
    for path in sorted(STORED.glob("*.tar.xz")):
        with tarfile.open(path) as archive:
            if f"stopped/topics/{EVENTS}" not in archive.getnames():
                continue
            archive.extractall(directory / path.name)
        for ending in ENDINGS:
            check_bucket(args.binary, directory / path.name, ending)
        checked += 1
    assert checked, f"no archive in {STORED} has the topic {EVENTS}"
