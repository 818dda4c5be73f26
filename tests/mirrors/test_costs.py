"""The requests of a mirror to its source do not grow with the idle topics and groups."""

import pytest

from kit.waiting import until
from mirrors import costs
from suite import needs


@pytest.mark.middle
def test_a_promotion_takes_a_fixed_number_of_round_trips(args):
    trips = []
    for count in (3, 150):
        with costs.far(args.binary, args.binary) as sites:
            trips.append(costs.promotion_round_trips(sites, count, 0.05))
    assert trips[1] <= 2 * trips[0], trips


@pytest.mark.middle
def test_idle_partitions_are_not_named_in_fetches(args):
    with costs.far(args.binary, args.binary) as sites:
        sites.create("idle", "-p300")
        sites.copy()
        before = sites.relay.fetches
        until(lambda: sites.relay.fetches > before + 8, "the sessions are established")
        sites.relay.fetched = fetched = []
        until(lambda: len(fetched) >= 4, "more fetches end")
        assert max(map(len, fetched)) < 100


@pytest.mark.middle
def test_live_partitions_are_served_beside_a_backlog(args):
    with costs.far(args.binary, args.binary, "mirror_memory_mb=8") as sites:
        assert costs.fetches_until_served(sites, 100, 10) <= 2


@pytest.mark.gate
@pytest.mark.needs(*needs.JAVA_TOOLS)
def test_live_partitions_are_served_beside_a_backlog_in_kafka(args):
    with costs.far_kafka(args.binary) as sites:
        assert costs.fetches_until_served(sites, 300, 10) <= 2
