"""Things happen while a large batch is being received into the tail cache."""

import contextlib
import os
import socket
import struct
from argparse import Namespace
from collections.abc import Iterator
from pathlib import Path

import pytest

from kit import commands, kafka, operations
from kit.connection import Connection
from kit.highwater import Highwater
from kit.protocol import Error
from kit.records import crc_is_right, record_batch, whole_batches
from kit.waiting import until

pytestmark = pytest.mark.middle

TOPIC = "large"


def metric(broker: Highwater, name: str) -> float:
    values, _ = operations.samples(operations.get(broker, "/metrics"))
    return operations.total(values, f"highwater_{name}")


class Upload:
    """A request of which the broker has all but the last byte."""

    def __init__(self, broker: Highwater) -> None:
        self.value = os.urandom(300_000)
        head = struct.pack(">hhih", 0, kafka.PRODUCE_VERSION, 1, 0)
        frame = head + kafka.produce_body(TOPIC, 0, record_batch([self.value]))
        before = metric(broker, "copied_bytes_total")
        self.socket = socket.create_connection(("127.0.0.1", broker.port), timeout=30)
        self.socket.sendall(struct.pack(">i", len(frame)) + frame[:-1])
        until(lambda: metric(broker, "copied_bytes_total") > before, "the broker has the head")

    def finish(self, last: bytes = b"\0") -> int:
        """Returns the error code."""
        with self.socket, self.socket.makefile("rb") as responses:
            self.socket.sendall(last)
            (length,) = struct.unpack(">i", responses.read(4))
            # The correlation id, one topic and one partition come first.
            return struct.unpack_from(">h", responses.read(length), 18 + len(TOPIC))[0]


def produce(connection: Connection, value: bytes) -> None:
    assert kafka.produce(connection, TOPIC, record_batch([value]), 0)[0] == 0


@contextlib.contextmanager
def log(args: Namespace, directory: Path) -> Iterator[tuple[Highwater, Connection, list[bytes]]]:
    """Yields the list of values that the log must have after a kill."""
    with Highwater(args.binary, directory, cores=1, sets=["first_segment_bytes=8388608"]) as broker:
        expected = [b"first"]
        with broker.connect() as connection:
            kafka.create_topic(connection, TOPIC, 1)
            produce(connection, b"first")
            yield broker, connection, expected
        broker.kill()
        broker.start_again()
        with broker.connect() as connection:
            assert kafka.list_offset(connection, TOPIC, 0, kafka.LATEST) == len(expected)
            for offset, value in enumerate(expected):
                (base, batch), *_ = whole_batches(kafka.fetch(connection, TOPIC, 0, offset)[3])
                assert base == offset and crc_is_right(batch) and value in batch, f"at {offset}"


def test_corrupt_and_abandoned_batches_leave_nothing(args: Namespace, directory: Path) -> None:
    with log(args, directory) as (broker, connection, expected):
        good = Upload(broker)
        before = metric(broker, "copied_bytes_total")
        assert good.finish() == 0
        assert metric(broker, "copied_bytes_total") - before < len(good.value), "it was copied"
        assert Upload(broker).finish(b"\1") == Error.CORRUPT_MESSAGE
        Upload(broker).socket.close()
        produce(connection, b"last")
        expected += [good.value, b"last"]


def test_a_stalled_sender_delays_nobody(args: Namespace, directory: Path) -> None:
    with log(args, directory) as (broker, connection, expected):
        for _ in range(3):
            slow, fast = Upload(broker), Upload(broker)
            assert fast.finish() == 0
            produce(connection, b"small")
            assert slow.finish() == 0
            expected += [fast.value, b"small", slow.value]


def test_the_topic_is_replaced(args: Namespace, directory: Path) -> None:
    with log(args, directory) as (broker, connection, expected):
        early, late = Upload(broker), Upload(broker)
        kafka.delete_topic(connection, TOPIC)
        assert early.finish() == Error.UNKNOWN_TOPIC_OR_PARTITION
        kafka.create_topic(connection, TOPIC, 1)
        assert late.finish() == 0
        expected[:] = [late.value]


def test_the_settings_change(args: Namespace, directory: Path) -> None:
    with log(args, directory) as (broker, connection, expected):
        uploads = Upload(broker), Upload(broker)
        changes = ("message.timestamp.type=LogAppendTime", 8), ("compression.type=lz4", 8 | 3)
        for upload, (setting, attributes) in zip(uploads, changes, strict=True):
            commands.output(args.binary, "config", "set", TOPIC, setting, address=broker.address)
            assert upload.finish() == 0
            assert kafka.fetch(connection, TOPIC, 0, len(expected))[3][22] == attributes
            # lz4 stores random bytes as they are, in blocks.
            expected.append(upload.value[100_000:101_000])
