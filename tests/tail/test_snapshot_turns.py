"""A snapshot of the metadata makes no long turn on the controller, or on the nodes that read it."""

from functools import partial

import pytest

from kit import machine
from kit.cluster import Cluster
from kit.metadata_snapshots import cause_snapshot
from tail import many_topics, teams
from tail.turn_meter import MARKS, check, turn_meter

pytestmark = MARKS


@pytest.fixture
def cluster(args):
    with (
        turn_meter() as meter,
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
    users = teams.users(0)
    with nodes[1].connect() as connection:
        CONTENTS[content](connection)
        check(meter.measure(nodes[1], lambda _: cause_snapshot(nodes, connection, users)))
