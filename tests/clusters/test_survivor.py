"""Commands while nodes are down report what they know, and what may be missing."""

import re
from argparse import Namespace
from pathlib import Path

import pytest
from confluent_kafka import Producer

from kit import commands, kafka
from kit.cluster import Cluster
from kit.procedures import place_topic
from kit.secure import PASSWORD, SecureCluster
from kit.waiting import until

ABORT = ("transaction", "abort", "--topic", "t", "--partition", 0, "--start-offset", 0, "--yes")


def leave_transaction_open(settings: dict[str, str]) -> None:
    producer = Producer({**settings, "transactional.id": "billing", "log_level": 0})
    producer.init_transactions(60)

    producer.begin_transaction()
    producer.produce("t", "open", partition=0)
    assert producer.flush(60) == 0


def said(cluster: Cluster | SecureCluster, *words: object, code: int) -> str:
    done = commands.run(cluster.binary, *words, address=cluster.address)
    assert done.returncode == code, done
    return done.stdout + done.stderr


@pytest.mark.middle
def test_the_last_node_of_three_is_asked(args: Namespace, directory: Path) -> None:
    with Cluster(args.binary, directory, sets=["authorization_mode=audit"]) as cluster:
        with cluster[1].connect() as link:
            last = max(cluster.nodes.keys() - {kafka.quorum_leader(link)})
        place_topic(cluster, "t", [last])
        leave_transaction_open({"bootstrap.servers": cluster.address})

        for node in cluster.nodes.keys() - {last}:
            cluster.nodes.pop(node).kill()
        cluster[last].line(lambda it: "cut off from its cluster" in it, 30, "notice the loss")

        with cluster[last].connect() as link:
            assert kafka.brokers_and_controller(link) == ([1, 2, 3], -1)

        check = ("acl", "check", "--user", "a", "--operation", "read", "--topic", "t")
        assert "no ACL allows it" in said(cluster, *check, code=1)

        missing = r"transactions may be missing: \w+ has \d+ partitions without a leader"
        assert re.search(missing, said(cluster, "transaction", "list", code=1))
        assert "unknown whether it hangs" in said(cluster, *ABORT, code=1)


@pytest.mark.gate
def test_a_user_who_cannot_see_the_coordinators_aborts_nothing(
    args: Namespace, directory: Path
) -> None:
    with SecureCluster(args.binary, directory) as cluster:
        site = cluster.site
        site.admin("topic", "create", "t")
        leave_transaction_open(site.settings)

        site.create_user("bob")
        for resource in (["--cluster"], ["--topic", "t"], ["--transactional-id", "billing"]):
            site.allow("bob", "all", *resource)
        properties = site.properties.read_text().replace(site.settings["sasl.password"], PASSWORD)
        (directory / "bob.properties").write_text(properties.replace('"admin"', '"bob"'))
        bob = ("--command-config", directory / "bob.properties")

        cluster.nodes.pop(3).kill()
        with site.log_in() as link:
            until(lambda: kafka.broker_count(link) == 2, "node 3 is no longer listed", 30, 1)

        listed = said(cluster, "transaction", "list", "--topic", "t", *bob, code=0)
        assert "billing" in listed and "it takes Describe on the topic" in listed
        assert "unknown whether it hangs" in said(cluster, *ABORT, *bob, code=1)
