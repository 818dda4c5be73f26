"""Kills a broker with SIGKILL at random moments under load and checks every acknowledged record.

One idempotent producer per partition numbers its records 0, 1, 2, ... and keeps up to five
batches in flight. After each kill the broker is started again on the same directory and whatever
was not acknowledged is sent again with the same sequence numbers. So each partition's log must be
exactly the records 0 to N, each once, each at the offset of its number, and every acknowledged one
among them: nothing lost, nothing twice, offsets contiguous.

The reader is the tests' own protocol code; it shares nothing with the broker. What a kill
leaves on disk, and what the clean stop at the end does, `highwater log verify` must find undamaged.
TEST_KILLS is the number of kills.
"""

import contextlib
import random
import select
import time

import pytest

from kit import kafka, machine
from kit.commands import verify_undamaged
from kit.highwater import Highwater
from kit.protocol import Api
from kit.records import batches, record_batch

pytestmark = pytest.mark.default

PARTITIONS, IN_FLIGHT_MAX, BATCH_RECORDS_MAX = 12, 5, 12
LOAD_S_MAX = 0.3
TOPIC = "chaos"
# Notes on files that only save time. A kill may leave one half written or unwritten, and the clean
# stop that follows need not make it.
OF_SIDECARS = {"unfinished-file", "index-missing", "index-stale"}


def is_left_by_kills(note):
    """A kill may also tear a write. Recovery truncates it and keeps a copy in quarantine."""
    is_torn_write = note["kind"] == "quarantined" and "-truncated-" in note["file"]
    return is_torn_write or note["kind"] in OF_SIDECARS


class Partition:
    """What one partition's producer has sent and knows."""

    def __init__(self, index):
        self.index = index
        self.next_sequence = 0
        self.acknowledged = 0
        self.unacknowledged = []  # (base sequence, values), oldest first
        self.verified = 0


def record_value(seed, partition, sequence):
    """The one value that record `sequence` of a partition has."""
    pseudo = random.Random(seed * 1_000_003 + partition * 10_007 + sequence)
    head = f"{partition}:{sequence}:".encode()
    return head + pseudo.randbytes(pseudo.choice((20, 90, 90, 400)))


class Load:
    """Pipelined idempotent produce over one connection to all partitions."""

    def __init__(self, args, rng, partitions, producer):
        self.args, self.rng, self.partitions = args, rng, partitions
        self.producer_id, self.epoch = producer

    def _send(self, connection, pending, partition, base, values):
        batch = record_batch(values, self.producer_id, self.epoch, base)
        body = kafka.produce_body(TOPIC, partition.index, batch)
        correlation = connection.send(Api.PRODUCE, kafka.PRODUCE_VERSION, body)
        pending.append((correlation, partition, base, values))

    def _fill(self, connection, pending):
        for partition in self.partitions:
            while len(partition.unacknowledged) < IN_FLIGHT_MAX:
                base, count = partition.next_sequence, self.rng.randint(1, BATCH_RECORDS_MAX)
                values = [
                    record_value(self.args.seed, partition.index, base + at)
                    for at in range(count)
                ]
                partition.next_sequence += count
                partition.unacknowledged.append((base, values))
                self._send(connection, pending, partition, base, values)

    def _settle(self, pending, correlation, answer):
        expected, partition, base, values = pending.pop(0)
        assert correlation == expected, "answers out of order"
        index, error, offset = kafka.parse_produce(answer)
        assert index == partition.index
        assert error == 0, f"partition {index}: produce of sequence {base} got error {error}"
        assert offset == base, f"partition {index}: sequence {base} acknowledged at offset {offset}"
        assert partition.unacknowledged[0][0] == base
        partition.unacknowledged.pop(0)
        partition.acknowledged = base + len(values)

    def run(self, broker, seconds):
        """Produces for `seconds`, then kills the broker in the middle of it."""
        connection = broker.connect()
        pending = []
        for partition in self.partitions:
            for base, values in partition.unacknowledged:
                self._send(connection, pending, partition, base, values)
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline:
            self._fill(connection, pending)
            ready, _, _ = select.select([connection.socket], [], [], 0.005)
            if ready:
                connection.receive_some()
                for correlation, answer in connection.take_frames():
                    self._settle(pending, correlation, answer)
        broker.kill()
        # What was answered before the kill counts as acknowledged.
        with contextlib.suppress(OSError):
            while pending:
                for correlation, answer in connection.receive():
                    self._settle(pending, correlation, answer)
        connection.close()


def verify(args, broker, partitions, from_start):
    """Reads every partition and compares it with what was sent."""
    connection = broker.connect()
    total = 0
    for partition in partitions:
        offset = 0 if from_start else partition.verified
        while True:
            error, high_watermark, _, data = kafka.fetch(connection, TOPIC, partition.index, offset)
            assert error == 0, f"partition {partition.index}: fetch at {offset} got error {error}"
            for base, values in batches(data):
                for at, value in enumerate(values):
                    if base + at < offset:
                        continue
                    wanted = record_value(args.seed, partition.index, base + at)
                    assert base + at == offset, f"hole before offset {base + at}, wanted {offset}"
                    where = f"partition {partition.index}, offset {offset}"
                    assert value == wanted, f"{where}: wrong record"
                    offset += 1
                    total += 1
            if offset >= high_watermark:
                break
        assert offset >= partition.acknowledged, (
            f"partition {partition.index}: {partition.acknowledged} records acknowledged, "
            f"{offset} are there"
        )
        assert offset <= partition.next_sequence, "more records than were ever sent"
        partition.verified = offset
    connection.close()
    return total


def kill_again_and_again(args, data_dir, cycles):
    rng = random.Random(args.seed)
    partitions = [Partition(index) for index in range(PARTITIONS)]
    # As in production. The other tests leave their shards unpinned, to share the machine.
    with Highwater(args.binary, data_dir, sets=["pin_cores=true"]) as broker:
        with broker.connect() as connection:
            kafka.create_topic(connection, TOPIC, PARTITIONS)
            load = Load(args, rng, partitions, kafka.init_producer_id(connection))

        for cycle in range(1, cycles + 1):
            load.run(broker, rng.uniform(0.01, LOAD_S_MAX))
            if cycle % 5 == 0 or cycle == cycles:
                verify_undamaged(args.binary, data_dir)
            broker.start_again()
            verify(args, broker, partitions, from_start=False)
        total = verify(args, broker, partitions, from_start=True)

    left = verify_undamaged(args.binary, data_dir)
    assert not [note for note in left.notes if not is_left_by_kills(note)]
    assert left.summary["records"] >= total


def test_kills(args, size):
    with machine.directory("kills", keep_failed=True) as data_dir:
        print(f"a failure keeps {data_dir}")
        kill_again_and_again(args, data_dir, size("TEST_KILLS", 10, 40))
