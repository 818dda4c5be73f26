"""A bit flips in a segment while the broker that wrote it keeps running. No consumer receives it.

Each case has a topic of its own. If a consumer has read the batch before, the broker may close one
connection; after that the corrupt batch is a hole and its neighbours are served.
"""

import os
import time
from argparse import Namespace
from pathlib import Path

import pytest

from kit import kafka, machine
from kit.highwater import Highwater
from kit.on_disk import directory_on_disk
from kit.protocol import Error
from kit.records import record_batch, whole_batches

CORES = 2
# More than a core's tail cache holds.
BATCHES, CORRUPT = 200, 20
NEEDLE = b"amount=1000"
FILLER, MARKED = record_batch([b"x" * 100_000]), record_batch([b"y" * 9000 + NEEDLE])
# Base offset, length and leader epoch come before it.
MAGIC_AT = 16
# The broker keeps verified bytes for their reader for up to two seconds.
CHUNKS_KEPT_S = 2.5
# Topic: whether a consumer reads it before the flip, and whether another process reads it after.
CASES = {
    "never-read": (False, False),
    "read-before": (True, False),
    "reloaded": (True, True),
}


def written(offset: int) -> bytes:
    return MARKED if offset == CORRUPT else FILLER


def fetch(broker: Highwater, topic: str, offset: int) -> tuple[int, int]:
    """The error and the next offset of one fetch, whose records must be the ones written."""
    with broker.connect() as connection:
        error, _, _, data = kafka.fetch(connection, topic, 0, offset, bytes_max=1 << 20)
    for base, batch in whole_batches(data):
        is_intact = base == offset and batch[MAGIC_AT:] == written(base)[MAGIC_AT:]
        assert is_intact, f"{topic}: wrong bytes at offset {offset}"
        offset += 1
    return error, offset


def consume(broker: Highwater, topic: str) -> tuple[list[int], int]:
    """Reads a whole topic: the offsets that fail, and how many connections the broker closed."""
    offset, holes, closed = 0, [], 0
    while offset < BATCHES and closed < 10:
        try:
            error, following = fetch(broker, topic, offset)
        except ConnectionError:
            closed += 1
            continue
        if error:
            assert error == Error.KAFKA_STORAGE_ERROR, f"{topic}: error {error} at offset {offset}"
            holes.append(offset)
        offset = offset + 1 if error else following
    return holes, closed


def corrupt(data_dir: Path, topic: str, reloads: bool) -> None:
    segments = sorted((data_dir / "topics" / topic).rglob("[0-9]*.log"))
    path = next(path for path in segments if NEEDLE in path.read_bytes())
    with open(path, "r+b") as file:
        at = file.read().index(NEEDLE)
        os.pwrite(file.fileno(), b"A", at)
        os.fsync(file.fileno())
    machine.drop_page_cache(path)
    if reloads:
        path.read_bytes()


def check(broker: Highwater, data_dir: Path) -> None:
    for topic, (is_read_before, _) in CASES.items():
        with broker.connect() as connection:
            kafka.create_topic(connection, topic, 1)
            for offset in range(BATCHES):
                produced = kafka.produce(connection, topic, written(offset), 0)
                assert produced == (0, offset), produced
        for _ in range(2 * is_read_before):
            assert consume(broker, topic) == ([], 0)
    time.sleep(CHUNKS_KEPT_S)
    for topic, (is_read_before, reloads) in CASES.items():
        corrupt(data_dir, topic, reloads)
        holes, closed = consume(broker, topic)
        assert holes == [CORRUPT], f"{topic}: holes at {holes}, {closed} connections closed"
        # A second fetch may be under way before the owning core hears of the first failure.
        assert closed <= 2 * is_read_before, f"{topic}: {closed} connections closed"


@pytest.mark.gate
def test_no_corrupt_byte_is_served(args: Namespace) -> None:
    with (
        directory_on_disk() as data_dir,
        Highwater(args.binary, data_dir, cores=CORES, sets=["tail_cache_mb=16"]) as broker,
    ):
        check(broker, data_dir)
