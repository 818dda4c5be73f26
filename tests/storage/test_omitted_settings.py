"""A start that omits a setting keeps no less than the one before, on one node and on three."""

import contextlib
import json
import time
from pathlib import Path

import pytest

from compatibility import releases
from kit import kafka
from kit.checks import running
from kit.cluster import Cluster
from kit.highwater import Highwater
from kit.operations import get
from kit.procedures import command
from kit.records import now_ms, record_batch
from kit.waiting import until
from security.setup import SETTINGS
from tiering.tiered_topics import settings, wait_for

DAY_MS = 86_400_000
OFTEN = ["log_retention_check_interval_ms=50", *SETTINGS]
# Many intervals of retention checks.
CHECKS_S = 1


@contextlib.contextmanager
def started(args, path, count, sets):
    """The server for commands, and its nodes."""
    if count == 1:
        with running(args, path / "data", sets=sets) as node:
            yield node, [node]
    else:
        with Cluster(args.binary, path, sets=sets) as cluster:
            yield cluster, list(cluster.nodes.values())


def restart_all(server, nodes, sets):
    for node in nodes:
        node.stop()
        node.sets = sets
    if isinstance(server, Cluster):
        server.start_again(list(server.nodes))
    else:
        server.start_again()


def partition(server):
    return json.loads(command(server, "topic", "describe", "ledger", "--json"))["partitions"][0]


@pytest.mark.middle
@pytest.mark.parametrize("count", [1, 3])
def test_only_an_explicit_retention_deletes_history(args, directory, count):
    for_ever = [*OFTEN, "topic.retention.ms=-1"]
    with started(args, Path(directory), count, for_ever) as (server, nodes):
        command(server, "topic", "create", "ledger")
        with nodes[partition(server)["leader"] - 1].connect() as link:
            old = record_batch([b"a month old"], timestamp=now_ms() - 30 * DAY_MS)
            until(lambda: kafka.produce(link, "ledger", old)[0] == 0, "the record is stored")

        # The second start shows that the first has not published the default.
        for _ in range(2):
            restart_all(server, nodes, OFTEN)
            time.sleep(CHECKS_S)
            assert command(server, "consume", "ledger", "-o", ":end") == "a month old\n"
        assert "omits log.retention.ms" in nodes[0].output.tail(200)
        described = command(server, "config", "describe", "ledger", "--all").splitlines()
        assert ["retention.ms", "-1", "kept"] in [line.split()[:3] for line in described]

        restart_all(server, nodes, [*OFTEN, "topic.retention.ms=7d"])
        until(lambda: partition(server)["log_start"] == 1, "retention deletes the record")


@pytest.mark.middle
def test_the_quarantine_outlives_a_start_without_its_setting(args, directory):
    path = Path(directory)
    with running(args, path / "data", sets=[*OFTEN, "delete_retention_hours=720"]) as node:
        command(node, "topic", "create", "ledger")
        command(node, "produce", "ledger", "-m", "kept")
        command(node, "topic", "delete", "ledger", "--yes")
        node.stop()
        [entry] = path.glob("data/quarantine/*-deleted-*")
        two_days_ago = f"{now_ms() - 2 * DAY_MS}-{entry.name.partition('-')[2]}"
        entry = entry.rename(entry.with_name(two_days_ago))

        node.sets = OFTEN
        node.start_again()
        time.sleep(CHECKS_S)
        assert entry.exists()

        restart_all(node, [node], [*OFTEN, "delete_retention_hours=24"])
        until(lambda: not entry.exists(), "the entry expires")


@pytest.mark.middle
def test_two_nodes_do_not_end_the_undo_of_the_bucket(args, directory):
    path = Path(directory)
    with Cluster(args.binary, path, sets=settings(path, hours=0)) as cluster:
        # The node that joins last is not the controller, whose own value is 0.
        cluster[3].stop()
        cluster[3].sets = settings(path, hours=24)
        cluster.start_again([3])
        command(cluster, "topic", "create", "jobs", "--config=remote.storage.enable=true")
        command(cluster, "produce", "jobs", "-m", "kept")
        wait_for(cluster, "uploaded_end", 1)
        time.sleep(CHECKS_S)
        moment = now_ms()

        preview = command(cluster[1], "topic", "delete", "jobs", "--dry-run", "--json")
        assert '"undo_hours":24' in preview.replace(" ", "")
        command(cluster, "topic", "delete", "jobs", "--yes")
        time.sleep(3 * CHECKS_S)
        command(cluster, "tier", "attach", "jobs", "--until", moment, "--prefix=old-")
        assert command(cluster, "consume", "old-jobs", "-o", ":end") == "kept\n"


@pytest.mark.gate
@pytest.mark.needs(releases.LAST)
@pytest.mark.parametrize("was_downgraded", [False, True])
def test_nothing_expires_after_an_upgrade_until_a_retention_is_set(args, directory, was_downgraded):
    data = Path(directory) / "data"
    if was_downgraded:
        with running(args, data, sets=OFTEN) as node:
            command(node, "topic", "create", "other")
    with Highwater(releases.LAST.binary, data, sets=[*OFTEN, "topic.retention.ms=-1"]) as old:
        command(old, "topic", "create", "ledger")
        with old.connect() as link:
            batch = record_batch([b"a month old"], timestamp=now_ms() - 30 * DAY_MS)
            assert kafka.produce(link, "ledger", batch)[0] == 0

    with running(args, data, sets=OFTEN) as node:
        restart_all(node, [node], OFTEN)
        time.sleep(CHECKS_S)
        assert command(node, "consume", "ledger", "-o", ":end") == "a month old\n"
        assert 'condition="retention-unconfirmed"' in get(node, "/metrics")
        command(node, "cluster", "status", code=1)

        week = ("config", "set", "--all-brokers", "log.retention.ms=7d")
        command(node, *week, code=1)
        command(node, *week, "--accept-loss")
        until(lambda: partition(node)["log_start"] == 1, "retention deletes the record")
        command(node, "cluster", "status")
