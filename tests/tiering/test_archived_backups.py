"""A restore goes on although the store has archived objects of a compacted topic."""

import json
from argparse import Namespace
from pathlib import Path
from typing import Any

import pytest

from kit import commands, kafka
from kit.checks import running
from kit.cluster import Cluster
from kit.mock_store import MockStore, mock_store
from kit.procedures import command
from kit.records import record_batch
from kit.transactions import Producer
from kit.waiting import until
from suite import needs
from tiering.test_restores import COMPACTED, SMALL, create, put, read
from tiering.tiered_topics import tier, wait_for, wait_for_checkpoint

pytestmark = pytest.mark.needs(*needs.MOCK_STORE)

ARCHIVED = (403, b"InvalidObjectState")
DENIED = (403, b"AccessDenied")
STATES = ["first-state", "archived-state", "last-state"]
NOT_LEADER = 6


def archive(store: MockStore) -> None:
    (key,) = (key for key, content in store.objects.items() if b"archived-state" in content)
    store.intercept = lambda it: ARCHIVED if (it.kind, it.key) == ("get", key) else None


def lose_cluster(args: Namespace, store: MockStore) -> None:
    """Afterwards the bucket has two topics and a group, and one object is archived."""
    sets = [*store.settings(), *SMALL, "group_initial_rebalance_delay_ms=0"]
    with running(args, cores=1, sets=sets) as node:
        create(node, "events")
        put(node, "events", "event")
        create(node, "states", COMPACTED)
        put(node, "states", *STATES)
        command(node, "consume", "states", "--group=app", "--from-beginning", "--max-records=2")
        wait_for_checkpoint([node])
    archive(store)


def restore(server: Any, store: MockStore) -> None:
    flags = [f"--set={it}" for it in store.settings()]
    report = json.loads(command(server, "cluster", "restore", *flags, "--yes", "--json"))
    assert (report["waiting_topics"], report["losses"]) == (["states"], []), report
    assert any("offsets 1 to 1: the store has archived" in it for it in report["warnings"]), report
    assert read(server, "events") == ["event"]


def require_wait_and_completion(server: Any, store: MockStore) -> None:
    def status() -> str:
        return str(commands.run(server.binary, "cluster", "status", address=server.address).stdout)

    until(lambda: "wait for their bucket: 1" in status(), status)
    state = tier(server, "states")
    assert state["held"] and "is archived" in state["problem"], state

    store.intercept = lambda _: None
    wait_for(server, "held", False, "states")
    assert read(server, "states") == STATES
    resumed = command(server, "consume", "states", "--group=app", "--max-records=1")
    assert resumed.split() == STATES[2:]

    command(server, "produce", "states", "-K:", "--message=new:new")
    wait_for(server, "uploaded_end", len(STATES) + 1, "states")
    command(server, "tier", "verify", *(f"--set={it}" for it in store.settings()))


@pytest.mark.middle
def test_a_compacted_topic_waits_for_its_archived_objects(args: Namespace, path: Path) -> None:
    with mock_store(path) as store:
        lose_cluster(args, store)
        sets = [*store.settings(), *SMALL, "group_initial_rebalance_delay_ms=0"]
        with running(args, path / "new", cores=1, sets=sets) as node:
            restore(node, store)
            batch = record_batch([b"early"], keys=[b"early"])
            assert kafka.produce(node.connect(), "states", batch)[0] == NOT_LEADER

            node.kill()
            node.start_again()
            require_wait_and_completion(node, store)


@pytest.mark.gate
def test_three_nodes_wait_for_archived_objects(args: Namespace, path: Path) -> None:
    with mock_store(path) as store:
        lose_cluster(args, store)
        with Cluster(args.binary, path, sets=[*store.settings(), *SMALL]) as cluster:
            restore(cluster, store)
            require_wait_and_completion(cluster, store)


@pytest.mark.gate
def test_a_waiting_topic_gets_only_committed_transactions(args: Namespace, path: Path) -> None:
    with mock_store(path) as store:
        sets = [*store.settings(), *SMALL]
        with running(args, cores=1, sets=sets) as node:
            create(node, "events")
            put(node, "events", "event")
            create(node, "states", COMPACTED)
            put(node, "states", *STATES[:2])
            producer = Producer(node.address, "job", "states", is_v2=True)
            assert producer.init() == 0
            for value, commits in (("a", False), ("c", True)):
                assert (producer.send(value), producer.end(commits)) == (0, 0)
            wait_for_checkpoint([node])

            # The bucket gets this transaction, but no checkpoint that covers it.
            store.intercept = lambda it: (
                DENIED if it.kind == "put" and "/checkpoints/" in it.key else None)
            assert (producer.send("o"), producer.end(True)) == (0, 0)
            wait_for(node, "uploaded_end", 8, "states")

        archive(store)
        with running(args, cores=1, sets=sets) as node:
            restore(node, store)
            store.intercept = lambda _: None
            command(node, "produce", "states", "-K:", "--message=new:new")
            assert read(node, "states") == [*STATES[:2], "c", "new"]
