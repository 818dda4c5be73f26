"""Commands on the last node of three, whose metadata still lists the other two."""

import re
from argparse import Namespace
from collections.abc import Iterator

import pytest
from confluent_kafka import Producer

from kit import commands, kafka, machine
from kit.cluster import Cluster
from kit.highwater import Highwater
from kit.procedures import place_topic

pytestmark = pytest.mark.middle


@pytest.fixture
def survivor(args: Namespace) -> Iterator[Highwater]:
    """It was not the controller, and has the only replica of a topic with an open transaction."""
    with (
        machine.directory("survivor") as directory,
        Cluster(args.binary, directory, sets=["authorization_mode=audit"]) as cluster,
    ):
        with cluster[1].connect() as link:
            controller = kafka.quorum_leader(link)
        last = max(cluster.nodes.keys() - {controller})
        place_topic(cluster, "t", [last])

        settings = {"bootstrap.servers": cluster.address, "log_level": 0}
        producer = Producer({**settings, "transactional.id": "billing"})
        producer.init_transactions(60)
        producer.begin_transaction()
        producer.produce("t", "open")
        assert producer.flush(60) == 0

        for node in cluster.nodes.keys() - {last}:
            cluster.nodes.pop(node).kill()
        cluster[last].line(lambda it: "cut off from its cluster" in it, 30, "notice the loss")
        yield cluster[last]


def test_a_survivor_reports_what_it_knows_and_what_is_missing(
    args: Namespace, survivor: Highwater
) -> None:
    def fails(*words: object) -> str:
        done = commands.run(args.binary, *words, address=survivor.address)
        assert done.returncode == 1, done
        return done.stdout + done.stderr

    with survivor.connect() as link:
        assert kafka.brokers_and_controller(link) == ([1, 2, 3], -1)

    verdict = fails("acl", "check", "--user", "a", "--operation", "read", "--topic", "t")
    assert "no ACL allows it" in verdict

    missing = r"transactions may be missing: \w+ has \d+ partitions without a leader"
    assert re.search(missing, fails("transaction", "list"))

    place = ("--topic", "t", "--partition", 0, "--start-offset", 0)
    assert "unknown whether it hangs" in fails("transaction", "abort", *place, "--yes")
