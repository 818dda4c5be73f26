"""Writes and reads topics and groups with the `highwater` command line, on any Kafka broker."""

import json
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from kit import commands

# The exit code of a command that found nothing to print.
NOTHING = 3
# A key and a value; a value of None is a tombstone.
Pair = tuple[str, str | None]
# By partition.
Offsets = dict[int, int]


@dataclass(frozen=True, order=True)
class Record:
    partition: int
    offset: int
    key: str
    value: str | None
    timestamp: int
    headers: str


def pairs(records: Iterable[Record]) -> list[Pair]:
    return [(record.key, record.value) for record in records]


def table(updates: Iterable[Pair]) -> dict[str, str]:
    """The last value of each key, without deleted keys."""
    return {key: value for key, value in dict(updates).items() if value is not None}


def partitions_with_gaps(records: Iterable[Record]) -> set[int]:
    """The partitions that lack an offset between 0 and their last record."""
    found, expected = set(), dict[int, int]()
    for record in records:
        if record.offset != expected.get(record.partition, 0):
            found.add(record.partition)
        expected[record.partition] = record.offset + 1
    return found


@dataclass(frozen=True)
class Client:
    binary: Path
    address: str

    def run(self, *words: object, stdin: str = "") -> str:
        done = commands.run(self.binary, *words, address=self.address, stdin=stdin)
        command = " ".join(map(str, words))
        said = (done.stdout + done.stderr).strip()
        assert done.returncode in (0, NOTHING), f"highwater {command}: {said}"
        return done.stdout

    def json(self, *words: object) -> Any:
        return json.loads(self.run(*words, "--json") or "[]")

    def topics(self) -> set[str]:
        return {topic["name"] for topic in self.json("topic", "list")}

    def groups(self) -> set[str]:
        return {group["group"] for group in self.json("group", "list", "--brief")}

    def create(self, topic: str, partitions: int, *configs: str) -> None:
        self.run("topic", "create", topic, "-p", partitions, *(f"--config={it}" for it in configs))

    def config(self, topic: str) -> dict[str, str]:
        return {it["key"]: it["value"] for it in self.json("config", "describe", topic, "--all")}

    def produce(self, topic: str, updates: Iterable[Pair], *options: str) -> None:
        lines = (json.dumps({"key": key, "value": value}) + "\n" for key, value in updates)
        self.run("produce", topic, "--json", *options, stdin="".join(lines))

    def read(self, topic: str, *options: object) -> list[Record]:
        """Reads to the end of the topic; sorted by partition and offset."""
        printed = self.run(
            "consume", topic, "--from-beginning", "--exit-at-end", "--json", *options
        )
        return sorted(
            Record(it["partition"], it["offset"], it["key"], it["value"], it["timestamp"],
                   json.dumps(it["headers"]))
            for it in map(json.loads, printed.splitlines())
        )

    def ends(self, topic: str) -> Offsets:
        return {it["partition"]: it["offset"] for it in self.json("topic", "offsets", topic)}

    def committed(self, group: str, topic: str) -> Offsets:
        done = commands.run(self.binary, "group", "describe", group, "--json", address=self.address)
        if "there is no group" in done.stderr:
            return {}
        assert done.returncode == 0, f"highwater group describe {group}: {done.stderr.strip()}"
        return {
            it["partition"]: it["current_offset"] for it in json.loads(done.stdout)
            if it["topic"] == topic and it["current_offset"] is not None
        }

    def has_read(self, group: str, topic: str) -> bool:
        """Whether the group has committed the end of every partition."""
        committed = self.committed(group, topic)
        return all(committed.get(it, 0) == end for it, end in self.ends(topic).items())
