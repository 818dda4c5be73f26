"""Every page and action, on three nodes of which one is killed midway."""

import os
import time
from argparse import Namespace
from pathlib import Path
from typing import Any

import pytest

from kit import commands, environments
from kit.browser import Console, browse
from kit.cluster import Cluster
from kit.highwater import Dev
from kit.mirrors import Mirror
from kit.procedures import command
from kit.topic import Topic
from kit.waiting import until
from suite import needs

pytestmark = [pytest.mark.middle, pytest.mark.needs(*needs.BROWSER, needs.OPENSSL)]

HOSTILE = "<img src=x onerror=alert(1)><script>alert(2)</script>\x1b[31m\u202e&#/../%"
AS_TEXT = HOSTILE.replace("\x1b", "\\u001b").replace("\u202e", "\\u202e")
# 2026-01-01 09:00 in the browser's time zone. Record N is N minutes later.
FIRST_MS, RECORDS = 1_767_225_600_000, 900
SETS = ("offsets_topic_partitions=3", "transaction_state_log_num_partitions=3",
        "group_initial_rebalance_delay_ms=0", "balancer_mode=off")


def client(kind: str, cluster: Cluster, **settings: object) -> Any:
    named = {key.replace("_", "."): value for key, value in settings.items()}
    return getattr(environments.TESTS.load("confluent_kafka"), kind)(
        {"bootstrap.servers": cluster.address, "log_level": 0, **named})


def topics(it: Console, cluster: Cluster) -> None:
    it.open("topics")
    it.shows("There are no topics yet")
    it.press("Create topic")
    it.submit("Create", topic=HOSTILE)
    it.page.get_by_role("alert").wait_for()
    it.audit("create")
    it.submit("Create", topic="orders", partitions=2, settings=" retention.ms = -1\n\n")
    it.change("Add partitions", "Add", partitions=3)
    it.page.get_by_role("link", name="2", exact=True).wait_for()
    it.press("Settings", "link")
    it.change("Change max.message.bytes", "Apply", value="11 MB")
    it.row("Settings", "max.message.bytes", "11 MB", "topic")
    it.audit("settings")
    assert "11000000" in command(cluster[1], "config", "describe", "orders")
    it.press("Topics", "link")
    it.change("Create topic", "Create", topic="prices", settings="cleanup.policy=compact")
    it.shows("no pass yet")
    it.audit("partitions")
    it.press("Topics", "link")
    it.row("Topics", "orders", "healthy")
    it.audit("topics")
    it.page.get_by_label("Search").fill("PRI")
    it.page.get_by_role("link", name="orders").wait_for(state="detached")
    it.press("prices", "link")
    it.press("Delete topic")
    it.submit("Delete", name="orders")
    it.shows("That is not")
    it.submit("Delete", name="prices")
    it.shows("Deleted prices")
    assert "prices" not in command(cluster[1], "topic", "list")


def keys(it: Console, expected: list[int]) -> None:
    shown = it.page.locator("summary code:first-of-type")
    until(lambda: shown.all_inner_texts() == [f"k{n}" for n in expected],
          lambda: f"the keys are {expected}, not {shown.all_inner_texts()}")


def records(it: Console, cluster: Cluster) -> None:
    producer = client("Producer", cluster, compression_type="zstd", enable_idempotence=True)
    for n in range(RECORDS):
        producer.produce("orders", f'{{"id":{10**18 + n},"side":"buy"}}', f"k{n}", n % 3,
                         timestamp=FIRST_MS + n * 60_000, headers={"lot": f"{n // 300}"})
    assert not producer.flush(30)
    it.open("topics/records", topic="orders", partition=1)
    keys(it, [*range(898, 0, -3)][:50])
    it.press("Load more")
    keys(it, [*range(898, 0, -3)][:100])
    it.submit("Show", header="lot=0")
    keys(it, [*range(298, 0, -3)][:50])
    it.submit("Show", header="", partition="", start="time", time="2026-01-01T23:55")
    keys(it, [*range(895, RECORDS)])
    it.submit("Show", start="offset", offset=299)
    keys(it, [897, 898, 899])
    it.submit("Show", start="oldest", key="k7", value='77,"')
    keys(it, [77, 777])
    it.page.locator("summary").first.press("Enter")
    it.shows('"id": 1000000000000000077,', "lot=0")
    it.audit("records")
    it.submit("Show", **{"as": "hex"})
    it.shows("6b 37 37 37")
    cancel_and_continue(it, "offsets", "text")
    cancel_and_continue(it, "records", "json")


