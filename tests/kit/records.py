"""Record batches of format v2, made and read, with their checksum."""

import functools
import struct
import time

from kit.encoding import Reader, varint

HEADER_BYTES = 61
# Base offset and length stand in front of what the length counts.
LENGTH_END = 12
# The checksum covers what follows it.
CRC_AT, COVERED_AT = 17, 21
CRC32C_POLYNOMIAL = 0x82F63B78


def _crc32c_table():
    table = []
    for byte in range(256):
        value = byte
        for _ in range(8):
            value = value >> 1 ^ (CRC32C_POLYNOMIAL if value & 1 else 0)
        table.append(value)
    return table


_TABLE = _crc32c_table()


@functools.cache
def _compiled_crc32c():
    """Programs outside the tests' virtual environment have none."""
    try:
        from aiokafka.record.util import calc_crc32c
    except ImportError:
        return None
    return calc_crc32c


def crc32c(data):
    if compiled := _compiled_crc32c():
        return compiled(bytes(data))

    value = 0xFFFFFFFF
    for byte in data:
        value = value >> 8 ^ _TABLE[(value ^ byte) & 0xFF]
    return value ^ 0xFFFFFFFF


def now_ms():
    return time.time_ns() // 1_000_000


def record_batch(
    values=(b"value",), producer_id=-1, producer_epoch=-1, base_sequence=-1, timestamp=None,
    keys=None,
):
    """A batch of records without headers; of now unless a timestamp is given.

    Retention deletes what is older than a week.
    """
    timestamp = now_ms() if timestamp is None else timestamp
    records = bytearray()
    for delta, value in enumerate(values):
        key = varint(len(keys[delta])) + keys[delta] if keys else varint(-1)
        body = b"\0" + varint(0) + varint(delta) + key + varint(len(value)) + value
        body += varint(0)
        records += varint(len(body)) + body
    covered = struct.pack(
        ">hiqqqhii", 0, len(values) - 1, timestamp, timestamp,
        producer_id, producer_epoch, base_sequence, len(values),
    ) + records
    head = struct.pack(">iBI", -1, 2, crc32c(covered))
    return struct.pack(">qi", 0, len(head) + len(covered)) + head + covered


def record_count(batch):
    return struct.unpack_from(">i", batch, HEADER_BYTES - 4)[0]


def crc_is_right(batch):
    (crc,) = struct.unpack_from(">I", batch, CRC_AT)
    return crc32c(batch[COVERED_AT:]) == crc


def with_right_crc(batch):
    crc = struct.pack(">I", crc32c(batch[COVERED_AT:]))
    return bytes(batch[:CRC_AT]) + crc + bytes(batch[COVERED_AT:])


def whole_batches(data):
    """Yields (base offset, bytes) of each batch that is there to its end, whatever is in it.

    What claims to be shorter than a batch's header ends it: (offset, None).
    """
    at = 0
    while at + HEADER_BYTES <= len(data):
        base, length = struct.unpack_from(">qi", data, at)
        end = at + LENGTH_END + length
        if end < at + HEADER_BYTES:
            yield base, None
            return
        if end > len(data):
            return
        yield base, data[at:end]
        at = end


def batches(data):
    """Yields (base offset, values) of every whole batch; checks magic and checksum."""
    for base, batch in whole_batches(data):
        assert batch is not None, f"no batch at offset {base}"
        assert batch[16] == 2, f"magic {batch[16]} at offset {base}"
        assert crc_is_right(batch), f"wrong CRC in the batch at offset {base}"
        yield base, values_of(batch)


def records_of(batch):
    """Yields (offset delta, key, value) of an uncompressed batch; what is absent is empty."""
    records = Reader(batch, HEADER_BYTES)
    for _ in range(record_count(batch)):
        size = records.varint()
        end = records.at + size
        records.take(1)
        records.varint()
        delta = records.varint()
        key = bytes(records.take(records.varint()))
        yield delta, key, bytes(records.take(records.varint()))
        records.at = end


def values_of(batch):
    return [value for _, _, value in records_of(batch)]
