"""Produces to many partitions and notes each acknowledgement with the place in the drive's log.

The place is read after the answer has arrived, so it is never before the moment at which the record
was acknowledged: a cut at that place or later must keep it. Batches are numbered within their
partition; every value has partition and batch in it, so no two batches have the same bytes.
Partitions with an even number have an idempotent producer, the others have none.
"""

import contextlib
import random
import select
import time

from kit import kafka
from kit.connection import Connection
from kit.protocol import Api
from kit.records import record_batch
from kit.waiting import until

IN_FLIGHT_MAX = 5
CONNECTIONS = 2
TOPIC_SECONDS_MAX = 60
# Partitions of each topic. All but the first are created at even intervals during the load.
# With the widest one, a snapshot of the ledger takes several slices.
TOPIC_WIDTHS = (16, 1, 2, 1, 4, 1, 1, 130, 4, 1)


class Batch:
    """One batch as sent; `base` is the offset it gets when nothing is lost."""

    __slots__ = ("number", "base", "records", "bytes")

    def __init__(self, number, base, records, data):
        self.number, self.base, self.records, self.bytes = number, base, records, data


def identity(batch_bytes):
    """What a broker must not change of a batch: everything behind base offset, length and epoch."""
    return bytes(batch_bytes[16:])


class Partition:
    def __init__(self, topic, index, producer, keys=0):
        self.topic, self.index, self.producer, self.keys = topic, index, producer, keys
        self.batches = []  # every one sent, in order
        self.records = 0
        self.in_flight = []
        self.acknowledged = []  # (place in the log, batch number, offset), in order

    def name(self):
        return f"{self.topic}-{self.index}"

    def new_batch(self, rng):
        number = len(self.batches)
        sizes = rng.choice(((1, 60), (4, 90), (12, 120), (40, 150), (3, 9000)))
        count = rng.randint(1, sizes[0])
        values = [
            b"%s:%d:%d:" % (self.name().encode(), number, at)
            + rng.randbytes(rng.randint(1, sizes[1]))
            for at in range(count)
        ]
        idempotent = self.index % 2 == 0
        producer_id, epoch = self.producer if idempotent else (-1, -1)
        sequence = self.records if idempotent else -1
        keys = [b"%d" % rng.randrange(self.keys) for _ in values if self.keys]
        data = record_batch(values, producer_id, epoch, sequence, keys=keys)
        batch = Batch(number, self.records, count, data)
        self.batches.append(batch)
        self.records += count
        return batch


class Load:
    """All partitions of all topics; `position` returns the place in the drive's log."""

    def __init__(self, port, position, seed, keys=0):
        self.position, self.rng, self.keys = position, random.Random(seed), keys
        self.widths = list(TOPIC_WIDTHS)
        self.connections = [Connection("127.0.0.1", port) for _ in range(CONNECTIONS)]
        self.waiting = {connection.socket: [] for connection in self.connections}
        self.partitions = []
        self.producer = None

    def create_topic(self):
        """The next topic; returns its partitions when each of them responds."""
        connection = Connection(*self.connections[0].socket.getpeername())
        if self.producer is None:
            self.producer = init_producer(connection)
        name = f"cut-{len(TOPIC_WIDTHS) - len(self.widths)}"
        width = self.widths.pop(0)
        kafka.create_topic(connection, name, width)
        for index in range(width):
            until(
                lambda index=index: kafka.fetch(connection, name, index, 0)[0] == 0,
                f"{name}-{index} comes up", TOPIC_SECONDS_MAX,
            )
            self.partitions.append(Partition(name, index, self.producer, self.keys))
        connection.close()
        return self.partitions[-width:]

    def run(self, seconds):
        """Moods from a trickle to a flood take turns; now and then a topic appears. The first one
        must be there."""
        started = time.monotonic()
        mood_ends, chosen, depth = 0.0, [], 1
        while (passed := time.monotonic() - started) < seconds:
            if self.widths and passed > seconds * (1 - len(self.widths) / len(TOPIC_WIDTHS)):
                self._send_round(self.create_topic())
            if passed > mood_ends:
                mood_ends = passed + self.rng.uniform(0.2, 0.8)
                width = self.rng.choice((1, 2, 6, 16, len(self.partitions)))
                chosen = self.rng.sample(self.partitions, min(width, len(self.partitions)))
                depth = self.rng.choice((1, 2, IN_FLIGHT_MAX))
            self._send_round([one for one in chosen if len(one.in_flight) < depth])
            self._receive()

    def close(self):
        for connection in self.connections:
            connection.close()

    def _send_round(self, partitions):
        """A batch for each, in one piece, so that the broker finds many partitions in one turn."""
        outgoing = {connection: bytearray() for connection in self.connections}
        for partition in partitions:
            batch = partition.new_batch(self.rng)
            connection = self.connections[partition.index % CONNECTIONS]
            body = kafka.produce_body(partition.topic, partition.index, batch.bytes)
            correlation, frame = connection.frame(Api.PRODUCE, kafka.PRODUCE_VERSION, body)
            outgoing[connection] += frame
            self.waiting[connection.socket].append((correlation, partition, batch))
            partition.in_flight.append(batch)
        for connection, frames in outgoing.items():
            connection.socket.sendall(frames)

    def _receive(self):
        ready, _, _ = select.select(list(self.waiting), [], [], 0.02)
        for connection in self.connections:
            if connection.socket in ready:
                connection.receive_some()
                place = self.position()
                for correlation, answer in connection.take_frames():
                    self._acknowledge(connection, correlation, answer, place)

    def _acknowledge(self, connection, correlation, answer, place):
        expected, partition, batch = self.waiting[connection.socket].pop(0)
        assert correlation == expected, "answers out of order"
        index, error, offset = kafka.parse_produce(answer)
        assert (index, error) == (partition.index, 0), f"{partition.name()}: error {error}"
        assert partition.in_flight.pop(0) is batch
        partition.acknowledged.append((place, batch.number, offset))


def init_producer(connection):
    """A producer id; a coordinator may need a moment after the start."""

    def ask():
        with contextlib.suppress(AssertionError):
            return kafka.init_producer_id(connection)

    return until(ask, "there are producer ids", TOPIC_SECONDS_MAX, interval_s=0.2)