def cancel_and_continue(it: Console, slow_route: str, shape: str) -> None:
    held: list[Any] = []
    it.shows("2 found in 900 of 900")
    it.page.route(f"**/{slow_route}?*", lambda route: held.extend([route]), times=1)
    it.submit("Show", **{"as": shape})
    until(lambda: it.page.get_by_role("progressbar").count() and held, "the scan waits")
    it.press("Cancel")
    held[0].continue_()
    it.press("Load more")
    keys(it, [77, 777])


def unusual_records(it: Console, cluster: Cluster) -> None:
    it.open("topics/records", topic="orders", start="live")
    it.shows("Following")
    it.change("Produce a record", "Produce", key=HOSTILE, value=HOSTILE, headers=f"h={HOSTILE}")
    it.page.locator("summary").press("Enter")
    it.shows(f"h={AS_TEXT}")
    assert it.page.locator("pre").all_inner_texts()[:2] == [AS_TEXT] * 2
    it.audit("live")
    large, producer = os.urandom(10**7), client("Producer", cluster, message_max_bytes=2 * 10**7)
    # Another node has to send it.
    listed = it.page.request.get(f"{it.address}/v1/cluster/partitions?topic=orders").json()
    remote = next(row["partition"] for row in listed["rows"] if row["leader"] != 1)
    producer.produce("orders", large, "large", remote, timestamp=FIRST_MS + RECORDS * 60_000)
    assert not producer.flush(30)
    it.page.locator("summary", has_text="large").press("Enter")
    with it.page.expect_download() as download:
        it.press("Download value (10 MB)", "link")
    assert download.value.path().read_bytes() == large


def groups(it: Console, cluster: Cluster) -> None:
    consumers = []
    for name, protocol in (("billing", "consumer"), (HOSTILE, "classic")):
        consumers.append(client("Consumer", cluster, group_id=name, client_id=name,
                                group_protocol=protocol, auto_offset_reset="earliest"))
        consumers[-1].subscribe(["orders"])
        assert len(consumers[-1].consume(RECORDS + 2, 60)) == RECORDS + 2
        consumers[-1].commit(asynchronous=False)
    it.open("groups/group", group="billing")
    it.row("Members", "billing", "orders (0, 1, 2)")
    it.press("Groups", "link")
    it.row("Groups", "billing", "Stable")
    it.audit("groups")
    it.press(AS_TEXT, "link")
    it.row("Members", AS_TEXT, "orders (0, 1, 2)")
    it.press("Reset offsets")
    it.submit("Preview", target="offset", number=100)
    it.row("New offsets", "300", "100", "rereads 200")
    it.press("Commit")
    it.shows("stop them first")
    it.audit("reset")
    for consumer in consumers:
        consumer.close()
    it.press("Commit")
    it.shows("The offsets are reset", "rising")
    it.row("Offsets", "100", "200")
    it.audit("group")
    it.open("topics/groups", topic="orders")
    it.row("Groups", AS_TEXT, "602")
    it.audit("readers")
    age_ms = it.page.request.get(f"{it.address}/v1/cluster/groups").json()["rows"][0]["lag_ms"]
    assert abs(it.page.evaluate("Date.now()") - age_ms - FIRST_MS - 300 * 60_000) < 30_000


def queue(it: Console, cluster: Cluster) -> None:
    command(cluster, "topic", "create", "work", "failed", "-p", 1)
    command(cluster, "group", "reset-offsets", "workers", "--share", "--topic=work",
            "--to-earliest", "--execute")
    command(cluster, "group", "config", "workers", "errors.deadletterqueue.topic.name=failed")
    command(cluster, "produce", "failed", "-m", "a failed job", "-H", "__dlq.errors.group=workers")
    it.open("groups/group", group="workers")
    it.row("Settings", "share.delivery.count.limit", "5")
    it.shows("a failed job")
    it.audit("queue")
    command(cluster, "group", "delete", "workers")
    command(cluster, "topic", "delete", "work", "failed", "--yes")


