"""The controller rebuilds the replicas of lost nodes, and relieves disks that are filling."""

import contextlib
import os
import shutil
import time

import pytest

from clusters.seeded_topics import fill, replicas, require_whole, seeded
from kit import machine
from kit.waiting import until
from suite import needs

pytestmark = pytest.mark.gate

DELAY_MS = 1000
# Long enough for the delay, a survey and a move.
INACTION_S = 5


def conditions(cluster):
    return {it["name"] for it in cluster.json("cluster", "status")["conditions"]}


def wait_for(cluster, condition):
    until(lambda: condition in conditions(cluster), cluster.findings, 60, 0.2)


def wait_until_vacated(cluster, node):
    def is_vacated():
        status = cluster.json("cluster", "status")
        row = next(it for it in status["nodes"] if it["id"] == node)
        is_whole = not (status["under_replicated"] or status["unavailable"] or status["moving"])
        return is_whole and row["replicas"] == 0 and row["voter"] is False

    until(is_vacated, lambda: str(cluster.json("cluster", "status")), 60, 0.2)


@pytest.mark.middle
def test_a_lost_node_is_replaced_and_returns(args, directory):
    with seeded(args, directory, "abcc", healing_delay_ms=DELAY_MS) as cluster:
        cluster.start(1, 2, 3, 4)
        fill(cluster, "t")
        cluster.run("topic", "create", "pinned", "--partitions", 1)
        cluster.run("partition", "move", "pinned", 0, "--to", "3,1,2")

        cluster[3].kill()
        wait_until_vacated(cluster, 3)
        assert all(sorted(it) == [1, 2, 4] for it in replicas(cluster, "t"))
        status = cluster.json("cluster", "status")
        assert status["healing"]["lost_nodes"] == [3] and status["survives"]["nodes"] == 1
        require_whole(cluster, "t")

        cluster.start(3)
        until(lambda: sum(3 in it for it in replicas(cluster, "t")) >= 3, "node 3 has its share")
        cluster.wait_until_healthy()
        require_whole(cluster, "t")


def test_maintenance_and_the_switch_prevent_healing(args, directory):
    with seeded(args, directory, "abcc", healing_delay_ms=DELAY_MS) as cluster:
        cluster.start(1, 2, 3, 4)
        fill(cluster, "t")
        cluster.run("cluster", "balancer", "--wait")
        cluster.run("cluster", "maintain", 3, "--wait")
        before = replicas(cluster, "t")
        cluster[3].stop()
        time.sleep(INACTION_S)
        assert replicas(cluster, "t") == before

        cluster.run("config", "set", "--all-brokers", "healing.mode=off")
        cluster.start(3)
        cluster.run("cluster", "resume", 3)
        cluster[3].kill()
        time.sleep(INACTION_S)
        assert replicas(cluster, "t") == before

        cluster.run("config", "set", "--all-brokers", "healing.mode=on")
        wait_until_vacated(cluster, 3)


def test_healing_holds_back_and_accepts_no_loss(args, directory):
    with seeded(args, directory, "abcabc", healing_delay_ms=DELAY_MS) as cluster:
        cluster.start(1, 2, 3, 4, 5, 6)
        fill(cluster, "t")
        fill(cluster, "single", "--replication-factor", 1)
        cluster.run("cluster", "balancer", "--wait")
        before = replicas(cluster, "t"), replicas(cluster, "single")

        cluster[3].kill()
        cluster[6].kill()
        wait_for(cluster, "healing-held-back")
        time.sleep(INACTION_S)
        assert replicas(cluster, "t") == before[0]

        cluster.start(3)
        wait_for(cluster, "healing-without-leader")
        until(lambda: all(6 not in it for it in replicas(cluster, "t")), "t leaves node 6", 60)
        assert replicas(cluster, "single") == before[1]

        cluster.start(6)
        cluster.wait_until_healthy()
        require_whole(cluster, "single")
        require_whole(cluster, "t")


def test_healing_keeps_the_racks_while_the_balancer_is_off(args, directory):
    with seeded(args, directory, "abca", healing_delay_ms=DELAY_MS, balancer_mode="off") as cluster:
        cluster.start(1, 2, 3, 4)
        fill(cluster, "t")
        before = replicas(cluster, "t")
        cluster[3].kill()
        wait_for(cluster, "healing-without-space")
        assert replicas(cluster, "t") == before

        # The partitions that keep their lost replica still follow their preferred racks.
        cluster.run("config", "set", "t", "leader.racks=b")
        until(lambda: {it["leader"] for it in cluster.partitions("t")} == {2}, "rack b leads", 60)

        cluster.run("cluster", "balancer", "on")
        wait_until_vacated(cluster, 3)


def test_a_blocked_replacement_does_not_stop_healing(args, directory):
    with seeded(args, directory, "abcc", healing_delay_ms=5000) as cluster:
        cluster.start(1, 2, 3, 4)
        fill(cluster, "t")
        cluster.run("topic", "create", "single", "--partitions", 1, "--replication-factor", 1)
        cluster.run("partition", "move", "single", 0, "--to", 3)
        cluster.lose_disk(3)
        cluster.begin(3).logs("only copy")
        until(lambda: all(3 not in it for it in replicas(cluster, "t")), "t leaves node 3", 60)

        # The controller counts them in its next survey.
        until(lambda: cluster.json("cluster", "status")["healing"]["partitions_left"] == 1,
              "only the single replica is left")


def test_a_move_to_a_lost_node_waits_for_it(args, directory):
    with seeded(args, directory, "abcc", healing_delay_ms=DELAY_MS) as cluster:
        cluster.start(1, 2, 3, 4)
        cluster.run("topic", "create", "single", "--partitions", 1, "--replication-factor", 1)
        cluster.run("partition", "move", "single", 0, "--to", 2)
        cluster[4].kill()
        wait_until_vacated(cluster, 4)

        cluster.run("partition", "move", "single", 0, "--to", 4, "--no-wait")
        time.sleep(INACTION_S)
        cluster.start(4)
        until(lambda: replicas(cluster, "single") == [[4]], "the move ends")


@pytest.mark.needs(needs.ROOT_ALREADY)
def test_replicas_leave_a_filling_disk_and_none_arrives(args, directory):
    with contextlib.ExitStack() as stack:
        volume = directory / "volume"
        volume.mkdir()
        machine.run("mount", "-t", "tmpfs", "-o", "size=1g", "healing", volume)
        stack.callback(machine.run, "umount", volume)
        (volume / "data").mkdir()
        (directory / "4").symlink_to(volume / "data")
        settings = {"healing_delay_ms": DELAY_MS, "balancer_mode": "off"}
        cluster = stack.enter_context(seeded(args, directory, "abcc", **settings))
        cluster.start(1, 2, 3, 4)
        fill(cluster, "t")
        assert any(4 in it for it in replicas(cluster, "t"))

        with (volume / "filler").open("wb") as filler:
            os.posix_fallocate(filler.fileno(), 0, shutil.disk_usage(volume).free - (90 << 20))
        wait_for(cluster, "disk-filling")
        until(lambda: all(4 not in it for it in replicas(cluster, "t")), "t leaves node 4", 60)
        fill(cluster, "new")
        assert all(4 not in it for it in replicas(cluster, "new"))

        cluster[3].kill()
        wait_for(cluster, "healing-without-space")
        (volume / "filler").unlink()
        wait_until_vacated(cluster, 3)
        require_whole(cluster, "t")
