"""Tiered topics that must outlast an upgrade or a procedure, with their bucket in a directory.

Only the bucket has the records of one topic. The other is compacted, so the bucket is its backup.
Each record's key and value are its offset.
"""

import json
import shutil
from argparse import Namespace
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from kit import commands, machine
from kit.checks import running
from kit.procedures import command
from kit.records import now_ms
from kit.waiting import until
from tiering.tiered_topics import TIERED, no_cluster, read, tier

EVENTS, STATES, GROUP = "events", "states", "auditors"
TOPICS = {
    EVENTS: (*TIERED, "--config=retention.ms=-1"),
    STATES: (TIERED[0], "--config=cleanup.policy=compact"),
}
RECORDS, COMMITTED = 20, 7
LIMIT_S, LOOK_AGAIN_S = 90, 0.2


class Served(Protocol):
    """A node or a cluster, and the binary for its commands."""

    @property
    def binary(self) -> Path: ...

    @property
    def address(self) -> str: ...


def wait_for_tier(server: Served, topic: str, key: str, value: int) -> None:
    until(lambda: tier(server, topic).get(key) == value,
          lambda: f"{key} of {topic} is {value}: {tier(server, topic)}", LIMIT_S, LOOK_AGAIN_S)


@dataclass
class History:
    bucket: Path
    # The number of records in each topic.
    count: int = 0

    def __post_init__(self) -> None:
        self.bucket.mkdir(parents=True, exist_ok=True)
        self.url = f"tier_url=file://{self.bucket}"
        self.sets = [self.url, "tier_upload_interval_ms=500", "journal_settle_ms=100",
                     "offsets_topic_partitions=1", "group_initial_rebalance_delay_ms=0"]

    def create(self, server: Served) -> None:
        for topic, settings in TOPICS.items():
            command(server, "topic", "create", topic, "--partitions=1", *settings)
        self.extend(server)

    def commit(self, server: Served) -> None:
        """Gives the group its offset, and waits until that is uploaded."""
        words = ("--group", GROUP, "--from-beginning", "--max-records", COMMITTED)
        command(server, "consume", EVENTS, *words)
        wait_for_tier(server, "__consumer_offsets", "lag_bytes", 0)

    def move(self, server: Served, nodes: str) -> None:
        for topic in TOPICS:
            command(server, "partition", "move", topic, 0, "--to", nodes)

    def produce(self, server: Served) -> None:
        lines = "".join(f"{it}:{it}\n" for it in range(self.count, self.count + RECORDS))
        for topic in TOPICS:
            commands.output(server.binary, "produce", topic, "-K:", address=server.address,
                            stdin=lines)
        self.count += RECORDS

    def extend(self, server: Served) -> None:
        """Adds records, and waits until they are uploaded."""
        self.produce(server)
        wait_for_tier(server, EVENTS, "local_start", self.count)
        wait_for_tier(server, STATES, "uploaded_end", self.count)

    def require_records(self, server: Served, prefix: str = "") -> None:
        for topic in TOPICS:
            found = read(server, prefix + topic, "-f", "%o=%s\n")
            wanted = [f"{it}={it}" for it in range(self.count)]
            assert found == wanted, f"{prefix}{topic} should have {self.count} records: {found}"

    def require_kept(self, server: Served) -> None:
        """New records are uploaded, and the server and the bucket have all of them."""
        self.extend(server)
        self.require_records(server)
        self.verify(server.binary, server.address)

    def require_group(self, server: Served) -> None:
        described = json.loads(command(server, "group", "describe", GROUP, "--json"))
        assert [it["current_offset"] for it in described] == [COMMITTED], described

    def verify(self, binary: Path, address: str) -> None:
        words = ("tier", "verify", "--set", self.url, "--json")
        rows = json.loads(commands.output(binary, *words, address=address))
        spans = {row["topic"]: (row["start"], row["end"]) for row in rows}
        assert all(spans.get(topic) == (0, self.count) for topic in TOPICS), rows

    def files(self) -> set[Path]:
        return {it for it in self.bucket.rglob("*") if it.is_file()}

    def require_attachable(self, binary: Path) -> None:
        sets = ["idle=sleep", f"bucket.other.{self.url}"]
        with running(Namespace(binary=binary), cores=1, sets=sets) as node:
            command(node, "tier", "attach", "--bucket=other", *TOPICS)
            self.require_records(node)
            moment = ("--until", now_ms(), "--prefix=old-")
            command(node, "tier", "attach", "--bucket=other", *TOPICS, *moment)
            self.require_records(node, "old-")

    def require_restorable(self, binary: Path, *settings: str) -> None:
        """Restores a copy of the bucket, to which nobody may be writing."""
        with machine.directory("restored") as path:
            copy = History(shutil.copytree(self.bucket, path / "bucket"), self.count)
            copy.verify(binary, no_cluster())
            sets = ["idle=sleep", *copy.sets, *settings]
            with running(Namespace(binary=binary), path / "data", cores=1, sets=sets) as node:
                command(node, "cluster", "restore", "--set", copy.url, "--yes",
                        "--replication-factor=1")
                copy.require_group(node)
                copy.require_kept(node)
