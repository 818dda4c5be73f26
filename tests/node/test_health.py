"""All views of a cluster show the same conditions, and the probes ignore them."""

import json
import shutil
import signal

import pytest

from kit import commands, kafka, operations
from kit.checks import running
from kit.cluster import Cluster
from kit.messages import call
from kit.mirrors import Mirror
from kit.procedures import command, wait_until_whole
from kit.queues import REJECT, Worker
from kit.records import now_ms, record_batch
from kit.waiting import until
from security.setup import SETTINGS, new_site, serving
from suite import needs
from tiering import tiered_topics

pytestmark = pytest.mark.middle


def document(server, *words):
    """Whatever the exit code is."""
    return json.loads(commands.run(server.binary, *words, "--json", address=server.address).stdout)


def faults(conditions):
    return {it["name"] for it in conditions if it["severity"] != "notice"}


def views(node):
    """The faults in the status, in top, in the console and in the metric."""
    values, _ = operations.samples(operations.get(node, "/metrics"))
    series = [key for key in values if key.startswith("highwater_health_condition") and values[key]]
    return [
        faults(document(node, "cluster", "status")["conditions"]),
        faults(document(node, "top", "-d", "100ms")["conditions"]),
        faults(operations.get_json(node, "/v1/cluster")["conditions"]),
        {key.split('"')[1] for key in series if "notice" not in key},
    ]


def wait_until_shown(node, name, topic):
    until(lambda: all(name in it for it in views(node)), lambda: str(views(node)), 60, 0.2)
    status = commands.run(node.binary, "cluster", "status", address=node.address)
    assert status.returncode == 1 and topic in status.stdout
    (row,) = (it for it in document(node, "topic", "list") if it["name"] == topic)
    assert row["health"] == "degraded" and name in faults(row["conditions"])
    assert [operations.ask(node, it).status for it in ("/health", "/ready")] == [200, 200]


def wait_until_cleared(node):
    until(lambda: not any(views(node)), lambda: str(views(node)), 60, 0.2)
    command(node, "cluster", "status")
    assert {it["health"] for it in document(node, "topic", "list")} == {"ok"}


def test_a_future_timestamp_that_delays_retention_is_named(args):
    def delays():
        conditions = document(node, "cluster", "status")["conditions"]
        return [it for it in conditions if it["name"] == "retention-delayed"]

    with running(args) as node, node.connect() as connection:
        command(node, "topic", "create", "early", "--partitions=2", "--config=retention.ms=1000")
        ahead = record_batch(timestamp=now_ms() + 50 * 60_000)
        assert kafka.produce(connection, "early", ahead, 1) == (0, 0)
        until(delays, "the condition shows", 60, 0.2)
        (delay,) = delays()
        assert delay["topics"] == ["early"] and "partition 1 before offset 1" in delay["cause"]

        command(node, "topic", "delete-records", "early", "--partition", 1, "--before", 1, "--yes")
        until(lambda: not delays(), "the remedy clears it", 60, 0.2)


def test_a_missing_bucket_is_a_fault(args, path):
    with tiered_topics.tiered(args, path) as node:
        wait_until_cleared(node)
        (path / "bucket").rename(path / "away")
        (path / "bucket").mkdir()
        command(node, "produce", "jobs", "-m", "more")
        wait_until_shown(node, "bucket-failing", "jobs")
        assert ", 0 records" not in commands.run(
            node.binary, "topic", "describe", "jobs", address=node.address
        ).stdout

        shutil.rmtree(path / "bucket")
        (path / "away").rename(path / "bucket")
        wait_until_cleared(node)


def test_the_first_tiered_topic_is_ok_at_once(args, path):
    with running(args, path / "data", sets=tiered_topics.settings(path)) as node:
        command(node, "topic", "create", "first", *tiered_topics.TIERED)
        assert [it["health"] for it in document(node, "topic", "list")] == ["ok"]


def test_a_topic_that_a_full_list_leaves_out_is_not_ok(args, path):
    def healths():
        return {it["health"] for it in document(node, "topic", "list")}

    with tiered_topics.tiered(args, path) as node:
        names = [f"t{at}" for at in range(101)]
        command(node, "topic", "create", *names, "-p", 1, *tiered_topics.TIERED)
        (path / "bucket").rename(path / "away")
        command(node, "topic", "create", "last", "-p", 1, *tiered_topics.TIERED)
        until(lambda: healths() == {"degraded", "unknown"}, lambda: str(healths()), 60, 0.2)


