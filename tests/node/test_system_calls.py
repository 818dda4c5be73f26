"""What the kernel sees: appends are direct I/O on other threads, large fetches are spliced, and a
partition's files are touched for the core that owns it only. And what is made by system calls is
synced by some, from the broker's start to its stop (`sync_calls.py`).
"""

import collections
import contextlib
import re
import socket
import struct
import subprocess
import tempfile
import time
from pathlib import Path

import pytest

from kit import kafka, waiting
from kit.encoding import string
from kit.highwater import Highwater
from kit.on_disk import directory_on_disk
from kit.records import batches, record_batch
from node import sync_calls
from suite import needs

pytestmark = [pytest.mark.gate, pytest.mark.needs(needs.Package("strace", "strace"), needs.RING)]

TOPIC, TICKS = "orders", "ticks"
PARTITIONS = 2
BATCHES = 64
VALUE = b"v" * 60_000
HELPER = "disk-helper"
HUGE_PAGES = Path("/sys/kernel/mm/transparent_hugepage/enabled")
TRACED = (
    "openat,open,sendmsg,sendto,splice,io_uring_enter,fsync,fdatasync,sync_file_range,"
    "write,writev,pwrite64,pwritev,pwritev2"
)
WRITES = {"write", "writev", "pwrite64", "pwritev", "pwritev2", "splice"}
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


def check_appends(calls, driver):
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
    appended = [call for call in written if call not in created]
    files = collections.Counter(call.rest.split(",")[0] for call in created)
    assert not files or max(files.values()) == 1, f"written by {HELPER} more than once: {files}"
    if driver == "epoll":
        assert owners(appended, "written") == threads
        return

    # strace cannot see what goes through a ring.
    assert not appended, f"written outside the rings: {appended[:3]}"
    rings = {call.core for call in calls if call.name == "io_uring_enter"}
    writers = {name.replace("file-io", "bulk-io") for name in threads.values()}
    assert {*cores.values(), *writers} <= rings, f"cores {cores}, rings entered by {rings}"


def copied_share(broker):
    """Reads everything, and returns the share of the bytes that was copied into the socket."""
    calls = []
    with traced(broker, calls):
        fetched = sum(fetch_all(broker, partition)[0] for partition in range(PARTITIONS))
    sent = collections.Counter()
    for call in calls:
        if call.result > 0 and "socket:" in call.rest:
            sent[call.name] += call.result

    copied = sent["sendmsg"] + sent["sendto"]
    assert copied + sent["splice"] >= fetched, f"{dict(sent)} of {fetched} bytes"
    return copied / fetched


def make_and_fill_a_topic(broker):
    with broker.connect() as connection:
        kafka.create_topic(connection, TOPIC, PARTITIONS)
    for partition in range(PARTITIONS):
        produce_all(broker, partition)


@pytest.mark.parametrize("driver", ["io_uring", "epoll"])
def test_appends_are_direct_and_leave_the_shard(args, driver):
    # With a larger journal the segments would be written only after the trace.
    sets = ["journal_bytes=1MiB", f"io_driver={driver}"]
    with (
        directory_on_disk() as data_dir,
        Highwater(args.binary, data_dir, cores=PARTITIONS, sets=sets) as broker,
    ):
        with broker.connect() as connection:
            kafka.create_topic(connection, TOPIC, PARTITIONS)
            kafka.create_topic(connection, TICKS, 1)
        calls = []
        with traced(broker, calls):
            # Without small records beside it, bulk stays in the shard's ring.
            for partition in range(PARTITIONS):
                produce_all(broker, partition, has_ticks=True)
        check_appends(calls, driver)


def require_huge_pages():
    if not HUGE_PAGES.exists() or "[never]" in HUGE_PAGES.read_text():
        pytest.skip("it needs transparent huge pages")


def test_large_fetches_from_the_cache_are_not_copied(args):
    require_huge_pages()
    with (
        directory_on_disk() as data_dir,
        Highwater(args.binary, data_dir, cores=PARTITIONS, sets=["read_cache_mb=512"]) as broker,
    ):
        make_and_fill_a_topic(broker)
        # A log's first windows are too small for it.
        assert copied_share(broker) < 0.25


def test_idle_consumers_do_not_keep_others_from_splicing(args):
    require_huge_pages()
    with (
        directory_on_disk() as data_dir,
        Highwater(args.binary, data_dir, cores=1, sets=["read_cache_mb=512"]) as broker,
        contextlib.ExitStack() as stack,
    ):
        make_and_fill_a_topic(broker)
        for _ in range(30):
            idle = stack.enter_context(broker.connect())
            assert kafka.fetch(idle, TOPIC, 0, BATCHES // 2, bytes_max=1 << 20)[0] == 0
        waiting.until(lambda: copied_share(broker) < 0.25, "their pages are released")


def test_a_client_that_half_closes_gets_its_spliced_response(args):
    require_huge_pages()
    with (
        directory_on_disk() as data_dir,
        Highwater(args.binary, data_dir, cores=1, sets=["read_cache_mb=512"]) as broker,
        socket.socket() as client,
    ):
        make_and_fill_a_topic(broker)
        client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 64 << 10)
        client.connect(("127.0.0.1", broker.port))
        limit = struct.pack(">i", 1 << 20)
        body = (struct.pack(">hhihiii", 1, 4, 1, -1, -1, 0, 1) + limit + struct.pack(">bi", 0, 1)
                + string(TOPIC) + struct.pack(">iiq", 1, 0, BATCHES // 2) + limit)
        client.sendall(struct.pack(">i", len(body)) + body)
        (length,) = struct.unpack(">i", client.recv(4, socket.MSG_WAITALL))

        client.shutdown(socket.SHUT_WR)
        # The broker has to see the end while most of the response is in its socket.
        time.sleep(0.5)
        assert len(client.recv(length, socket.MSG_WAITALL)) == length > 900_000


def test_what_system_calls_make_is_synced(args):
    sync_calls.check(args.binary, make_and_fill_a_topic)
