"""What a broker must refuse, and how: hostile frames, bad batches, a full disk, wrong directories.

Each check is one function; all run against real processes. A broker that crashes, hangs, loses a
record or answers nonsense fails its check.
"""

import contextlib
import random
import re
import struct
import subprocess
import threading
from pathlib import Path

import pytest

from kit import commands, machine, operations
from kit.checks import running
from kit.highwater import refused_start
from kit.kafka import create_topic, create_topic_error, delete_topic, fetch, produce, produce_body
from kit.protocol import Api, Error
from kit.records import record_batch, with_right_crc
from kit.waiting import until
from suite import needs

pytestmark = pytest.mark.middle


def test_hostile_frames_close_the_connection_with_a_reason(args):
    frames = {
        "negative length": struct.pack(">i", -5),
        "oversized length": struct.pack(">i", 0x7FFFFFFF),
        "TLS hello": bytes.fromhex("160301020001000001fc0303"),
        "HTTP": b"GET / HTTP/1.1\r\nHost: x\r\n\r\n",
        "empty frame": struct.pack(">i", 0),
        "short header": struct.pack(">i", 3) + b"\0\0\0",
        "unknown api": struct.pack(">ihhih", 10, 9999, 0, 1, -1),
        "produce that claims 2^31 topics": struct.pack(
            ">ihhihhhii", 22, 0, 8, 1, -1, -1, -1, 1000, 0x7FFFFFFF
        ),
    }
    with running(args) as broker:
        for name, frame in frames.items():
            connection = broker.connect()
            connection.socket.sendall(frame)
            assert connection.is_closed(), f"{name}: the connection stays open"
        connection = broker.connect()
        create_topic(connection, "alive")
        assert produce(connection, "alive", record_batch()) == (0, 0)
        connection.close()


def test_random_bytes_and_mutated_requests_do_no_harm(args):
    rng = random.Random(args.seed)
    with running(args) as broker:
        connection = broker.connect()
        create_topic(connection, "target")
        good = produce_body("target", 0, record_batch())
        for _ in range(400):
            victim = broker.connect()
            body = bytearray(good if rng.random() < 0.7 else rng.randbytes(rng.randint(0, 200)))
            for _ in range(rng.randint(1, 8)):
                if body:
                    body[rng.randrange(len(body))] = rng.randrange(256)
            with contextlib.suppress(OSError):
                api, version = rng.choice([
                    (Api.PRODUCE, 8), (Api.FETCH, 11), (Api.LIST_OFFSETS, 2), (Api.METADATA, 4),
                    (Api.CREATE_TOPICS, 4), (Api.DESCRIBE_CONFIGS, 1),
                ])
                victim.send(api, version, bytes(body[: rng.randint(0, len(body))]))
            victim.close()
        assert broker.is_running(), "the broker died"
        error, _ = produce(connection, "target", record_batch())
        assert error == 0
        connection.close()


def test_bad_batches_get_the_right_error(args):
    with running(args) as broker:
        connection = broker.connect()
        create_topic(connection, "strict")
        flipped = bytearray(record_batch([b"x" * 100]))
        flipped[-5] ^= 1
        old = bytearray(record_batch())
        old[16] = 1
        wrong_count = bytearray(record_batch())
        wrong_count[57:61] = struct.pack(">i", 7)
        cases = [
            ("wrong CRC", bytes(flipped), Error.CORRUPT_MESSAGE),
            ("truncated", record_batch()[:-3], Error.CORRUPT_MESSAGE),
            ("magic 1", bytes(old), Error.INVALID_RECORD),
            ("two batches", record_batch() + record_batch(), Error.INVALID_RECORD),
            ("record count", with_right_crc(wrong_count),
             {Error.CORRUPT_MESSAGE, Error.INVALID_RECORD}),
            ("too large", record_batch([b"x" * 2_000_000]), Error.MESSAGE_TOO_LARGE),
        ]
        for name, bad, wanted in cases:
            error, offset = produce(connection, "strict", bad)
            allowed = wanted if isinstance(wanted, set) else {wanted}
            assert error in allowed and offset == -1, f"{name}: error {error}, offset {offset}"
        good = record_batch()
        assert produce(connection, "strict", good) == (0, 0), "refused batches took an offset"
        for topic, partition in (("nowhere", 0), ("strict", 9)):
            error, _ = produce(connection, topic, good, partition)
            assert error == Error.UNKNOWN_TOPIC_OR_PARTITION, f"{topic} {partition}: error {error}"
        assert create_topic_error(connection, "bad/name") == Error.INVALID_TOPIC_EXCEPTION
        connection.close()


def produce_until_refused(args, broker, name):
    """The errors of `highwater produce` when records of a long input are refused."""
    command = [args.binary, "produce", name, "--compression", "none"]
    command += ["--bootstrap-server", broker.address]
    producer = subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True
    )

    def feed():
        with contextlib.suppress(OSError, ValueError):
            while True:
                producer.stdin.write("x" * 900_000 + "\n")

    threading.Thread(target=feed, daemon=True).start()
    try:
        return producer.stderr.readline()
    finally:
        producer.kill()
        producer.wait()


