"""Holds docs/internals/storage-format.md against data directories that the binary has made.

A reader that knows nothing but the document's tables reads every file of a directory after a clean
stop, after a kill under load and after the start that follows it: every byte has to belong to a
field, every checksum to fit, every file to have a path there. The binary's own `log dump` has to
name the same fields. Then files are changed that must not pass, and version markers raised: the
binary has to do what the document requires of an older node.
"""

import functools
import itertools
import json
import random
import re
import shutil
import struct
import tempfile
import time
from pathlib import Path

import pytest

from kit import commands, groups, kafka, machine, procedures
from kit.checks import running
from kit.cluster import Cluster
from kit.encoding import string
from kit.highwater import Highwater, refused_start
from kit.mirrors import Mirror
from kit.protocol import Api, Error
from kit.records import record_batch
from kit.waiting import until
from security import setup
from storage.storage_document import DOCUMENT, Content, Difference, put, read_document
from storage.storage_reader import BLOCK, METADATA, OFFSETS, read_directory
from tiering.tiered_history import EVENTS, STATES, History

pytestmark = [pytest.mark.middle, pytest.mark.xdist_group("storage-format")]

SETS = [
    "first_segment_bytes=65536", "topic.segment.bytes=1048576", "offsets_topic_partitions=2",
    "group_initial_rebalance_delay_ms=0", "idle=sleep", "journal_bytes=1048576",
]
JOURNAL = ["journal_logs_min=1", "journal_bytes=4194304", "journal_settle_ms=600000"]
CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]
LINES = "\n".join(f"key{number}:record {number}, {'highwater ' * 5}" for number in range(100))
COMMITTED = 40
START = 5
METADATA_SNAPSHOT_RECORDS = 10_000
TOPICS = 1000
# What no directory here has: logs with holes are left out of checkpoints.
# A node has to leave for the other.
NEVER_MET = {"hole", "metadata record 19"}
FLIPS_OF_A_KIND = 2
# The names of the fixtures that make a directory and explain its bytes.
EXPLAINED = []


def explains(function):
    """As a fixture a check runs once, for its own test and for the one that needs all of them."""
    EXPLAINED.append(function.__name__)
    return pytest.fixture(scope="module")(function)


@pytest.fixture(scope="module")
def scratch():
    """Each call returns a new place for a data directory."""
    with machine.directory("storage-format") as root:
        yield lambda: Path(tempfile.mkdtemp(dir=root)) / "data"


@functools.cache
def document():
    return read_document()


def serving(args, data_dir):
    return running(args, data_dir, sets=SETS)


def command(broker, *words, stdin=None):
    commands.output(broker.binary, *words, address=broker.address, stdin=stdin)


class Producer:
    """Idempotent, its batches made by hand."""

    def __init__(self, connection):
        self.connection = connection
        self.id, self.epoch = kafka.init_producer_id(connection)
        self.sequence = 0

    def body(self, bytes_each):
        values = [b"x" * bytes_each] * 2
        self.last = record_batch(values, self.id, self.epoch, self.sequence)
        self.sequence += len(values)
        return kafka.produce_body("trades", 0, self.last)

    def produce(self, bytes_each=3000):
        body = self.body(bytes_each)
        answer = self.connection.call(Api.PRODUCE, kafka.PRODUCE_VERSION, body)
        _, error, offset = kafka.parse_produce(answer)
        assert error == 0, f"produce: error {error}"
        return offset