def mirrors(it: Console, cluster: Cluster) -> None:
    with Dev(cluster.binary) as source:
        commands.output(cluster.binary, "topic", "create", "far", address=source.address)
        mirror = Mirror(cluster, source).create("--topics=far")
        it.open("mirrors")
        it.audit("mirrors")
        it.page.get_by_role("link", name="copy").click()
        it.page.get_by_role("cell", name="copying").wait_for()
        # On a busy machine the console collects its list of topics in the background.
        it.open("topics")
        it.page.get_by_role("link", name="far", exact=True).wait_for()
        it.open("topics/records", topic="far")
        it.page.get_by_text("This topic is a copy in the mirror").wait_for()
        assert not it.page.get_by_role("button", name="Produce a record").count()
        it.page.get_by_role("link", name="copy", exact=True).click()
    account = it.page.get_by_role("row").filter(has_text="fault")
    account.filter(has_text="cannot connect").first.wait_for()
    it.audit("mirror")
    mirror.run("delete", "--yes", "--accept-loss")
    command(cluster, "topic", "delete", "far", "--yes")


def transactions(it: Console, cluster: Cluster) -> None:
    producers = [client("Producer", cluster, transactional_id=name) for name in ("older", HOSTILE)]
    for producer in producers:
        producer.init_transactions(30)
        producer.list_topics("orders", 30)
        producer.begin_transaction()
        producer.produce("orders", "pending", partition=0)
        assert not producer.flush(30)
        # The console measures the ages one after another, so they have to differ clearly.
        time.sleep(2)
    it.open("transactions")
    assert it.page.locator("td:first-child").all_inner_texts() == ["older", AS_TEXT]
    it.audit("transactions")
    it.change(f"Abort {HOSTILE}", "Abort")
    it.page.get_by_role("cell", name=AS_TEXT, exact=True).wait_for(state="detached")
    marks(it, ["result unknown", "open"])
    it.audit("open")
    stale = {"id": "older", "started_ms": 1}
    url = f"{it.address}/v1/cluster/transactions"
    assert it.page.request.delete(url, data=stale, headers=cluster[1].token).status == 409
    producers[0].commit_transaction(30)
    marks(it, ["aborted"])


def marks(it: Console, expected: list[str]) -> None:
    def shown() -> Any:
        it.open("topics/records", topic="orders", partition=0, value="pending")
        it.shows("2 found")
        return it.page.locator("summary .badge").all_inner_texts()
    until(lambda: shown() == expected, lambda: f"the marks are {expected}, not {shown()}")


def failure(it: Console, cluster: Cluster) -> None:
    it.open("", node=2, minutes=15)
    it.shows("Healthy", "Percentiles over 2 s", "Cores of node 2")
    it.audit("overview")
    moved = Topic(cluster.binary, cluster, "moved", 1, replicas=2)
    moved.command("partition", "move", "moved", 0, "--to", "1,2")
    moved.command("partition", "elect-leaders")
    cluster[3].kill()
    it.press("Cluster", "link")
    it.shows(f"Node 3 ({cluster[3].address}) is down. Restart it")
    it.row("Elections", "the leader was down", "3")
    it.page.get_by_text("without a leader").wait_for(state="detached")
    it.press("Start maintenance node 2")
    it.submit("Start maintenance")
    it.shows("Only 1 of 3 metadata voters")
    it.page.keyboard.press("Escape")
    moved.command("partition", "move", "moved", 0, "--to", "1,3", "--no-wait")
    it.open("topics/records", topic="orders", key="k89")
    keys(it, [*range(899, 889, -1), 89])
    it.press("Cluster", "link")
    it.row("Moves", "moved", "1, 2", "1, 3")
    it.audit("cluster")
    it.open("", minutes=1)
    it.shows("Shaded periods lack the samples of node 3", "Under-replicated partitions: ")
    it.audit("gap")
    history = it.page.request.get(f"{it.address}/v1/cluster/history").json()["nodes"]
    assert any(traffic[0] for _, traffic, _ in dict(history)[3]), "its past is forgotten"
    it.press("Cluster", "link")
    cluster.start_again([3])
    it.shows("Healthy", "No replica is moving")


def nodes(it: Console, cluster: Cluster) -> None:
    it.change("Start maintenance node 2", "Start maintenance")
    it.shows("Node 2 is in maintenance. Resume it")
    it.change("Resume node 2", "Resume")
    it.change("Drain node 3", "Drain", force="Yes")
    it.shows("Replicas: 0")
    cluster[1].kill()
    it.shows("This node does not respond", "The data below is from")


def test_every_flow_works_while_a_node_fails(args: Namespace, path: Path) -> None:
    with (Cluster(args.binary, path, 2, SETS, racks=("east", "west", "north")) as cluster,
          browse(cluster[1].console) as console):
        for flow in (topics, records, unusual_records, groups, transactions, queue, mirrors,
                     failure, nodes):
            print(f"    {flow.__name__}", flush=True)
            flow(console, cluster)
        cluster.kill()
