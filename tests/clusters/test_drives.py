"""A cluster outlives slow and frozen drives, and the loss of all its journals."""

import contextlib
import json
import re
import shutil
import time

import pytest

from kit import commands, kafka
from kit.cluster import Cluster
from kit.highwater import refused_start
from kit.machine import run
from kit.messages import call
from kit.procedures import command, wait_until_whole
from kit.protocol import Error
from kit.waiting import until
from power_cuts import disks
from suite import needs
from tail.slow_device import slow_volume

pytestmark = [
    pytest.mark.gate, pytest.mark.needs(needs.ROOT_USER, needs.OWN_PROCESS),
    pytest.mark.needs(needs.Package("/sbin/mkfs.ext4", "e2fsprogs")),
]

SETS = ["journal_bytes=4MiB", "scrub_mb_per_second=0", "balancer_mode=off"]


@contextlib.contextmanager
def on_slow_drives(args, directory):
    """A cluster with the topic "t", its controller, and the controls of each node's drive."""
    with contextlib.ExitStack() as stack:
        drives = {}
        for node in (1, 2, 3):
            (own := directory / f"drive-{node}").mkdir()
            volume, drives[node] = stack.enter_context(slow_volume(own, "ext4"))
            (volume / "data").mkdir()
            (directory / str(node)).symlink_to(volume / "data")

        cluster = stack.enter_context(Cluster(args.binary, directory, sets=SETS))
        command(cluster, "topic", "create", "t", "-p3")
        wait_until_whole(cluster)
        with cluster[1].connect() as link:
            controller = kafka.quorum_leader(link)
        try:
            yield cluster, controller, drives
        finally:
            for drive in drives.values():
                drive.delay_s = 0


@pytest.mark.parametrize("slowed", [[0], [1], [0, 1]], ids=["first", "second", "both"])
def test_voters_on_slow_drives_elect_leaders(args, directory, slowed):
    with on_slow_drives(args, directory) as (cluster, controller, drives):
        others = [node for node in cluster.nodes if node != controller]
        for index in slowed:
            drives[others[index]].delay_s = 0.2
        cluster[controller].kill()

        for partition in range(3):
            words = ("produce", "t", f"-p{partition}", "-mx", "-Xmessage.timeout.ms=90000")
            commands.output(args.binary, *words, address=cluster.address)


def test_a_change_ends_by_its_timeout_at_a_frozen_controller(args, directory):
    def create(link, name):
        topic = {"name": name, "num_partitions": 1, "replication_factor": 1}
        return call(link, "CreateTopics", 5, topics=[topic], timeout_ms=1)["topics"][0]

    with (on_slow_drives(args, directory) as (cluster, controller, drives),
          cluster[controller].connect(20) as link):
        drives[controller].delay_s = 25
        result = create(link, "late")
        assert result["error_code"] == Error.REQUEST_TIMED_OUT, result

        other = next(node for node in cluster.nodes.values() if node is not cluster[controller])
        with other.connect(20) as link_to_other:
            assert create(link_to_other, "next")["error_code"] == Error.NONE
        drives[controller].delay_s = 0
        wait_until_whole(cluster)


@pytest.mark.parametrize("lagging", [[], [3]], ids=["in-sync", "lagging"])
def test_a_cluster_starts_after_the_loss_of_all_its_journals(args, directory, lagging):
    run("truncate", "--size=200M", image := directory / "image")
    disks.make(image, "ext4")
    (drive := directory / "drive").mkdir()
    with (disks.loop_device(image) as device, disks.mounted(device, "ext4", drive),
          Cluster(args.binary, directory, sets=[*SETS, "journal_settle_ms=600000"]) as cluster):
        command(cluster, "topic", "create", "ledger", "-p1")
        command(cluster, "produce", "ledger", "-mkept")
        wait_until_whole(cluster)
        cluster.stop()
        for number, node in cluster.nodes.items():
            (drive / str(number)).mkdir()
            node.sets = [*node.sets, f"journal_dir={drive / str(number)}"]
        cluster.start_again(list(cluster.nodes))
        for name in ("later", "latest"):
            command(cluster, "topic", "create", name)
        wait_until_whole(cluster)
        # The first record after a start may precede the journal's file.
        command(cluster, "produce", "ledger", "-mfirst")
        command(cluster, "produce", "ledger", "-mlost")
        for number in lagging:
            time.sleep(0.5)
            cluster[number].kill()
        command(cluster, "produce", "ledger", "-mlost", "-mlost")
        # Nothing tells when the ledgers have their marks.
        time.sleep(0.5)
        cluster.kill()

        for number, node in cluster.nodes.items():
            shutil.rmtree(drive / str(number))
            (drive / str(number)).mkdir()
            said = refused_start(args.binary, node.data_dir, "missing", sets=node.sets)
            node.sets = [*node.sets, *re.findall(r"accept_lost_journal=\d+", said)]
        cluster.start_again(list(cluster.nodes))
        assert "latest" in command(cluster, "topic", "list")

        def counted():
            words = ("partition", "accept-loss", "ledger", "--json")
            said = commands.run(args.binary, *words, address=cluster.address).stdout
            return said and json.loads(said)["lost_records"]

        lost = until(counted, "the loss is counted")
        assert lost in (3, 4)
        command(cluster, "partition", "accept-loss", "ledger", "--execute")
        command(cluster, "produce", "ledger", "-mnext")
        served = command(cluster, "consume", "ledger", "-o", ":end").split()
        assert served == [*["kept", "first"][:5 - lost], "next"]
        wait_until_whole(cluster)