def fill(broker):
    """Something for every kind of file and record. Returns the last batch and its offset."""
    command(broker, "topic", "create", "trades", "--partitions", "2")
    command(broker, "topic", "add-partitions", "trades", "--total", "3")
    command(broker, "topic", "create", "gone", "--config", "retention.ms=3600000")
    command(broker, "config", "set", "trades", "retention.ms=7200000", "segment.ms=3600000")
    command(broker, "config", "set", "--broker", "1", "log.retention.ms=7200000")
    command(broker, "config", "set", "--all-brokers", "log.retention.ms=7200000")
    for codec in CODECS:
        flags = ["--key-separator", ":", "--header", "source=test", "--compression", codec]
        command(broker, "produce", "trades", *flags, stdin=LINES)
    command(broker, "produce", "gone", stdin=LINES)
    connection = broker.connect()
    producer = Producer(connection)
    for _ in range(30):
        offset = producer.produce()
    read = ["--from-beginning", "--max-records", str(COMMITTED)]
    command(broker, "consume", "trades", "--group", "desk", *read)
    flags = ["--partition", "0", "--before", str(START), "--yes"]
    command(broker, "topic", "delete-records", "trades", *flags)
    command(broker, "group", "reset-offsets", "left", "--topic=gone", "--to-earliest", "--execute")
    command(broker, "topic", "delete", "gone", "--yes")
    connection.close()
    return producer.last, offset


@pytest.fixture(scope="module")
def stopped(args, scratch):
    """A directory after a clean stop, and the last batch in it with its offset."""
    data_dir = scratch()
    with serving(args, data_dir) as broker:
        return data_dir, fill(broker)


@explains
def after_a_clean_stop(stopped):
    found = read_directory(stopped[0], document())
    assert found.superblock["format_version"] == 5, found.superblock
    assert set(found.codecs) == set(CODECS), f"batches of {found.codecs}"
    assert found.committed("desk", "trades") == COMMITTED, found.offsets
    names = {name: partitions for name, partitions in found.topics.values()}
    assert names == {"trades": 3, OFFSETS: 2}, f"the metadata log has {names}"
    assert {"topic note", "checkpoint"} <= set(found.files), found.files
    assert not found.leftovers, f"no crash can have left {found.leftovers}"


@explains
def after_a_kill_under_load(args, scratch, stopped):
    data_dir = shutil.copytree(stopped[0], scratch())
    with Highwater(args.binary, data_dir, sets=[*SETS, *JOURNAL]) as broker:
        connection = broker.connect()
        producer = Producer(connection)

        def is_journalled():
            kafka.produce_errors(connection, "trades", {1: record_batch([b"small"])})
            return any(b"small" in path.read_bytes() for path in data_dir.glob("journal/*"))

        until(is_journalled, "a journal has a record")
        acknowledged = producer.produce()
        for _ in range(200):
            connection.send(Api.PRODUCE, kafka.PRODUCE_VERSION, producer.body(4000))
        connection.receive()
        broker.kill()
    found = read_directory(data_dir, document())
    assert not found.is_clean and "checkpoint" not in found.files, found.files
    parts = [part for log in found.segments.values() for part in log.values() if part.header]
    ends = [part.next_offset for part in parts]
    assert max(ends) > acknowledged, f"offset {acknowledged} is not there: {ends}"
    assert found.journalled, "no journal has anything"
    compare_with_dump(args, data_dir / "journal", found.fields)
    with serving(args, data_dir):
        pass
    read_directory(data_dir, document())