@contextlib.contextmanager
def small_disk():
    """A directory on a file system of 256 MB of its own."""
    with machine.directory("full") as around:
        image, mount = around / "image", around / "mount"
        mount.mkdir()
        machine.run("truncate", "-s", "256M", image)
        machine.run("mkfs.ext4", "-q", "-F", image)
        try:
            machine.run("mount", "-o", "loop", image, mount)
        except RuntimeError:
            print("    (no loop devices here: a size-limited tmpfs stands in)")
            machine.run("mount", "-t", "tmpfs", "-o", "size=256M", "none", mount)
        try:
            yield mount
        finally:
            subprocess.run(["umount", mount], check=False)


def fill(connection, topic, batch):
    """Produces until it is refused; how many were acknowledged."""
    for acknowledged in range(400):
        error, offset = produce(connection, topic, batch)
        if error != 0:
            assert error == Error.KAFKA_STORAGE_ERROR, f"error {error} after {acknowledged}"
            return acknowledged
        assert offset == acknowledged
    raise AssertionError("the disk does not fill up")


@pytest.mark.needs(needs.ROOT_ALREADY)
def test_a_full_disk_refuses_producers_serves_readers_and_recovers(args):
    with (
        small_disk() as mount,
        running(args, data_dir=mount / "data", sets=("tail_cache_mb=32",)) as broker,
    ):
        connection = broker.connect()
        create_topic(connection, "filling")
        create_topic(connection, "by-hand")
        ballast = mount / "ballast"
        machine.run("fallocate", "-l", "100M", ballast)
        big = record_batch([b"x" * 1_000_000])
        acknowledged = fill(connection, "filling", big)
        for path in ("/health", "/ready"):
            told = operations.get(broker, path)
            assert "disk is full" in told and '"since":"20' in told, f"{path}: {told}"
        assert re.search(r"disk_full\{core=\"\d\"\} 1", operations.get(broker, "/metrics"))
        # One file that found no room is no full disk yet: this takes what is left.
        said = produce_until_refused(args, broker, "by-hand")
        assert "disk may be full" in said, said
        status = (args.binary, "cluster", "status")
        until(lambda: "is full" in commands.run(*status, address=broker.address).stdout, "it shows")
        fetched, high_watermark, _, data = fetch(connection, "filling", 0, 0)
        assert fetched == 0 and high_watermark == acknowledged and data, "reads stopped"
        ballast.unlink()

        def is_taken():
            error, offset = produce(connection, "filling", big)
            assert error in (Error.NONE, Error.KAFKA_STORAGE_ERROR), f"error {error}"
            assert error or offset == acknowledged, f"offset {offset} after {acknowledged} records"
            return error == Error.NONE

        until(is_taken, "writing goes on", interval_s=0.2)
        until(
            lambda: "refuses" not in operations.get(broker, "/health"),
            "/health does not say any more that the disk is full", interval_s=0.2,
        )


@pytest.mark.needs(needs.ROOT_ALREADY)
def test_a_full_disk_gives_up_deleted_topics_and_no_others(args):
    big = record_batch([b"x" * 1_000_000])
    with (
        small_disk() as mount,
        running(args, mount / "data", sets=("tail_cache_mb=32",)) as broker,
        broker.connect() as connection,
    ):
        def quarantined():
            return [it.name for it in mount.glob("data/quarantine/*-deleted-*/*/")]

        for topic in ("debug", "orders"):
            create_topic(connection, topic)
        assert produce(connection, "orders", big) == (0, 0)
        fill(connection, "debug", big)
        delete_topic(connection, "debug")
        until(quarantined, "the topic is in quarantine")
        status = (args.binary, "cluster", "status")
        assert "MiB in quarantine" in commands.run(*status, address=broker.address).stdout

        until(lambda: not quarantined(), "the deleted topic is removed")
        until(lambda: produce(connection, "orders", big)[1] > 50, "producers go on")
        assert fetch(connection, "orders", 0, 0)[3]


def test_the_kernel_probes_an_idle_client_within_minutes(args):
    keepalive_timer, ticks_per_s = "02", 100
    with running(args) as broker, broker.connect() as connection:
        create_topic(connection, "idle")
        client_port = f":{connection.socket.getsockname()[1]:04X}"

        def seconds_until_probe():
            rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()]
            (timer,) = (it[5] for it in rows if it[2].endswith(client_port) and it[3] == "01")
            kind, ticks = timer.split(":")
            return kind == keepalive_timer and int(ticks, 16) / ticks_per_s

        assert until(seconds_until_probe, "the response is acknowledged") <= 120


def refused(binary, data_dir, *wanted, **options):
    """A broker that must not start, and the words of its error."""
    print(f"    {refused_start(binary, data_dir, *wanted, **options)}")


def test_a_second_process_on_the_same_directory_is_refused(args, data_dir):
    with running(args, data_dir=data_dir):
        refused(args.binary, data_dir, "in use", data_dir)


def test_a_read_only_directory_is_refused(args, data_dir):
    data_dir.chmod(0o555)
    with machine.as_nobody(args.binary) as (*wrapper, binary):
        refused(binary, data_dir, data_dir, wrapper=wrapper)


def test_a_directory_of_something_else_is_refused(args, data_dir):
    (data_dir / "notes.txt").write_text("not a broker's", encoding="utf-8")
    refused(args.binary, data_dir, "notes.txt", "choose")


def test_an_unknown_format_and_a_damaged_superblock_are_refused(args, data_dir):
    with running(args, data_dir=data_dir):
        pass
    superblock = data_dir / "superblock"
    superblock.write_bytes(b"\xff" * superblock.stat().st_size)
    refused(args.binary, data_dir, "superblock")
