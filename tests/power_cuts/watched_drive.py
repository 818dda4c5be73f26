"""A drive that recognises a test's records, counts the flushed ones, and can hold their writes.

So a test sees from below whether a node flushes, and how many writes its journal has in flight.
"""

import contextlib
import ctypes
import multiprocessing
import os
import re
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any

from kit import kafka, operations, records
from kit.protocol import Api
from kit.waiting import until
from power_cuts import disks
from power_cuts.fuse_file import FuseFile

DRIVE_BYTES = 512 << 20
RECORD = re.compile(rb"watched-record-\d+;")
RECORDS = 8
LOOK_AGAIN_S = 0.02
# Only the journal writes records. A segment would get them a second time.
SETTINGS = ("journal_bytes=4MiB", "journal_settle_ms=600000", "tail_cache_mb=32")


class Tally(ctypes.Structure):
    """Shared with the drive's process. The counts are of distinct records."""

    _fields_ = (
        ("is_holding", ctypes.c_bool), ("received", ctypes.c_int), ("flushed", ctypes.c_int)
    )


class WatchedDrive:
    """The drive of a `FuseFile`."""

    def __init__(self, image: int, tally: Tally) -> None:
        self.image, self.tally, self.bytes = image, tally, DRIVE_BYTES
        self.received: set[bytes] = set()
        self.completed: set[bytes] = set()
        self.held: list[tuple[list[bytes], Callable[[], None]]] = []

    def read(self, offset: int, size: int) -> bytes:
        return os.pread(self.image, size, offset)

    def write(self, offset: int, data: bytes, _fua: bool, done: Callable[[], None]) -> None:
        os.pwrite(self.image, data, offset)
        if found := RECORD.findall(data):
            self.received.update(found)
            self.tally.received = len(self.received)
            self.held.append((found, done))
        else:
            done()

    def flush(self, done: Callable[[], None]) -> None:
        self.tally.flushed = len(self.completed)
        done()

    def finish_due(self) -> float | None:
        """Returns the seconds until it has to be called again."""
        while self.held and not self.tally.is_holding:
            found, done = self.held.pop(0)
            self.completed.update(found)
            done()
        return LOOK_AGAIN_S if self.held else None


def _serve(file: FuseFile) -> None:
    parent = multiprocessing.parent_process()
    assert parent
    file.serve(parent.sentinel)


@contextlib.contextmanager
def watched_drive(directory: Path) -> Iterator[tuple[Path, Tally]]:
    """Creates the directory, and yields the file that is the drive."""
    processes = multiprocessing.get_context("fork")
    tally = processes.RawValue(Tally)
    (mount_point := directory / "drive").mkdir(parents=True)

    with (directory / "image").open("w+b") as image:
        image.truncate(DRIVE_BYTES)
        file = FuseFile(WatchedDrive(image.fileno(), tally), mount_point, is_parallel=True)
        server = processes.Process(target=_serve, args=(file,), daemon=True)
        server.start()
    os.close(file.device)
    try:
        yield mount_point / "disk", tally
    finally:
        disks.unmount(mount_point)
        server.kill()


def _batch(number: int) -> bytes:
    return bytes(records.record_batch([b"watched-record-%d;" % number]))


def acknowledged_records(broker: Any) -> Iterator[int]:
    """Produces `RECORDS` records, and yields their count after each acknowledgement."""
    with broker.connect(120) as link:
        kafka.create_topic(link, "t")
        for count in range(1, RECORDS + 1):
            assert kafka.produce(link, "t", _batch(count))[0] == 0
            yield count


@contextlib.contextmanager
def holding_records(broker: Any, tallies: Sequence[Tally]) -> Iterator[None]:
    """Within it, the node has taken `RECORDS` records in turn, and no write of them has ended.

    Afterwards all are acknowledged.
    """

    def has_taken(count: int) -> None:
        def in_flight() -> float:
            values, _ = operations.samples(operations.get(broker, "/metrics"))
            return float(operations.total(values, "highwater_requests_in_flight"))

        until(lambda: in_flight() == count, f"the node has {count} requests in flight")

    with contextlib.ExitStack() as stack:
        links = [stack.enter_context(broker.connect(120)) for _ in range(RECORDS)]
        kafka.create_topic(links[0], "t", RECORDS)
        for partition, link in enumerate(links):
            assert kafka.produce(link, "t", records.record_batch([b"first"]), partition)[0] == 0

        for tally in tallies:
            tally.is_holding = True
        try:
            for partition, link in enumerate(links):
                has_taken(partition)
                body = kafka.produce_body("t", partition, _batch(partition))
                link.send(Api.PRODUCE, kafka.PRODUCE_VERSION, body)
            has_taken(RECORDS)
            yield
        finally:
            for tally in tallies:
                tally.is_holding = False

        errors = [kafka.parse_produce(it)[1] for link in links for _, it in link.receive()]
        assert errors == [0] * RECORDS
