"""Data directories that earlier releases wrote open whole. Each archive in stored/ has
the three nodes of a cluster: two were stopped cleanly, and the first one was killed. Later ones
also have its bucket. The first controller raises the cluster version, and each node its format.

With STORE_AS=NAME the binary only writes such an archive. Do that once for each new format.
"""

import os
import tarfile
from pathlib import Path

import pytest

from compatibility.stored_clusters import (
    KEEP_OFFSETS,
    PLACES,
    SMALL,
    STORED,
    TOPIC,
    VALUES,
    StoredCluster,
    read,
    stored_formats,
    version,
    write,
)
from kit import addresses, commands
from kit.cluster import NODES, Cluster
from kit.procedures import command, wait_until_whole
from tiering.tiered_history import RECORDS, History

pytestmark = pytest.mark.middle

VERSION, FORMAT = 6, 5
# The oldest archives have not recorded their retention, so the upgrade has to state it.
KEEP_ALL = (KEEP_OFFSETS, "topic.retention.ms=-1")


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
        history.require_restorable(binary, *KEEP_ALL)

    sets = [*KEEP_ALL, *(history.sets if history else [])]
    with StoredCluster(binary, directory, sets) as cluster:
        assert stored_formats(cluster) == [FORMAT] * NODES, path.name
        wait_until_whole(cluster)
        assert version(cluster) == VERSION, path.name
        assert read(cluster) == VALUES, path.name
        if history:
            history.require_kept(cluster)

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
        history.require_restorable(binary, *KEEP_ALL)


def test_every_stored_cluster_opens_whole_at_the_present_version(args, directory):
    with addresses.exclusive("stored clusters"):
        if name := os.environ.get("STORE_AS"):
            store(args.binary, Path(directory, "new"), name)
            return
        archives = sorted(STORED.glob("*.tar.xz"))
        assert archives, f"{STORED} is empty"
        for path in archives:
            check_archive(args.binary, Path(directory, path.name), path)
