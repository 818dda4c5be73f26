"""A snapshot of the metadata makes no long turn on the controller, or on the nodes that read it."""

import itertools
from functools import partial

import pytest

from kit import machine
from kit.cluster import Cluster
from kit.waiting import until
from tail import many_topics, teams
from tail.turn_meter import MARKS, check, turn_meter

pytestmark = MARKS


@pytest.fixture
def cluster(args):
    with (
        turn_meter(args.binary) as meter,
        machine.directory("turns") as directory,
        Cluster(args.binary, directory, sets=teams.SETTINGS, places=meter.places()) as nodes,
    ):
        yield nodes, meter


def create_wide_topics(connection):
    for name in ("first", "second"):
        many_topics.create_wide(connection, name)


def create_acls(connection):
    for team in range(50):
        many_topics.call(connection, "CreateAcls", 1, creations=teams.acls(team))


CONTENTS = {
    "many topics": partial(many_topics.create, count=2000),
    "wide topics": create_wide_topics,
    "10,000 ACLs": create_acls,
}


@pytest.mark.parametrize("content", CONTENTS)
def test_a_snapshot_of_a_busy_metadata_log_makes_no_long_turn(cluster, content):
    nodes, meter = cluster
    users = [[{"entity_type": "user", "entity_name": it}] for it in teams.users(0)]
    rates = itertools.count(1e6)

    def snapshots():
        lines = (line for node in nodes.nodes.values() for line in list(node.log))
        return {line for line in lines if "snapshot of the metadata" in line}

    def change_quotas():
        ops = [{"key": "producer_byte_rate", "value": next(rates)}]
        entries = [{"entity": it, "ops": ops} for it in users]
        many_topics.call(connection, "AlterClientQuotas", 0, entries=entries)

    def cause_snapshot(_):
        earlier = snapshots()

        def is_appended():
            change_quotas()
            return snapshots() - earlier

        until(is_appended, "the controller appends a snapshot", interval_s=0.01)
        # This responds when all nodes have decoded the snapshot.
        change_quotas()

    with nodes[1].connect() as connection:
        CONTENTS[content](connection)
        check(meter.longest_ms(nodes[1], cause_snapshot))