@explains
def a_compacted_topic(args, scratch):
    data_dir = scratch()
    with serving(args, data_dir) as broker:
        command(broker, "topic", "create", "users", "--config", "cleanup.policy=compact")
        for lines in (LINES, LINES[: len(LINES) // 2]):
            command(broker, "produce", "users", "--key-separator", ":", stdin=lines)
        command(broker, "topic", "compact", "users")
    found = read_directory(data_dir, document())
    assert {"compacted segment", "manifest", "compaction times"} <= set(found.files), found.files
    compare_with_dump(args, data_dir, found.fields)


@explains
def users_acls_and_quotas(args, scratch):
    data_dir = scratch()
    with serving(args, data_dir) as broker:
        command(broker, "config", "set", "--all-brokers", "authorization.mode=audit")
        command(broker, "user", "create", "billing-service", "--generate")
        command(broker, "acl", "create", "--user=billing-service", "--operation=read", "--topic=t")
        command(broker, "quota", "set", "--user=billing-service", "producer_byte_rate=1MB")
    read_directory(data_dir, document())
    with serving(args, data_dir) as broker:
        command(broker, "role", "add", "accounting", "billing-service")
    read_directory(data_dir, document())


@explains
def an_owner_of_dead_letters(args, scratch):
    site = setup.new_site(args, scratch().parent)
    with setup.serving(site) as broker:
        site.admin("topic", "create", "dead")
        site.admin("group", "config", "workers", "errors.deadletterqueue.topic.name=dead")
    read_directory(broker.data_dir, document())


@explains
def a_restored_node(args, scratch):
    bucket, data_dir = scratch().parent, scratch()
    sets = [f"tier_url=file://{bucket}", "tier_upload_interval_ms=200", "delete_retention_hours=0"]
    restore = ("cluster", "restore", "--set", sets[0])
    with running(args, scratch(), sets=[*SETS, *sets]) as broker:
        command(broker, "topic", "create", "trades", "--config=remote.storage.enable=true")
        until(lambda: any(it.name.isdigit() for it in bucket.glob("catalog/*")), "a catalog")
    with running(args, data_dir, sets=[*SETS, *sets]) as broker:
        command(broker, *restore, "--yes")
        command(broker, "topic", "delete", "trades", "--yes")
        until(lambda: not list(bucket.glob("topics/*.1")), "the purge")
        # The controller records the purge after it.
        time.sleep(1)
    read_directory(data_dir, document())


@explains
def claims_and_attached_topics(args, scratch):
    data_dir, backup = scratch(), scratch()
    history = History(scratch())
    sets = [*SETS, *history.sets]
    with running(args, data_dir, sets=sets) as broker:
        history.create(broker)
        broker.stop()
        shutil.copytree(data_dir, backup)
        broker.start_again()
        history.extend(broker)

    # The backup's logs resume at the end of the bucket.
    with running(args, backup, sets=sets) as broker:
        command(broker, "tier", "claim", "--yes")
        history.require_kept(broker)
        command(broker, "tier", "attach", EVENTS, "--until=0s", "--prefix=old-")
        command(broker, "tier", "accept-loss", STATES, "--yes")
        command(broker, "tier", "purge", STATES, "--yes")
    read_directory(backup, document())

    with running(args, backup, sets=sets) as broker:
        change_metadata_often(broker)
        command(broker, "config", "set", "topic-0", "retention.ms=1000000")
    with running(args, backup, sets=sets) as broker:
        history.require_kept(broker)
    found = read_directory(backup, document())
    check_written_again(found)


@explains
def a_mirror(args, scratch):
    data_dir = scratch()
    with running(args, sets=SETS) as source, running(args, data_dir, sets=SETS) as broker:
        command(source, "topic", "create", "trades")
        command(source, "produce", "trades", "-mx")
        mirror = Mirror(broker, source).create("--config=retention.ms=-1", "--rate=1MB", "--quotas")
        mirror.compare("trades")
        mirror.run("delete", "--yes")
    read_directory(data_dir, document())


@explains
def a_rollback(args, scratch):
    data_dir = scratch()
    with running(args, sets=SETS) as source, running(args, data_dir, sets=SETS) as broker:
        command(source, "topic", "create", "trades")
        mirror = Mirror(broker, source).create("--accept-loss=trades")
        mirror.run("promote", "--idle=100ms", "--yes")
        command(broker, "produce", "trades", "-mx")
        mirror.run("rollback", "--yes")
    read_directory(data_dir, document())


def change_metadata_often(broker):
    """Makes topics and so many changes of them that the metadata log is written anew."""
    names = [f"topic-{number}" for number in range(TOPICS)]
    topics = b"".join(string(name) + struct.pack(">ihii", 1, 1, 0, 0) for name in names)
    setting = struct.pack(">i", 1) + string("retention.ms") + string("7200000")
    resources = b"".join(b"\x02" + string(name) + setting for name in names)
    with broker.connect() as connection:
        count = struct.pack(">i", len(names))
        body = count + topics + struct.pack(">i?", kafka.TIMEOUT_MS, False)
        connection.call(Api.CREATE_TOPICS, kafka.CREATE_TOPICS_VERSION, body)
        for _ in range(METADATA_SNAPSHOT_RECORDS // len(names)):
            connection.call(Api.ALTER_CONFIGS, 0, count + resources + b"\0")


def check_written_again(found):
    begins = max(mark.start or 0 for mark in found.marks.values())
    assert begins > METADATA_SNAPSHOT_RECORDS, f"the metadata log begins at {begins}"


@explains
def a_metadata_log_that_was_written_again(args, scratch):
    """The controller writes the state anew and lets the log begin there."""
    data_dir = scratch()
    with serving(args, data_dir) as broker:
        change_metadata_often(broker)
        # The response to this change follows the snapshot, which the last one has caused.
        command(broker, "config", "set", "topic-0", "retention.ms=1000000")
    with serving(args, data_dir):
        pass
    found = read_directory(data_dir, document())
    check_written_again(found)
    assert len(found.topics) == TOPICS, f"{len(found.topics)} topics"


def move_partitions(args, cluster):
    moves = (("move", "trades", "0", "--to", "3,1"), ("move", "trades", "0", "--to", "2,3,1"),
             ("elect-leaders",))
    for words in moves:
        commands.output(args.binary, "partition", *words, address=cluster.address)


def elect_uncleanly(cluster, topic):
    procedures.place_topic(cluster, topic, [3])
    cluster[3].kill()
    procedures.command(cluster, "partition", "move", topic, 0, "--to", 1, "--no-wait")
    procedures.recover(cluster, topic)
    cluster.start_again([3])


def configure_a_group(broker: Highwater) -> None:
    group = struct.pack(">ib", 1, 32) + string("readers") + struct.pack(">i", 1)
    body = group + string("consumer.session.timeout.ms") + b"\0" + string("50000") + b"\0"
    with broker.connect() as connection:
        until(lambda: connection.call(Api.INCREMENTAL_ALTER_CONFIGS, 0, body)[8:10] == bytes(2),
              "the group has a setting")


@explains
def a_node_of_a_cluster(args, scratch):
    """After a kill of one that led, and a clean stop of all."""
    with Cluster(args.binary, scratch(), sets=SETS) as cluster:
        create = ("topic", "create", "trades", "--partitions", "2")
        commands.output(args.binary, *create, address=cluster.address)
        cluster.replace_through_seeds(3)
        procedures.wait_until_whole(cluster)
        # Once for the snapshot, and once for the log behind it.
        move_partitions(args, cluster)
        elect_uncleanly(cluster, "early")
        change_metadata_often(cluster[1])
        move_partitions(args, cluster)
        elect_uncleanly(cluster, "late")
        configure_a_group(cluster[1])
        for node in (1, 2):
            cluster[node].kill()
            cluster[node].start_again()
            words = ("produce", "trades")
            commands.output(args.binary, *words, address=cluster.address, stdin=LINES)
        delete = ("topic", "delete-records", "trades", "--partition", "0", "--before", "1")
        commands.output(args.binary, *delete, "--yes", address=cluster.address)
        cluster.stop()
    for data_dir in cluster.data_dirs:
        found = read_directory(data_dir, document())
        check_written_again(found)
        assert found.files["vote"] == found.files["cluster file"] == 1, found.files
    for path in ("cluster.toml", "spare/cluster.toml"):
        (cluster.data_dirs[0] / path).unlink()
    refused_start(args.binary, cluster.data_dirs[0], "cluster.toml", "another node")


@pytest.mark.usefixtures("args")
@pytest.mark.parametrize("name", EXPLAINED)
def test_every_byte_is_explained(request, name):
    request.getfixturevalue(name)


@pytest.mark.usefixtures(*EXPLAINED)
def test_every_table_of_the_document_was_met():
    unmet = set(document().layouts) - document().met
    assert unmet == NEVER_MET, f"no file had {sorted(unmet)}"


def test_the_example_in_the_document_is_a_metadata_record():
    data, begins = b"", set()
    for line in DOCUMENT.read_text().splitlines():
        if shown := re.match(r"([0-9a-f]{2})  ((?:[0-9a-f]{2} )+) ", line + " "):
            assert int(shown[1], 16) == len(data), f"{line!r} is at {len(data):#x}"
            begins.add(len(data))
            data += bytes.fromhex(shown[2])
    value = Content(document(), data, "the example")
    _, at = value.read("metadata value", 0)
    topic = value.archive("metadata record 0", at, len(data))
    assert begins <= {start for start, _ in value.finish()}, "a line begins within a field"
    setting = {"key": "segment.bytes", "value": "1048576"}
    told = topic["name"], topic["partitions"], topic["config"]
    assert told == ("trades", 2, [setting]), f"it says {told}"


def compare_with_dump(args, directory, known):
    """How many fields `log dump` shows."""
    known = {path: set(fields) for path, fields in known.items()}
    path, compared = None, 0
    for line in commands.output(args.binary, "log", "dump", directory, "--bytes").splitlines():
        if name := re.match(r"file +path=(\S+)", line):
            path = name[1]
        elif told := re.match(r"  (\d{10})  (?:[0-9a-f]{2} ?)+ +(\w+) = ", line):
            if told[2] not in ("archive", "records"):
                is_known = (int(told[1]), told[2]) in known[path]
                assert is_known, f"{path}: log dump says {line.strip()}"
                compared += 1
    assert compared, f"log dump shows nothing of {directory}"
    return compared


def test_log_dump_names_the_same_fields(args, stopped):
    data_dir, _ = stopped
    compared = compare_with_dump(args, data_dir, read_directory(data_dir, document()).fields)
    assert compared > 1000, f"log dump told only {compared} fields"


def test_what_the_document_does_not_have_is_found(args, scratch, stopped):
    """An unknown file, a file that is cut, one flipped bit wherever it is."""
    data_dir = shutil.copytree(stopped[0], scratch())
    rng = random.Random(args.seed)

    def refused(path, what):
        try:
            read_directory(data_dir, document())
        except Difference:
            return
        raise AssertionError(f"{path}: {what} is not noticed")

    partition = next(data_dir.glob("topics/trades/*/0"))
    for unknown in (data_dir / "notes", partition / "0.log", data_dir / "marks/core-0-2a"):
        unknown.write_bytes(b"")
        refused(unknown, "an unknown file")
        unknown.unlink()
    chosen = {}
    for path in sorted(path for path in data_dir.rglob("*") if path.is_file()):
        kind, _ = document().kind(str(path.relative_to(data_dir)))
        chosen.setdefault(kind, []).append(path)
    # Two are empty, the others have no checksum.
    texts = ("topic note", "saved offsets", "protections")
    for kind in ("lock", "journal owner", "reserve", "quarantine", *texts):
        del chosen[kind]
    flips = [rng.choice(paths) for paths in chosen.values() for _ in range(FLIPS_OF_A_KIND)]
    for path in flips:
        content = path.read_bytes()
        at = rng.randrange(min(len(content), 2 * BLOCK))
        changed = bytearray(content)
        changed[at] ^= 1 << rng.randrange(8)
        for bad, what in ((changed, f"a flipped bit at {at}"), (content[:-1], "a missing byte")):
            path.write_bytes(bad)
            refused(path, what)
        path.write_bytes(content)


# Later versions.

SIDECARS = ("segment index", "producer snapshot", "checkpoint", "scrub position")
LATER = 99
OFFSET_KEY = 1


def change_file(path, edit):
    content = bytearray(path.read_bytes())
    edit(content)
    path.write_bytes(content)


def raise_blocks(paths, layout, marker):
    """The marker of every written block that has one."""
    def edit(content):
        for at in range(0, len(content), BLOCK):
            if any(content[at : at + BLOCK]):
                put(document().layouts[layout], content, at, at + BLOCK, {marker: LATER})

    for path in paths:
        change_file(path, edit)


def raise_records(data_dir, topic, name, version_at):
    """A version within keys or values of a topic's records; `version_at` returns where, if at
    all."""
    found = read_directory(data_dir, document())
    for directory, log in found.segments.items():
        for segment in log.values() if directory.startswith(f"topics/{topic}/") else ():
            fields = itertools.pairwise(found.fields[segment.path])
            spans = [(start, stop) for (start, one), (stop, _) in fields if one == name]

            def edit(content, spans=spans, batches=segment.batches):
                for start, stop in spans:
                    at = version_at(content[start:stop])
                    if at is not None:
                        content[start + at] = LATER
                for batch in batches:
                    layout = document().layouts["record batch header"]
                    put(layout, content, batch["position"], batch["end"], {})

            change_file(data_dir / segment.path, edit)


def raise_version(args, data_dir, what):
    layouts = document().layouts
    if what == "superblock":
        raise_blocks([data_dir / "superblock"], "superblock copy", "format_version")
    elif what == "marks ledger":
        raise_blocks((data_dir / "marks").iterdir(), "ledger block header", "version")
    elif what == "segment":
        def edit(content):
            put(layouts["segment header"], content, 0, BLOCK, {"format_version": LATER})
        change_file(max(data_dir.glob("topics/trades/*/0/*.log")), edit)
    elif what in SIDECARS:
        for path in list(data_dir.rglob("*")):
            kind = path.is_file() and document().kind(str(path.relative_to(data_dir)))
            if kind and kind[0] == what:
                change_file(path, lambda content: content.__setitem__(7, ord("9")))
    elif what == "metadata value":
        raise_records(data_dir, METADATA, "value", lambda _: 0)
    elif what == "metadata record":
        size = layouts["metadata record 0"].size
        raise_records(data_dir, METADATA, "value", lambda value: len(value) - size)
    elif what == "offset key":
        # Those of groups stay as they are.
        raise_records(data_dir, OFFSETS, "key", lambda key: 1 if key[1] == OFFSET_KEY else None)
    elif what == "offset value":
        raise_records(data_dir, OFFSETS, "value", lambda _: 1)
    elif what == "topic note":
        note = next(data_dir.glob("quarantine/*/topic.json"))
        note.write_text(json.dumps(json.loads(note.read_text()) | {"later": LATER}))
        commands.output(args.binary, "log", "quarantine", "restore", data_dir, note.parent.name)
    else:
        raise AssertionError(f"{what}: nothing here raises its version")


def outcome(args, data_dir, last):
    """What a start made of it, in the document's words."""
    try:
        with serving(args, data_dir) as broker:
            found, begins = observe(broker.connect(), last)
    except RuntimeError as error:
        why = str(error).splitlines()[-1]
        assert "version" in why, f"the start is refused for another reason: {why}"
        return "refuses"
    if found == "damage":
        told = [line for line in broker.log if " ERROR " in line]
        assert told, "nothing tells of the damage"
        # Without marks it is not known any more what was deleted.
        without_marks = any("marks ledger" in line for line in told)
        assert (begins == 0) == without_marks, f"the log begins at {begins}: {told}"
    return found


def observe(connection, last):
    """What is served of what was there, and where its log begins."""
    error, begins = kafka.list_offset_answer(connection, "trades", 0, kafka.EARLIEST)
    if error == Error.KAFKA_STORAGE_ERROR:
        return "offline", None
    error, offsets = Error.COORDINATOR_LOAD_IN_PROGRESS, {}
    while error == Error.COORDINATOR_LOAD_IN_PROGRESS:
        error, offsets = groups.offset_fetch(connection, "desk", "trades", [0, 1, 2])
    if error == Error.UNSTABLE_OFFSET_COMMIT:
        return "damage", begins
    if sum(max(offset, 0) for offset in offsets.values()) != COMMITTED:
        return "skips", begins
    assert begins == START, f"the log begins at {begins}"
    again = kafka.produce(connection, "trades", last[0])
    assert again == (0, last[1]), "a batch sent again is there twice"
    is_restored = kafka.list_offset_answer(connection, "gone", 0, kafka.LATEST)[0] == 0
    return "ignores" if is_restored else "missing", begins


def test_later_versions_are_met_as_the_document_says(args, scratch, stopped):
    data_dir, last = stopped
    for what, wanted in document().versions.items():
        changed = shutil.copytree(data_dir, scratch())
        raise_version(args, changed, what)
        found = outcome(args, changed, last)
        assert found == wanted, f"{what}: {found}, the document says {wanted}"
