"""What clients wrote and read. Every record has a unique number, and compacted ones have a key.

Threads share a ledger without a lock: they only add to it, and iterate over copies.
"""

import itertools
from collections.abc import Iterable
from typing import NamedTuple


class Record(NamedTuple):
    number: int
    topic: str
    partition: int
    offset: int
    key: bytes | None
    timestamp_ms: int


class Ledger:
    def __init__(self) -> None:
        self.numbers = itertools.count()
        # Records of a transaction are added once its commit is acknowledged.
        self.acknowledged: list[Record] = []
        # Numbers are added before their records are sent.
        self.aborted: set[int] = set()
        self.read_offsets: dict[int, int] = {}
        self.violations: dict[str, set[str]] = {}

    def violate(self, rule: str, example: object) -> None:
        self.violations.setdefault(rule, set()).add(str(example))

    def read(self, record: Record) -> None:
        if record.number in self.aborted:
            self.violate("aborted records were read", record)
        if self.read_offsets.setdefault(record.number, record.offset) != record.offset:
            self.violate("records were duplicated", record)

    def unread(self) -> list[Record]:
        """Without keyed records, which compaction may remove before any consumer gets there."""
        plain = (it for it in self.acknowledged.copy() if it.key is None)
        return [it for it in plain if self.read_offsets.get(it.number) != it.offset]

    def audit(self, expected: Iterable[Record], found: list[Record], expired_ms: float) -> None:
        """Each expected record is found, superseded by its key, or older than `expired_ms`."""
        present = set(found)
        latest = {(it.topic, it.partition, it.key): it.offset for it in found}
        for record in expected:
            if record.key is None:
                may_be_gone = record.timestamp_ms < expired_ms
            else:
                key = (record.topic, record.partition, record.key)
                may_be_gone = latest.get(key, -1) > record.offset
            if not may_be_gone and record not in present:
                self.violate("acknowledged records were lost", record)

    def failures(self) -> list[str]:
        return [
            f"{rule} ({len(examples)}): {min(examples)}"
            for rule, examples in self.violations.copy().items()
        ]
