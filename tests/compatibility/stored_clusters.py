"""The clusters of the archives in stored/: their addresses, settings and records."""

import json
import struct
from collections.abc import Iterable
from pathlib import Path

from kit import commands
from kit.cluster import NODES, SETTINGS, Cluster, Nodes, Place
from kit.procedures import command

STORED = Path(__file__).with_name("stored")
TOPIC = "orders"
VALUES = [str(number) for number in range(300)]
# The addresses are part of what is stored.
PLACES = [
    Place(f"127.0.35.{node}", 21092, f"127.0.35.{node}:21093") for node in range(1, NODES + 1)
]
SMALL = ("first_segment_bytes=65536", "journal_bytes=1048576")
# The archives grow older than the default retention of offsets.
KEEP_OFFSETS = "offsets_retention_minutes=2147483647"
SUPERBLOCK_FORMAT_AT = 4


class StoredCluster(Cluster):
    """Starts on directories that are there."""

    def __init__(self, binary: Path, directory: Path, sets: Iterable[str]) -> None:
        self.binary, self.cores, self.racks = binary, 1, ()
        self.sets = [*SETTINGS, *SMALL, *sets]
        self.cluster_id = (directory / "cluster-id").read_text()
        Nodes.__init__(self, directory, PLACES)


def write(cluster: Cluster, values: Iterable[str]) -> None:
    lines = "".join(f"{value}\n" for value in values)
    commands.output(cluster.binary, "produce", TOPIC, address=cluster.address, stdin=lines)


def read(cluster: Cluster) -> list[str]:
    return command(cluster, "consume", TOPIC, "--from-beginning", "--exit-at-end").split()


def version(cluster: Cluster) -> int:
    """The finalized cluster version. All nodes have to be up."""
    return json.loads(command(cluster, "cluster", "upgrade", "--dry-run", "--json"))["from"]


def stored_formats(cluster: Cluster) -> list[int]:
    """The format of each node's data directory."""
    superblocks = [(data_dir / "superblock").read_bytes() for data_dir in cluster.data_dirs]
    return [struct.unpack_from("<H", block, SUPERBLOCK_FORMAT_AT)[0] for block in superblocks]
