"""Transactional requests as they are on the wire, in both versions of KIP-890."""

import itertools
import struct
from dataclasses import dataclass
from typing import NamedTuple

from . import kafka
from .connection import Connection
from .encoding import Reader, compact_string, string, unsigned_varint
from .protocol import COORDINATOR_NOT_READY, Api, Error
from .records import COVERED_AT, record_batch, with_right_crc
from .waiting import until

TRANSACTIONAL = 0x10
RETRIED = (
    *COORDINATOR_NOT_READY, Error.CONCURRENT_TRANSACTIONS, Error.NOT_ENOUGH_REPLICAS,
    Error.NOT_LEADER_OR_FOLLOWER,
)


@dataclass
class Producer:
    """Writes to partition 0 of a topic, trying each address. Requests return error codes."""

    address: str
    id: str
    topic: str
    is_v2: bool = False
    producer_id: int = -1
    epoch: int = -1
    sequence: int = 0

    def _call(self, api: int, version: int, body: bytes, code_at: int = 5) -> tuple[int, Reader]:
        addresses = itertools.cycle(self.address.split(","))

        def attempt() -> tuple[int, Reader] | None:
            with Connection.to(next(addresses)) as connection:
                request = b"\0" + compact_string(self.id) + body + b"\0"
                response = connection.call(api, version, request)
            reader = Reader(response, code_at % len(response))
            code = reader.number("h")
            return None if code in RETRIED else (code, reader)

        code, reader = until(attempt, f"a final response to request {api} of {self.id}")
        return code, reader

    def _identity(self) -> bytes:
        return struct.pack(">qh", self.producer_id, self.epoch)

    def _partition(self) -> bytes:
        return b"\2" + bytes(compact_string(self.topic)) + b"\2" + bytes(4)

    def init(self, timeout_ms: int = 60_000) -> int:
        with Connection.to(self.address.split(",")[0]) as connection:
            for kind in (b"\0", b"\1"):
                connection.call(Api.FIND_COORDINATOR, 1, string("any") + kind)
        body = struct.pack(">i", timeout_ms) + self._identity()
        code, reader = self._call(Api.INIT_PRODUCER_ID, 4, body)
        if code == 0:
            (self.producer_id, self.epoch), self.sequence = reader.numbers("qh"), 0
        return code

    def add(self) -> int:
        body = self._identity() + self._partition() + b"\0"
        return self._call(Api.ADD_PARTITIONS_TO_TXN, 3, body, -5)[0]

    def send(self, value: str, version: int = 9, attributes: int = TRANSACTIONAL) -> int:
        """The key is the value's first letter."""
        raw = value.encode()
        identity = (self.producer_id, self.epoch, self.sequence)
        batch = bytearray(record_batch([raw], *identity, keys=[raw[:1]]))
        batch[COVERED_AT + 1] = attributes
        head = struct.pack(">hi", -1, kafka.TIMEOUT_MS) + self._partition()
        body = head + unsigned_varint(len(batch) + 1) + with_right_crc(batch) + b"\0\0"
        code_at = 1 + len(self._partition())
        code, _ = self._call(Api.PRODUCE, 12 if self.is_v2 else version, body, code_at)
        self.sequence += code == 0
        return code

    def send_offset(self, offset: int, generation: int = -1) -> int:
        """For the group that has the topic's name."""
        body = compact_string(self.topic) + self._identity() + struct.pack(">i", generation)
        body += b"\1\0" + self._partition() + struct.pack(">qi", offset, -1) + b"\1\0\0"
        return self._call(Api.TXN_OFFSET_COMMIT, 5 if self.is_v2 else 3, body, -5)[0]

    def end(self, commits: bool) -> int:
        body = self._identity() + bytes([commits])
        code, reader = self._call(Api.END_TXN, 5 if self.is_v2 else 3, body)
        if code == 0 and self.is_v2:
            (self.producer_id, self.epoch), self.sequence = reader.numbers("qh"), 0
        return code


class Stable(NamedTuple):
    """What a read_committed fetch reports: the last stable offset and aborted first offsets."""

    end: int
    aborted: list[int] | None


def stable(address: str, topic: str, offset: int = 0, bytes_max: int = 1 << 20) -> Stable:
    body = bytearray(kafka.fetch_body(topic, 0, offset, bytes_max))
    body[16] = 1
    with Connection.to(address) as connection:
        response = Reader(connection.call(Api.FETCH, kafka.FETCH_VERSION, bytes(body)), 14)
    response.string()
    *_, end, _, count = response.numbers("iihqqqi")
    return Stable(end, [response.numbers("qq")[1] for _ in range(count)] if count >= 0 else None)
