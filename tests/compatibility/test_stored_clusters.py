"""Data directories that earlier releases wrote open whole. Each archive in stored/ has
the three nodes of a cluster: two were stopped cleanly, and the first one was killed. Later ones
also have its bucket.

With STORE_AS=NAME the binary only writes such an archive. Do that once for each new format.
"""

import os
import tarfile
from pathlib import Path

import pytest

from kit import addresses, commands
from kit.cluster import NODES, SETTINGS, Cluster, Nodes, Place
from kit.procedures import command, wait_until_whole
from tiering.tiered_history import RECORDS, History

pytestmark = pytest.mark.middle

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


class StoredCluster(Cluster):
    """Starts on directories that are there."""

    def __init__(self, binary, directory, sets):
        self.binary, self.cores, self.racks = binary, 1, ()
        self.sets = [*SETTINGS, *SMALL, *sets]
        self.cluster_id = (directory / "cluster-id").read_text()
        Nodes.__init__(self, directory, PLACES)


def write(cluster, values):
    lines = "".join(f"{value}\n" for value in values)
    commands.output(cluster.binary, "produce", TOPIC, address=cluster.address, stdin=lines)


def read(cluster):
    return command(cluster, "consume", TOPIC, "--from-beginning", "--exit-at-end").split()


def store(binary, directory, name):
    history = History(directory / "bucket")
    sets = [*SMALL, KEEP_OFFSETS, *history.sets]
    with Cluster(binary, directory, sets=sets, places=PLACES) as cluster:
        history.create(cluster)
        history.commit(cluster)
        command(cluster, "topic", "create", TOPIC, "--config", "retention.ms=-1")
        write(cluster, VALUES)
        command(cluster, "partition", "move", TOPIC, 0, "--to", "3,1,2")
        cluster.replace_through_seeds(3)
        wait_until_whole(cluster)
        cluster[1].kill()
        cluster[2].stop()
        cluster[3].stop()
    (directory / "cluster-id").write_text(cluster.cluster_id)
    with tarfile.open(STORED / f"{name}.tar.xz", "w:xz") as archive:
        for path in sorted(directory.iterdir()):
            archive.add(path, path.name)


def check_archive(binary, directory, path):
    with tarfile.open(path) as archive:
        archive.extractall(directory)
    history = History(directory / "bucket", RECORDS) if (directory / "bucket").exists() else None
    if history:
        history.require_attachable(binary)
        history.require_restorable(binary)

    sets = [KEEP_OFFSETS, *history.sets] if history else []
    with StoredCluster(binary, directory, sets) as cluster:
        wait_until_whole(cluster)
        assert read(cluster) == VALUES, path.name
        if history:
            history.require_kept(cluster)

        command(cluster, "cluster", "upgrade")
        write(cluster, ["new"])
        cluster.stop()
        cluster.start_again(list(cluster.nodes))
        assert read(cluster) == [*VALUES, "new"], path.name
        if history:
            history.require_group(cluster)
            history.require_kept(cluster)
        cluster.stop()
        for data_dir in cluster.data_dirs:
            commands.verify_undamaged(binary, data_dir)
    if history:
        history.require_restorable(binary)


def test_every_stored_cluster_opens_whole_and_can_be_upgraded(args, directory):
    with addresses.exclusive("stored clusters"):
        if name := os.environ.get("STORE_AS"):
            store(args.binary, Path(directory, "new"), name)
            return
        archives = sorted(STORED.glob("*.tar.xz"))
        assert archives, f"{STORED} is empty"
        for path in archives:
            check_archive(args.binary, Path(directory, path.name), path)
