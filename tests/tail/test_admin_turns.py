"""No request that administers a cluster makes a long turn on any of its three nodes.

A request covers one team: 100 users, or 100 topics with 1,000 partitions. The cluster has the
users, quotas and ACLs of 20 teams. A row returns the request for a team.
"""

import time

import pytest

from kit import machine, messages
from kit.cluster import Cluster
from tail import many_topics
from tail.crowded_node import NUMBERS, version_of
from tail.teams import SETTINGS, TEAM_SIZE, acls, users
from tail.turn_meter import MARKS, check, turn_meter

pytestmark = MARKS
TEAMS, NODES = 20, 3
TOPICS = [f"topic-{it:04}" for it in range(TEAM_SIZE)]
ANY, SHA_256 = 1, 1
ELECTION_NOT_NEEDED = 84
# The other nodes apply a change, and leaders hand over, after the response.
APPLY_SECONDS, HANDOVER_SECONDS = 0.1, 1


def rotated_replicas(team):
    """Every partition gets another preferred leader than it has for the team before."""
    partitions = [
        {"partition_index": it, "replicas": [1 + (team + it + at) % NODES for at in range(NODES)]}
        for it in NUMBERS
    ]
    return {"topics": [{"name": it, "partitions": partitions} for it in TOPICS]}


CREATIONS = {
    "CreateAcls": lambda team: {"creations": acls(team)},
    "AlterClientQuotas": lambda team: {"entries": [
        {
            "entity": [{"entity_type": "user", "entity_name": it}],
            "ops": [{"key": "producer_byte_rate", "value": 1e6}],
        }
        for it in users(team)
    ]},
    "AlterUserScramCredentials": lambda team: {"upsertions": [
        {
            "name": it, "mechanism": SHA_256, "iterations": 4096, "salt": it.encode(),
            "salted_password": bytes(32),
        }
        for it in users(team)
    ]},
}
ROWS = {
    "DescribeAcls": lambda _: dict.fromkeys(
        ["resource_type_filter", "pattern_type_filter", "operation", "permission_type"], ANY,
    ),
    "DescribeClientQuotas": lambda _: {},
    "DescribeUserScramCredentials": lambda _: {},
    **CREATIONS,
    "DeleteAcls": lambda team: {"filters": acls(team - TEAMS, "_filter")},
    "AlterConfigs": lambda team: {"resources": [
        it | {"configs": [{"name": "retention.ms", "value": str(10**9 + team)}]}
        for it in many_topics.resources(TOPICS)
    ]},
    "AlterPartitionReassignments": rotated_replicas,
    "ElectLeaders": lambda _: {
        "topic_partitions": [{"topic": it, "partitions": NUMBERS} for it in TOPICS],
    },
}


def call(connection, api, team):
    response = messages.call(connection, api, version_of(api), **ROWS[api](team))
    assert messages.errors(response) <= {ELECTION_NOT_NEEDED}
    return response


@pytest.fixture(scope="module")
def cluster(args):
    with turn_meter() as meter, machine.directory("turns") as directory:
        with (
            Cluster(args.binary, directory, sets=SETTINGS, places=meter.places()) as nodes,
            nodes[1].connect() as connection,
        ):
            assert many_topics.create(connection, TEAM_SIZE) == TOPICS
            for api in CREATIONS:
                for team in range(TEAMS):
                    call(connection, api, team)
            yield nodes[1], connection, meter


@pytest.mark.parametrize(("api", "field"), [
    ("DescribeClientQuotas", "entity_name"), ("DescribeUserScramCredentials", "user"),
])
def test_a_listing_in_slices_has_each_user_once(cluster, api, field):
    _, connection, _ = cluster
    listed = list(messages.values(call(connection, api, 0), field))
    assert listed == sorted(set(listed))
    assert all(set(users(team)) <= set(listed) for team in range(TEAMS))


@pytest.mark.parametrize("api", ROWS)
def test_administering_a_team_makes_no_long_turn(cluster, api):
    broker, connection, meter = cluster

    def action(attempt):
        if api == "ElectLeaders":
            call(connection, "AlterPartitionReassignments", attempt + 1)
            time.sleep(HANDOVER_SECONDS)
            meter.reset()

        call(connection, api, TEAMS + attempt)
        time.sleep(HANDOVER_SECONDS if api == "ElectLeaders" else APPLY_SECONDS)

    check(meter.measure(broker, action))
