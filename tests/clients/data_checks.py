"""Checks of producing and consuming by assignment, the same for every Python client.

A client's broker offers `create`, `partitions_of`, `produce`, `produce_idempotent`, `read`,
`parked`, `offset_at` and `error_code`, with the same arguments whatever the client calls them.
"""

import contextlib
import time

from clients.checks import END, IS_DISTURBED, LARGE_RECORD_BYTES, START, TIMEOUT_S, Record
from clients.checks import compressible, equal, expect, incompressible, numbered, rejected_with
from clients.checks import verify, verify_compacted

KIB = 1024
PARKED_MS = 3000
OFFSET_OUT_OF_RANGE = 1


def checks(broker):
    """The checks by name."""

    def round_trip(topic, records, at_least=0, **config):
        delivered = broker.produce(topic, records, **config)
        partitions = sorted({record.partition for record in records})
        verify(broker.read(topic, partitions, at_least=at_least), records)
        return delivered

    def create():
        topic = broker.create("create", partitions=3)
        equal(broker.partitions_of(topic), [0, 1, 2], "partitions")

    def acks(value):
        def check():
            topic = broker.create(f"acks-{value}")
            records = numbered(100)
            delivered = round_trip(topic, records, at_least=100, acks=value)
            if value != "0":
                equal(delivered, [(0, i) for i in range(100)], "acknowledged offsets")

        return check

    def idempotence():
        topic = broker.create("idempotence")
        records = numbered(1000)
        offsets, producer_id = broker.produce_idempotent(topic, records)
        equal(offsets, list(range(1000)), "acknowledged offsets")
        expect(producer_id is not None and producer_id >= 0, f"producer id {producer_id}")
        verify(broker.read(topic), records)

    def codec(name):
        def check():
            topic = broker.create(f"codec-{name}")
            records = [Record(0, b"k%d" % i, compressible(2 * KIB)) for i in range(50)]
            round_trip(topic, records, codec=name)
            if name == "none":
                return
            # Above the default max.message.bytes unless the client compressed it.
            big = Record(0, b"big", compressible(2 * KIB * KIB))
            broker.produce(topic, [big], codec=name, largest=4 * KIB * KIB)
            verify(broker.read(topic), [*records, big])

        return check

    def content():
        topic = broker.create("content")
        headers = [("a", b"1"), ("a", b"2"), ("empty", b"")]
        if broker.NULL_HEADERS:
            headers.append(("null", None))
        headers.append(("schl\u00fcssel", b"\0\xff"))
        records = [
            Record(0, b"key", b"value", headers),
            Record(0, None, b"null key"),
            Record(0, b"", b"empty key"),
            Record(0, b"null value", None),
            Record(0, b"empty value", b""),
            Record(0, b"" if broker.NEEDS_KEY_OR_VALUE else None, None, [("only", b"header")]),
            Record(0, bytes(range(256)), bytes(range(255, -1, -1))),
            Record(0, "\u0448\u043b\u044e\u0437".encode(), "\U0001f30a".encode()),
        ]
        round_trip(topic, records)
        return broker.CONTENT_NOTE

    def partitions():
        topic = broker.create("partitions", partitions=3)
        records = [r for p in range(3) for r in numbered(100 + p, p)]
        records.sort(key=lambda record: record.key)
        round_trip(topic, records)

    def many_records():
        topic = broker.create("many-records", partitions=3)
        records = [Record(i % 3, b"%d" % i, b"record %d" % i) for i in range(20_000)]
        round_trip(topic, records)

    def large_record():
        limit = 2 * LARGE_RECORD_BYTES
        topic = broker.create("large-record", **{"max.message.bytes": str(limit)})
        large = incompressible(LARGE_RECORD_BYTES)
        records = [Record(0, b"large", large), Record(0, b"small", b"after")]
        round_trip(topic, records, largest=limit)

    def from_start():
        topic = broker.create("from-start")
        for part in (numbered(10), numbered(10, prefix="second")):
            broker.produce(topic, part)
        expected = numbered(10) + numbered(10, prefix="second")
        verify(broker.read(topic, offset=START), expected)
        verify(broker.read(topic, offset=13), expected[13:], first_offset=13)

    def from_end():
        topic = broker.create("from-end")
        broker.produce(topic, numbered(10, prefix="before"))
        # A fetch parked at the end for seconds is woken by the records that come.
        with contextlib.closing(broker.parked(topic, PARKED_MS)) as consumer:
            after = numbered(10, prefix="after")
            broker.produce(topic, after)
            produced = time.monotonic()
            read = []
            while len(read) < len(after) and time.monotonic() < produced + TIMEOUT_S:
                read += consumer.poll(20)
            waited_ms = (time.monotonic() - produced) * 1000
            verify(read, after, first_offset=10)
            is_prompt = waited_ms < PARKED_MS / 2
            expect(is_prompt or IS_DISTURBED, f"the parked fetch slept on for {waited_ms:.0f} ms")

    def from_timestamp(codec="none"):
        def check():
            topic = broker.create(f"from-timestamp-{codec}")
            base = int(time.time()) * 1000 - 60_000
            records = [Record(0, None, b"at %d" % i, (), base + 1000 * i) for i in range(20)]
            for first in range(0, 20, 10):
                broker.produce(topic, records[first : first + 10], codec=codec)
            for timestamp, offset in [
                (base - 1, 0),
                (base + 7000, 7),
                (base + 12_500, 13),
                (base + 19_001, END),
            ]:
                found = broker.offset_at(topic, timestamp)
                equal(found, offset, f"offset for timestamp base{timestamp - base:+}")
            verify(broker.read(topic, offset=7), records[7:], first_offset=7)

        return check

    def offset_out_of_range():
        topic = broker.create("offset-out-of-range")
        broker.produce(topic, numbered(5))
        code = broker.error_code(lambda: broker.read(topic, offset=1000))
        rejected_with(code, OFFSET_OUT_OF_RANGE, "error code")
        read = broker.read(topic, offset=1000, reset="earliest")
        verify(read, numbered(5))

    return {
        "create": create,
        "acks-all": acks("all"),
        "acks-1": acks("1"),
        "acks-0": acks("0"),
        "idempotence": idempotence,
        **{f"codec-{name}": codec(name) for name in ("none", "gzip", "snappy", "lz4", "zstd")},
        "content": content,
        "partitions": partitions,
        "many-records": many_records,
        "large-record": large_record,
        "from-start": from_start,
        "from-end": from_end,
        "from-timestamp": from_timestamp(),
        "from-timestamp-gzip": from_timestamp("gzip"),
        "compacted": lambda: verify_compacted(lambda topic, at: broker.read(topic, offset=at)),
        "offset-out-of-range": offset_out_of_range,
    }
