"""What the Python clients share: running checks, reporting them, and comparing records.

A check is a function without arguments that may return a note. It raises AssertionError for a wrong
result, and Skip when the client cannot show it. Any other exception is a failed call. Each outcome
is one JSON line on stdout, as `program.py` describes.
"""

import argparse
import json
import os
import random
import sys
import traceback
from collections import namedtuple

from kit.waiting import until

# Longest wait for any single answer; a healthy broker on loopback needs milliseconds.
TIMEOUT_S = 20
# Whether nodes come and go. README.md says what the programs then do differently.
IS_DISTURBED = "DISTURBED" in os.environ

# The value of `large-record`. With its batch around it this is a little more than brokers and
# clients allow by default, so both are told to allow twice as much. `program.py` hands it to the
# programs in other languages as LARGE_RECORD_BYTES.
LARGE_RECORD_BYTES = 1_048_576

Record = namedtuple(
    "Record", "partition key value headers timestamp", defaults=(0, None, None, (), None)
)
# Where to read from, as the protocol numbers it.
START, END = -2, -1

# One partition as a topic's description has it, with the numbers of brokers.
Partition = namedtuple("Partition", "id leader replicas isr")
# A config's value and where it comes from, and an offset with its record's timestamp.
Config = namedtuple("Config", "value source")
Listed = namedtuple("Listed", "offset timestamp")
Read = namedtuple("Read", "partition offset key value headers timestamp")


class Skip(Exception):
    """The client cannot show this here; the message says why."""


class CallFailed(Exception):
    """A call has failed, and the client's library did not raise an exception of its own."""


def arguments(description):
    parser = argparse.ArgumentParser(description=description)
    parser.add_argument("--bootstrap", required=True, metavar="HOST:PORT")
    parser.add_argument("--prefix", required=True, help="start of every topic name")
    parser.add_argument("--checks", required=True, type=lambda names: names.split(","))
    return parser.parse_args()


def run_all(names, functions):
    """Runs the checks of those names in order, printing one JSON line for each."""
    for name in names:
        status, note = "ok", None
        try:
            note = functions[name]()
        except Skip as reason:
            status, note = "skip", str(reason)
        except Exception as error:  # each client has errors of its own
            if has_wrong_result(error):
                status, note = "fail", traceback.format_exc()
            else:
                status, note = "error", repr(error)
                traceback.print_exc()
        print(json.dumps({"check": name, "status": status, "note": note}), flush=True)


def has_wrong_result(error):
    """A call that fails while a check closes its clients must not hide what the check found."""
    while error and not isinstance(error, AssertionError):
        error = error.__context__
    return error is not None


def delete_own_topics(broker):
    """Leaves the broker as it was found, unless somebody will look at what was stored.

    What cannot be deleted is no failure here.
    """
    if "KEEP_TOPICS" in os.environ:
        return
    try:
        for name in broker.topics():
            if name.startswith(broker.prefix):
                broker.delete(name)
    except Exception as error:  # each client has errors of its own
        print(f"topics of this run stay: {error}", file=sys.stderr)


def expect(condition, message):
    if not condition:
        raise AssertionError(message)


def equal(actual, expected, what):
    expect(actual == expected, f"{what}: got {short(actual)}, expected {short(expected)}")


def rejected_with(code, expected, what):
    """A call that has to be rejected may also fail for another reason, as any call may."""
    if code != expected:
        raise CallFailed(f"{what}: got error {code}, expected error {expected}")


def short(value):
    text = repr(value)
    return text if len(text) <= 160 else f"{text[:120]}... ({len(text)} characters)"


def eventually(condition, what):
    """Waits until it is so: other nodes, and a client's own view, may trail what was
    acknowledged."""
    until(condition, what, TIMEOUT_S)


def numbered(count, partition=0, prefix="value"):
    """`count` distinct records for one partition, with keys."""
    return [
        Record(partition, b"key-%d" % i, f"{prefix}-{partition}-{i}".encode()) for i in range(count)
    ]


def verify(read, expected, first_offset=0):
    """Checks count, offset continuity from `first_offset`, and all content, per partition.

    `read` may interleave partitions; within one, order matters. `first_offset` holds for every
    partition. A timestamp is compared only where the expected record sets one.
    """
    equal(len(read), len(expected), "records read")
    for partition in sorted({record.partition for record in expected}):
        got = [record for record in read if record.partition == partition]
        want = [record for record in expected if record.partition == partition]
        equal(len(got), len(want), f"records of partition {partition}")
        for index, (actual, wanted) in enumerate(zip(got, want, strict=True)):
            at = f"partition {partition} offset {first_offset + index}"
            equal(actual.offset, first_offset + index, f"{at}: offset")
            equal(actual.key, wanted.key, f"{at}: key")
            equal(actual.value, wanted.value, f"{at}: value")
            equal(list(actual.headers), list(wanted.headers), f"{at}: headers")
            expect(actual.timestamp and actual.timestamp > 0, f"{at}: no timestamp")
            if wanted.timestamp is not None:
                equal(actual.timestamp, wanted.timestamp, f"{at}: timestamp")


def verify_compacted(read_from):
    """`read_from(topic, offset)` returns the records of the topic that compacted.py has written."""
    kept, starts = (
        [int(number) for number in os.environ[name].split(",")]
        for name in ("COMPACTED_OFFSETS", "COMPACTED_STARTS")
    )
    for start in starts:
        read = [(it.offset, it.value) for it in read_from(os.environ["COMPACTED_TOPIC"], start)]
        equal(read, [(it, b"value %d" % it) for it in kept if it >= start], f"from offset {start}")


def compressible(size):
    """Text of exactly that size, which every codec shrinks at least fivefold."""
    line = b"the high-water mark is the offset below which all is committed\n"
    return (line * (size // len(line) + 1))[:size]


def incompressible(size, seed=1):
    """Bytes of exactly that size without visible pattern, the same on every run."""
    return random.Random(seed).randbytes(size)
