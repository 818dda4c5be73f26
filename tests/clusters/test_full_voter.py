"""The disk of one voter stays full while the metadata keeps changing."""

import json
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

pytestmark = [pytest.mark.gate, pytest.mark.needs(needs.ROOT_USER)]

# Their snapshot takes more than 1 MiB, and so does not fit into the reserve.
USERS = [f"user-{it}".ljust(400, "x") for it in range(3000)]
USERS_PER_REQUEST = 250
# A snapshot is due after 10,000 changes, and overdue after 40,000.
ROUNDS_UNTIL_DUE = 4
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
        # The command line prefers the node with the lowest id.
        victim, other = sorted(it for it in cluster.nodes if it != controller)

        def run(*words: object) -> str:
            # A node that cannot store the metadata sends its clients away.
            address = cluster[controller].address
            return str(commands.run(args.binary, "cluster", *words, address=address).stdout)

        def change_until(holds: Callable[[], object], what: str) -> None:
            def holds_after_changes() -> object:
                change_all_quotas(link)
                return holds()

            until(holds_after_changes, what, 300)

        def is_known_as_full() -> bool:
            nodes = json.loads(run("balancer", "--json"))["nodes"]
            free = {it["id"]: it["free_bytes"] for it in nodes}
            return free[victim] is not None and free[victim] < 1 << 20

        until(lambda: SURVIVES in run("status"), "all voters are in sync")
        full.take(cluster, victim)
        until(is_known_as_full, lambda: run("balancer"))

        with cluster[controller].connect(45) as link:
            # Each change discards the draft, so a fast machine would make the snapshot overdue.
            for _ in range(ROUNDS_UNTIL_DUE):
                change_all_quotas(link)
            until(partial(logged, cluster, POSTPONED), "the snapshot is postponed")
            assert not logged(cluster, APPENDED)

            change_until(partial(logged, cluster, APPENDED), "the overdue snapshot is appended")
            change_until(lambda: "the controller has no spare replica" in run("status"),
                         "the full voter no longer counts")

        assert all(f"nodes=[{victim}]" in it for it in logged(cluster, POSTPONED))
        assert "Only 1 of 3 metadata voters" in run("can-stop", other)

        full.give_back(cluster, [victim])
        wait_until_whole(cluster)
        until(lambda: SURVIVES in run("status"), lambda: run("status"), 60)
