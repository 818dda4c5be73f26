"""Voters and replicas spread over the racks, and leaders go to the preferred ones."""

import pytest

from clusters.seeded_topics import fill, replicas, require_whole, seeded
from kit import commands
from kit.waiting import until

pytestmark = pytest.mark.middle


def survives(cluster):
    return cluster.json("cluster", "status")["survives"] or {}


def wait_until_it_survives(cluster, racks):
    until(lambda: survives(cluster).get("racks") == list(racks),
          lambda: str(cluster.json("cluster", "status")), 60, 0.2)


def test_any_rack_can_fail_although_the_seeds_share_one(args, directory):
    with seeded(args, directory, "aaabbc") as cluster:
        cluster.start(1, 2, 3)
        fill(cluster, "t")
        cluster.run("consume", "t", "--group", "g", "--from-beginning", "--exit-at-end")
        cluster.start(4, 5)
        assert "a" in survives(cluster)["not_racks"]
        objections = cluster.json("cluster", "can-stop", "--rack", "a")["objections"]
        assert "metadata voters" in objections[0]

        cluster.start(6)
        wait_until_it_survives(cluster, "abc")
        cluster.run("cluster", "balancer", "--wait")
        until(lambda: len(cluster.json("cluster", "status")["voters"]) == 5, "five nodes vote")
        assert cluster.json("cluster", "status")["voters"][2:] == [4, 5, 6]
        assert cluster.json("cluster", "can-stop", "--rack", "a", "--wait")["safe"]
        assert "a, b, c" in cluster.run("cluster", "can-stop", "--rack", "d", code=1)

        for number in (1, 2, 3):
            cluster[number].kill()
        require_whole(cluster, "t")
        for partition in range(6):
            cluster.run("produce", "t", "--partition", partition, "-m", "more")
        rest = cluster.run("consume", "t", "--group", "g", "--exit-at-end")
        assert rest.splitlines() == ["more"] * 6
        assert survives(cluster) == {"nodes": 0, "racks": ["a"], "not_racks": ["b", "c"]}
        cluster.run("cluster", "can-stop", "--rack", "b", code=1)


@pytest.mark.gate
def test_internal_topics_spread_while_the_balancer_is_off(args, directory):
    with seeded(args, directory, "aaabc", balancer_mode="off") as cluster:
        cluster.start(1, 2, 3)
        fill(cluster, "t")
        cluster.run("consume", "t", "--group", "g", "--from-beginning", "--max-records", 5)
        cluster.start(4, 5)

        def is_spread():
            return all({4, 5} < set(it) for it in replicas(cluster, "__consumer_offsets"))

        until(is_spread, lambda: str(replicas(cluster, "__consumer_offsets")), 60, 0.2)
        assert all(sorted(it) == [1, 2, 3] for it in replicas(cluster, "t"))
        assert cluster.json("cluster", "status")["voters"][1:] == [4, 5]


@pytest.mark.parametrize("balancer", ["on", pytest.param("off", marks=pytest.mark.gate)])
def test_the_best_available_rack_leads(args, directory, balancer):
    def wait_for_leaders(topic, nodes):
        until(lambda: {it["leader"] for it in cluster.partitions(topic)} == nodes,
              lambda: f"{nodes} lead {cluster.partitions(topic)}", 60, 0.2)

    with seeded(args, directory, "abcb", balancer_mode=balancer) as cluster:
        cluster.start(1, 2, 3, 4)
        fill(cluster, "near", "--config", "leader.racks=c,a")
        assert {it[0] for it in replicas(cluster, "near")} == {3}

        fill(cluster, "t")
        cluster.run("config", "set", "--all-brokers", "leader.racks=b")
        wait_for_leaders("t", {2, 4})
        wait_for_leaders("near", {3})

        cluster[3].kill()
        wait_for_leaders("near", {1})
        cluster.start(3)
        wait_for_leaders("near", {3})
        require_whole(cluster, "near")
        assert "leader.racks" in cluster.run("config", "set", "t", "leader.racks=a,a", code=1)

        def status():
            return commands.run(args.binary, "cluster", "status", address=cluster[1].address).stdout

        cluster.run("config", "set", "t", "leader.racks=typo,b")
        until(lambda: "Racks in leader.racks that have no node: typo." in status(), status, 60, 0.2)
