"""Writes years of a quiet partition into a mock store, in the format of docs/internals/tiering.md.

A node would need an upload interval for each object. Each has one record, with its offset as value.
"""

import itertools
import struct
from typing import NamedTuple

from .mock_store import MockStore
from .records import crc32c, now_ms, record_batch

PAGE_EXTENTS = 32


def unsigned(*numbers: int) -> bytes:
    out = bytearray()
    for number in numbers:
        groups = [number >> shift & 0x7F for shift in range(0, number.bit_length() or 1, 7)]
        out += bytes([*(group | 0x80 for group in groups[:-1]), groups[-1]])
    return bytes(out)


def sealed(value: bytes) -> bytes:
    covered = b"HWT\1" + value
    return covered + struct.pack("<I", crc32c(covered))


def heads(store: MockStore) -> list[str]:
    """Those of the first partition of the first tiered topic."""
    return [key for key in store.objects.copy() if ".1/0/heads/" in key]


class Extent(NamedTuple):
    nonce: int
    position: int
    content: bytes
    level: int
    offsets: range
    batch_bytes: int


class History:
    """Fills the only partition of a stopped node's only tiered topic, which has to be empty."""

    def __init__(self, store: MockStore) -> None:
        self.objects, self.nonces, self.at_ms = store.objects, itertools.count(), now_ms() - 60_000
        self.last_head = max(heads(store))
        self.prefix = self.last_head.partition("/heads/")[0]

    def listed(self, extents: list[Extent]) -> bytes:
        # Signed fields are zigzag-encoded, which doubles a positive number.
        return unsigned(len(extents)) + b"".join(
            unsigned(1, it.nonce, it.position, len(it.content), crc32c(it.content), it.level,
                     2 * it.offsets.start, 2 * it.offsets.stop, 2 * self.at_ms, 2 * self.at_ms,
                     it.batch_bytes)
            for it in extents
        )

    def put(self, nonce: int, chunk: bytes, children: list[Extent]) -> Extent:
        """Writes an object, or without a chunk a page."""
        listing = sealed(self.listed(children))
        length = struct.pack("<I", len(listing)) if chunk else b""
        self.objects[f"{self.prefix}/objects/1-{nonce:016x}"] = chunk + listing + length

        offsets = range(children[0].offsets.start, children[-1].offsets.stop)
        size = sum(child.batch_bytes for child in children)
        return Extent(nonce, len(chunk), listing, children[0].level + 1, offsets, size)

    def put_record(self, offset: int) -> Extent:
        batch = record_batch([b"%d" % offset], timestamp=self.at_ms)
        chunk = struct.pack(">q", offset) + batch[8:] + sealed(unsigned(0))
        extent = Extent(next(self.nonces), 0, chunk, 0, range(offset, offset + 1), len(batch))
        return self.put(extent.nonce, chunk, [extent])

    def fill(self, count: int) -> None:
        extents = [self.put_record(offset) for offset in range(count)]
        while len(extents) > PAGE_EXTENTS:
            extents = [self.put(next(self.nonces), b"", extents[at:at + PAGE_EXTENTS])
                       for at in range(0, len(extents), PAGE_EXTENTS)]

        sequence = int(self.last_head.rpartition("/")[2])
        owner = self.objects[self.last_head][4 + len(unsigned(sequence)):][:16]
        version = unsigned(sequence + 1) + owner + unsigned(0, 2 * self.at_ms)
        # The five fields after the span are empty.
        head = unsigned(1, 0, 2 * count) + self.listed(extents) + bytes(5)
        self.objects[f"{self.prefix}/heads/{sequence + 1:020}"] = sealed(version + head)