def test_waiting_dead_letters_are_a_fault(args):
    with running(args, sets=SETTINGS) as node:
        for topic in ("jobs", "dead"):
            command(node, "topic", "create", topic, "-p", 1)
        command(node, "group", "config", "workers", "share.auto.offset.reset=earliest",
                "errors.deadletterqueue.topic.name=dead")
        command(node, "topic", "delete", "dead", "--yes")
        kafka.produce(node.connect(), "jobs", record_batch([b"job"]))
        worker = Worker(node.connect())
        assert worker.take() and not worker.acknowledge((0, 0, REJECT))
        wait_until_shown(node, "dead-letters-waiting", "jobs")

        command(node, "topic", "create", "dead", "-p", 1)
        wait_until_cleared(node)


@pytest.mark.gate
def test_a_mirror_without_its_source_is_a_fault(args):
    with running(args, sets=SETTINGS) as source, running(args, sets=SETTINGS) as node:
        command(source, "topic", "create", "orders", "-p", 1)
        command(source, "produce", "orders", "-m", "one")
        Mirror(node, source).create().catch_up("orders")
        wait_until_cleared(node)

        for site in (node, source):
            command(site, "topic", "create", "clash")
        until(lambda: all("mirror-failing" in it for it in views(node)), "the clash shows", 60, 0.2)
        command(node, "topic", "delete", "clash", "--yes")
        wait_until_cleared(node)

        source.stop()
        wait_until_shown(node, "mirror-failing", "orders")
        source.start_again()
        wait_until_cleared(node)


@pytest.mark.gate
def test_a_topic_that_rejects_records_is_named(args, directory):
    with Cluster(args.binary, directory) as cluster:
        command(cluster, "topic", "create", "strict", "-p", 1, "--config=min.insync.replicas=3")
        cluster[3].kill()

        def named():
            conditions = document(cluster, "cluster", "status")["conditions"]
            return [it["topics"] for it in conditions if it["name"] == "partitions-under-min-isr"]

        until(lambda: named() == [["strict"]], "the topic is named")
        cluster.start_again([3])
        wait_until_whole(cluster)


@pytest.mark.gate
def test_a_hung_node_is_not_healthy(args, directory):
    # The others do not miss it yet.
    with Cluster(args.binary, directory, sets=["node_timeout_ms=30000"]) as cluster:
        wait_until_whole(cluster)
        hung = 1 + document(cluster, "cluster", "status")["coordinator"] % 3
        cluster[hung].process.send_signal(signal.SIGSTOP)
        status = document(cluster[1 + hung % 3], "cluster", "status")
        cluster[hung].process.send_signal(signal.SIGCONT)

        assert not status["healthy"] and "node-unresponsive" in faults(status["conditions"])
        wait_until_whole(cluster)


@pytest.mark.needs(needs.OPENSSL)
def test_a_user_sees_only_the_conditions_of_its_topics(args, path):
    def seen(connection):
        since = call(connection, "DescribeHealth", 0)["since_ns"]
        until(lambda: call(connection, "DescribeHealth", 0, since_ns=since)["is_ready"], "a report")
        report = call(connection, "DescribeHealth", 0, since_ns=since)
        return [it["topics"] for it in report["conditions"] if it["name"] == "bucket-failing"]

    site = new_site(args, path)
    with serving(site, *tiered_topics.settings(path)):
        for user in ("app", "nobody"):
            site.create_user(user)
        site.allow("app", "describe", "--topic", "own")
        for topic in ("own", "hidden"):
            site.admin("topic", "create", topic, "-p", 1, *tiered_topics.TIERED)
        (path / "bucket").rename(path / "away")
        for topic in ("own", "hidden"):
            site.admin("produce", topic, "-m", "one")

        admin = site.log_in()
        until(lambda: seen(admin) == [["hidden", "own"]], lambda: str(seen(admin)), 60, 0.2)
        assert seen(site.log_in("app")) == [["own"]]
        assert seen(site.log_in("nobody")) == []
