"""What the kernel sees: appends are direct I/O on file threads, uncached fetches are sendfile, and
a partition's files are touched for the core that owns it only. And what is made by system calls is
synced by some, from the broker's start to its stop (`sync_calls.py`).
"""

import collections
import contextlib
import re
import subprocess
import tempfile
from pathlib import Path

import pytest

from kit import kafka, machine, waiting
from kit.highwater import Highwater
from kit.on_disk import directory_on_disk
from kit.records import HEADER_BYTES, batches, record_batch
from node import sync_calls
from suite import needs

pytestmark = [pytest.mark.gate, pytest.mark.needs(needs.Package("strace", "strace"), needs.RING)]

TOPIC, TICKS = "orders", "ticks"
PARTITIONS = 2
BATCHES = 64
VALUE = b"v" * 60_000
HELPER = "disk-helper"
TRACED = (
    "openat,open,sendfile,splice,io_uring_enter,fsync,fdatasync,sync_file_range,"
    "read,readv,pread64,preadv,preadv2,write,writev,pwrite64,pwritev,pwritev2"
)
WRITES = {"write", "writev", "pwrite64", "pwritev", "pwritev2", "splice"}
READS = {"read", "readv", "pread64", "preadv", "preadv2"}
LINE = re.compile(r"^(?P<name>\w+)\((?P<rest>.*)\) += (?P<result>-?\d+)")
SEGMENT = re.compile(rf"/{TOPIC}/[^/]+/(?P<partition>\d+)/\d+-\d+\.log")

Call = collections.namedtuple("Call", "core name rest result partition")


def thread_names(pid):
    tasks = Path(f"/proc/{pid}/task").iterdir()
    return {int(task.name): (task / "comm").read_text().strip() for task in tasks}


@contextlib.contextmanager
def traced(broker, calls):
    """Appends the calls the broker makes meanwhile to `calls`."""
    pid = broker.process.pid
    names = thread_names(pid)
    with tempfile.TemporaryDirectory() as output:
        # A file per thread: in a common one, calls that overlap are cut in two.
        command = ["strace", "-ff", "-y", "-s", "0", "-e", f"trace={TRACED}", "-o", f"{output}/t"]
        strace = subprocess.Popen(command + ["-p", str(pid)], stderr=subprocess.PIPE, text=True)
        seen = ""
        while "attached" not in seen:
            line = strace.stderr.readline()
            assert line, f"strace cannot attach (is ptrace allowed?): {seen}"
            seen += line
        yield
        strace.terminate()
        strace.wait()
        names |= thread_names(pid)
        for path in Path(output).iterdir():
            tid = int(path.suffix[1:])
            for line in path.read_text(encoding="utf-8").splitlines():
                match = LINE.match(line)
                if not match:
                    continue
                segment = SEGMENT.search(match["rest"])
                calls.append(Call(
                    names.get(tid, str(tid)), match["name"], match["rest"],
                    int(match["result"]), segment and int(segment["partition"]),
                ))


def produce_all(broker, partition, has_ticks=False):
    with broker.connect() as connection:
        for number in range(BATCHES):
            if has_ticks:
                assert kafka.produce(connection, TICKS, record_batch([b"tick"]))[0] == 0
            found = kafka.produce(connection, TOPIC, record_batch([VALUE]), partition)
            assert found == (0, number), found


def fetch_all(broker, partition):
    """Reads everything; the bytes of batches and the number of records."""
    connection = broker.connect()
    offset = total = 0
    while offset < BATCHES:
        error, end, _, data = kafka.fetch(connection, TOPIC, partition, offset, bytes_max=1 << 20)
        assert (error, end) == (0, BATCHES) and data, f"at offset {offset}: error {error}"
        total += len(data)
        for base, values in batches(data):
            assert values == [VALUE], f"other bytes at offset {base}"
            offset = base + 1
    connection.close()
    return total, offset


def owners(calls, what):
    """The core that made these calls for each partition: exactly one, and not the same for all."""
    cores = collections.defaultdict(set)
    for call in calls:
        cores[call.partition].add(call.core)
    assert set(cores) == set(range(PARTITIONS)), f"{what}: partitions {sorted(cores)}"
    assert all(len(those) == 1 for those in cores.values()), f"{what}: {dict(cores)}"
    assert len(set.union(*cores.values())) == PARTITIONS, f"{what}: {dict(cores)}"
    return {partition: next(iter(those)) for partition, those in sorted(cores.items())}


