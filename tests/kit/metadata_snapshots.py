"""Fills the metadata log of a cluster until its controller appends a snapshot."""

import itertools

from kit import messages
from kit.cluster import Cluster
from kit.connection import Connection
from kit.waiting import until

_RATES = itertools.count(1e6)


def change_quotas(connection: Connection, users: list[str]) -> None:
    """Appends one record for each user."""
    ops = [{"key": "producer_byte_rate", "value": next(_RATES)}]
    entries = [{"entity": [{"entity_type": "user", "entity_name": it}], "ops": ops} for it in users]
    assert not messages.errors(messages.call(connection, "AlterClientQuotas", 0, entries=entries))


def cause_snapshot(cluster: Cluster, connection: Connection, users: list[str]) -> None:
    def snapshots() -> set[str]:
        lines = (line for node in cluster.nodes.values() for line in list(node.log))
        return {line for line in lines if "snapshot of the metadata" in line}

    def is_appended() -> bool:
        change_quotas(connection, users)
        return bool(snapshots() - earlier)

    earlier = snapshots()
    until(is_appended, "the controller appends a snapshot", interval_s=0.01)
    # This responds when all nodes have decoded the snapshot.
    change_quotas(connection, users)
