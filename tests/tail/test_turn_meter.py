"""The meter fails work that is not sliced, also if only one attempt does it."""

import pytest

from kit.checks import running
from kit.messages import SCHEMAS
from tail import many_topics, teams
from tail.crowded_node import version_of
from tail.test_admin_turns import ROWS
from tail.turn_meter import ATTEMPTS, MARKS, excess, turn_meter

pytestmark = MARKS
TEAMS = 50
# The tagged fields that end a request: none, or the one byte of the field 10,000.
NO_TAGS, LISTS_ROLES = b"\x00", b"\x01\x90\x4e\x01\x01"


@pytest.fixture(scope="module")
def list_acls(args):
    """Measures listings of 10,000 ACLs. One that also lists the roles runs in one step."""
    with (
        turn_meter() as meter,
        running(args, cores=1, sets=teams.SETTINGS, environment=meter.environment) as broker,
        broker.connect() as connection,
    ):
        for team in range(TEAMS):
            many_topics.call(connection, "CreateAcls", 1, creations=teams.acls(team))

        schema, version = SCHEMAS["DescribeAcls"], version_of("DescribeAcls")
        body = schema.body(version, ROWS["DescribeAcls"](0))

        def measure(unsliced_attempts):
            def action(attempt):
                tags = LISTS_ROLES if attempt in unsliced_attempts else NO_TAGS
                response = connection.call(schema.key, version, body.removesuffix(NO_TAGS) + tags)
                listed = schema.parse(version, response)
                assert len(listed["resources"]) == TEAMS * teams.TEAM_SIZE

            return meter.measure(broker, action)

        yield measure


def test_a_sliced_listing_passes(list_acls):
    assert not excess(list_acls([]))


@pytest.mark.parametrize("attempt", [0, ATTEMPTS - 1])
def test_one_unsliced_listing_fails(list_acls, attempt):
    assert any("comparisons in one step" in it for it in excess(list_acls([attempt])))