def check_appends(calls):
    opened = [call for call in calls if call.name in ("open", "openat")]
    by_shards = [call for call in opened if call.core.startswith("core-")]
    assert not by_shards, f"opened by a shard: {by_shards[:3]}"
    opened = [call for call in opened if call.partition is not None]
    direct = [call for call in opened if "O_DIRECT" in call.rest and call.result >= 0]
    threads = owners([call for call in direct if call.core != HELPER], "opened for direct I/O")
    cores = {partition: name.replace("file-io", "core") for partition, name in threads.items()}
    for_writing = [call for call in opened if "O_RDWR" in call.rest or "O_WRONLY" in call.rest]
    buffered = [call for call in for_writing if "O_DIRECT" not in call.rest]
    # A helper thread cuts sealed segments and makes new ones, each written once, at its front; a
    # partition's first records are in its first segment from the start.
    stray = [call for call in buffered if call.core != HELPER or "O_CREAT" in call.rest]
    assert not stray, f"opened for buffered writing: {stray[:3]}"
    written = [call for call in calls if call.name in WRITES and call.partition is not None]
    created = [call for call in written if call.core == HELPER and call.rest.endswith(", 0")]
    assert owners([call for call in written if call not in created], "written") == threads
    files = collections.Counter(call.rest.split(",")[0] for call in created)
    assert not files or max(files.values()) == 1, f"written by {HELPER} more than once: {files}"
    rings = {call.core for call in calls if call.name == "io_uring_enter"}
    assert set(cores.values()) <= rings, f"cores {cores}, rings entered by {rings}"
    return cores


def fetch_cold(broker, data_dir, cores):
    """Reads everything with no page in memory; whether all of it came by sendfile."""
    machine.drop_page_cache(data_dir)
    calls, fetched = [], {}
    with traced(broker, calls):
        for partition in range(PARTITIONS):
            fetched[partition], records = fetch_all(broker, partition)
            assert records == BATCHES, f"partition {partition}: {records} records"
    sent = [call for call in calls if call.name == "sendfile" and call.partition is not None]
    sent = [call for call in sent if call.result > 0]
    by_file = collections.Counter()
    for call in sent:
        by_file[call.partition] += call.result
    if any(by_file[partition] < total * 0.99 for partition, total in fetched.items()):
        print(f"  not by files alone yet: {dict(by_file)} of {fetched} bytes by sendfile")
        return False
    check_fetches(calls, sent, cores)
    return True


def check_fetches(calls, sent, cores):
    senders = owners(sent, "sent by sendfile")
    assert senders == cores, f"appended by {cores}, sent by {senders}"
    reads = [call for call in calls if call.name in READS and call.partition is not None]
    reads = [call for call in reads if call.core in cores.values()]
    # A read of one byte finds out whether a page is in memory; the header of a range's first batch
    # is looked at before the range is sent.
    stray = [call for call in reads if call.result > 1 and call.result != HEADER_BYTES]
    assert not stray, f"read by a core: {stray[:3]}"
    heads = sum(call.result == HEADER_BYTES for call in reads)
    assert heads <= len(sent), f"{heads} heads of {len(sent)} sends"


def make_and_fill_a_topic(broker):
    with broker.connect() as connection:
        kafka.create_topic(connection, TOPIC, PARTITIONS)
    for partition in range(PARTITIONS):
        produce_all(broker, partition)


def check_data_paths(args, data_dir):
    # With a larger journal the segments would be written only after the trace.
    with Highwater(args.binary, data_dir, cores=PARTITIONS, sets=["journal_bytes=1MiB"]) as broker:
        with broker.connect() as connection:
            kafka.create_topic(connection, TOPIC, PARTITIONS)
            kafka.create_topic(connection, TICKS, 1)
        calls = []
        with traced(broker, calls):
            # Without small records beside it, bulk goes through the ring, which strace cannot see.
            for partition in range(PARTITIONS):
                produce_all(broker, partition, has_ticks=True)
        cores = check_appends(calls)

    with Highwater(args.binary, data_dir, cores=PARTITIONS, sets=["read_cache_mb=64"]) as broker:
        calls = []
        with traced(broker, calls):
            for partition in [*range(PARTITIONS)] * 2:
                fetch_all(broker, partition)
        assert not [call for call in calls if call.name == "sendfile"], "the cache has it all"

    with Highwater(args.binary, data_dir, cores=PARTITIONS, sets=["read_cache_mb=0"]) as broker:
        # What no process has seen since the start is checked in memory first, and sent from there.
        for partition in range(PARTITIONS):
            fetch_all(broker, partition)
        # The last of what was checked is kept a while for its reader, and would serve this one too.
        waiting.until(lambda: fetch_cold(broker, data_dir, cores), "fetches served by files alone")


def test_appends_are_direct_and_cold_fetches_use_sendfile(args):
    with directory_on_disk() as data_dir:
        check_data_paths(args, data_dir)


def test_what_system_calls_make_is_synced(args):
    sync_calls.check(args.binary, make_and_fill_a_topic)
