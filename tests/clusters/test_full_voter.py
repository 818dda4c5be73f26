"""The disk of one voter stays full while the metadata keeps changing."""

from argparse import Namespace
from collections.abc import Callable
from functools import partial
from pathlib import Path

import pytest

from clusters.node_losses import loss_of
from kit import commands, kafka
from kit.cluster import Cluster
from kit.connection import Connection
from kit.metadata_snapshots import change_quotas
from kit.procedures import wait_until_whole
from kit.waiting import until
from suite import needs

pytestmark = [pytest.mark.full, pytest.mark.needs(needs.ROOT_USER)]

# Their snapshot takes more than 1 MiB, and so does not fit into the reserve.
USERS = [f"user-{it}".ljust(400, "x") for it in range(3000)]
USERS_PER_REQUEST = 250
POSTPONED, APPENDED = "postponing the snapshot", "snapshot of the metadata replaced="
SURVIVES = "survives the failure of any 1 node"


def logged(cluster: Cluster, words: str) -> list[str]:
    return [line for node in cluster.nodes.values() for line in list(node.log) if words in line]


def change_all_quotas(link: Connection) -> None:
    for start in range(0, len(USERS), USERS_PER_REQUEST):
        change_quotas(link, USERS[start:start + USERS_PER_REQUEST])


def test_snapshots_go_on_and_the_voter_does_not_count(args: Namespace, directory: Path) -> None:
    with loss_of("full") as full, full.start(partial(Cluster, args.binary), directory) as cluster:
        with cluster[1].connect() as link:
            controller = kafka.quorum_leader(link)
        victim, other = (it for it in cluster.nodes if it != controller)

        def run(*words: object) -> str:
            # A node that cannot store the metadata sends its clients away.
            address = cluster[controller].address
            return str(commands.run(args.binary, "cluster", *words, address=address).stdout)

        def change_until(holds: Callable[[], object], what: str) -> None:
            def holds_after_changes() -> object:
                change_all_quotas(link)
                return holds()

            until(holds_after_changes, what, 300)

        until(lambda: SURVIVES in run("status"), "all voters are in sync")
        full.take(cluster, victim)
        with cluster[controller].connect(45) as link:
            change_until(partial(logged, cluster, POSTPONED), "the snapshot is postponed")
            assert not logged(cluster, APPENDED)
            change_until(partial(logged, cluster, APPENDED), "the overdue snapshot is appended")
            change_until(lambda: "the controller has no spare replica" in run("status"),
                         "the full voter no longer counts")

        assert all(f"nodes=[{victim}]" in it for it in logged(cluster, POSTPONED))
        assert "Only 1 of 3 metadata voters" in run("can-stop", other)

        full.give_back(cluster, [victim])
        wait_until_whole(cluster)
        until(lambda: SURVIVES in run("status"), lambda: run("status"), 60)
