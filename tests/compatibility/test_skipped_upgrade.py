"""A cluster of the last release that has never run `cluster upgrade` is left as it is."""

import tarfile
from unittest import mock

import pytest

from compatibility.releases import LAST
from compatibility.stored_clusters import (
    STORED,
    VALUES,
    StoredCluster,
    read,
    stored_formats,
    version,
    write,
)
from kit import addresses
from kit.procedures import command, wait_until_whole

pytestmark = [pytest.mark.gate, pytest.mark.needs(LAST)]

OLDER_VERSION = 5
# Longer than an election, and the 5 s for which a new controller listens for older nodes.
WATCH_S = 12
ADVICE_S = 30


def start_until_rejected(server, binary):
    def has_advice(_server):
        server.line(lambda line: "run `highwater cluster upgrade`" in line, ADVICE_S, "give advice")

    server.stop()
    with mock.patch.multiple(server, binary=binary, ready=has_advice):
        server.start_again()


@pytest.mark.parametrize("upgraded", [(3,), (3, 2)], ids=["one", "majority"])
def test_new_nodes_name_the_remedy_and_can_go_back(args, path, upgraded):
    with tarfile.open(STORED / f"cluster-version-{OLDER_VERSION}.tar.xz") as archive:
        archive.extractall(path)

    with addresses.exclusive("stored clusters"), StoredCluster(LAST.binary, path, []) as cluster:
        wait_until_whole(cluster)
        formats = stored_formats(cluster)
        for node in upgraded:
            start_until_rejected(cluster[node], args.binary)
        server = cluster[upgraded[-1]]
        assert server.output.wait_for(server.READY.search, WATCH_S) is None, cluster.said()

        for node in upgraded:
            cluster[node].stop()
        cluster.start_again(upgraded)
        wait_until_whole(cluster)
        assert version(cluster) == OLDER_VERSION
        assert stored_formats(cluster) == formats
        assert read(cluster) == VALUES

        # The remedy works.
        command(cluster, "cluster", "upgrade")
        for node, server in cluster.nodes.items():
            server.stop()
            server.binary = args.binary
            server.start_again()
            wait_until_whole(cluster)
            write(cluster, [f"node-{node}"])
        assert read(cluster) == [*VALUES, "node-1", "node-2", "node-3"]
        assert "Healing is off" in command(cluster, "cluster", "status")
