"""Schemas, bytes, deletions, broker settings, sorting and the history of a lag, on three nodes."""

import json
import os
import shutil
import signal
from argparse import Namespace
from pathlib import Path
from typing import Any

import pytest

from console.test_flows import AS_TEXT, HOSTILE, SETS, client
from console.test_guards import Api
from kit import kafka, machine
from kit.browser import Console, browse
from kit.checks import running
from kit.cluster import Cluster
from kit.procedures import command, place_topic
from kit.records import now_ms, record_batch
from kit.registry import SAMPLES, Registry
from kit.waiting import until
from suite import needs

pytestmark = [pytest.mark.middle, pytest.mark.needs(*needs.BROWSER, needs.OPENSSL)]

RESET = ("group", "reset-offsets", "--to-earliest", "--execute")


def texts(it: Console, selector: str, expected: list[str]) -> None:
    """Waits until the first elements have these texts."""
    shown = it.page.locator(selector).all_inner_texts
    until(lambda: shown()[:len(expected)] == expected, lambda: f"{expected}, not {shown()}")


def schemas(it: Console, cluster: Cluster) -> None:
    trade = json.loads((SAMPLES / "trade.record").read_text()) | {"buyer": {"name": HOSTILE}}
    command(cluster, "produce", "trades", f"--value-schema={SAMPLES}/trade.avsc@2",
            "-m", json.dumps(trade))
    command(cluster, "produce", "trades", "--value-schema", f"{SAMPLES}/order.json@99",
            "-m", '{"id": 1}')
    it.open("topics/records", topic="trades")
    for summary in it.page.locator("summary").all():
        summary.press("Enter")
    it.shows("Avro: schema 2")
    it.shows('"id": 9007199254740993', '"at": "2026-03-02T08:00:00.000123Z"', AS_TEXT,
             "Not decoded: schema 99", "00 00 00 00 63 7b", '....c{"i')
    it.audit("schemas")
    it.submit("Show", value='"side":"SELL"')
    it.shows("1 found in 2 of 2", "the filter saw only their bytes: 1")
    command(cluster, "topic", "create", "venues")
    command(cluster, "produce", "venues", "-m", "\n\4XLON")
    it.open("topics/records", topic="venues")
    it.shows('{"name":"XLON"}')

    command(cluster, "topic", "create", "parties")
    it.open("topics/records", topic="parties")
    it.press("Produce a record")
    it.submit("Produce", valueForm="schema", value='{"name": 5}')
    it.shows("name: 5 is not of type string")
    it.submit("Produce", value='{"name": "Al"}')
    it.shows('{"name":"Al"}')
    assert command(cluster, "consume", "parties", "--tail=1") == "\0\0\0\0\1\4Al\n"
    it.submit("Show", value="hex:416C")
    it.shows("1 found in 1 of 1")


def bytes_and_tombstones(it: Console, cluster: Cluster) -> None:
    it.open("topics/records", topic="trades")
    it.press("Produce a record")
    it.submit("Produce", keyForm="int64", key=2**53 + 1, valueForm="hex", value="ff 0")
    it.shows("two digits for each byte")
    it.audit("produce")
    it.submit("Produce", value="ff 00 48 69")
    it.shows("9007199254740993 (int64)", "ff 00 48 69 ..Hi")
    it.change("Produce a record", "Produce", keyForm="int32", key=-2, valueForm="tombstone")
    it.shows("-2 (int32)", "tombstone")
    it.audit("bytes")
    stored = command(cluster, "consume", "trades", "--tail=2", "-Z", "-f", "%k{hex} %v{hex},")
    assert stored == "0020000000000001 ff004869,fffffffe NULL,", stored
    it.submit("Show", key=-2)
    it.shows("1 found in 4 of 4")


def broker_settings(it: Console, cluster: Cluster) -> None:
    name = "log.retention.ms"
    it.open("cluster/settings", node=2)
    it.change(f"Change {name}", "Apply", value="2 d")
    it.row("Settings", name, "2 d", "cluster")
    assert "172800000" in command(cluster, "config", "describe", "--all-brokers")
    it.press(f"Change {name}")
    it.audit("setting")
    it.submit("Apply", value="90 min", scope="broker")
    it.row("Settings", name, "90 min", "broker")
    it.audit("broker-settings")
    it.press("Node 3", "link")
    it.row("Settings", name, "2 d", "cluster")
    it.change(f"Reset {name}", "Apply")
    it.row("Settings", name, "7 d", "default")
    it.page.get_by_label("Search").fill("authorization_mode")
    it.press("Change authorization.mode")
    it.submit("Apply", value="enforce")
    it.shows("could lock you out")


def sorting(it: Console, cluster: Cluster) -> None:
    command(cluster, "topic", "create", "wide", "--partitions=60", "--replication-factor=1")
    producer = client("Producer", cluster)
    for partition, size in ((57, 20_000), (3, 900)):
        producer.produce("wide", bytes(size), partition=partition)
    assert not producer.flush(30)
    it.open("topics/partitions", topic="wide")
    it.press("Size")
    texts(it, "td:first-child", ["57", "3", "0"])
    it.page.keyboard.press("Enter")
    texts(it, "td:first-child", ["0", "1", "2", "4"])
    it.press("Next")
    it.page.reload()
    texts(it, "tr:last-child td:first-child", ["57"])
    it.audit("sorted")
    name = json.loads(command(cluster, "cluster", "describe", "--json"))["cluster_id"]
    for page in ("", "topics", "groups", "groups/group", "cluster", "cluster/settings"):
        it.open(page, group="slow")
        assert name in it.page.title() and name in it.page.inner_text("header"), page
        for table in it.page.locator(".table").all():
            table.locator("th button").last.press("Enter")
            table.locator("[aria-sort]").wait_for()


def lag_trend(it: Console, cluster: Cluster) -> None:
    def lags() -> list[Any]:
        group = it.page.request.get(f"{it.address}/v1/cluster/group?group=slow").json()
        return [lag for _, lag in group["lag_history"]]
    until(lambda: 4 in lags(), lags)
    command(cluster, "produce", "trades", "-m", "late")
    for page in ("groups", "groups/group"):
        it.open(page, group="slow")
        assert "rising" in it.page.inner_text("main"), page
    it.audit("trend")


def deletions(it: Console, cluster: Cluster) -> None:
    it.change("Delete group", "Delete")
    it.shows("There are no consumer groups")
    it.open("topics/records", topic="trades")
    it.press("Delete records")
    it.submit("Preview", offset=2)
    it.shows("only if you delete before one")
    it.submit("Preview", target="offset")
    it.row("Deleted offsets", "0", "2", "3")
    it.audit("deletion")
    it.submit("Delete", name="trades")
    it.shows("3 found in 3 of 3")
    it.press("Delete records")
    it.submit("Preview")
    it.row("Deleted offsets", "3", "0")
    command(cluster, "produce", "trades", "-m", "meanwhile")
    it.submit("Delete", name="trades")
    it.shows("1 found in 1 of 1", "meanwhile")


def test_everyday_jobs_work_through_another_node(args: Namespace, path: Path) -> None:
    shutil.copy(SAMPLES / "venue.proto", path / "venues-value.proto")
    with Registry() as registry:
        party = registry.register("parties-value", schema=(SAMPLES / "party.avsc").read_text())
        registry.register("trades-value", schema=(SAMPLES / "trade.avsc").read_text(),
                          references=[party | {"name": "desk.Party"}])
        sets = [*SETS, f"schema_registry_url={registry.url}", f"schema_dir={path}"]
        with Cluster(args.binary, path, 2, sets) as cluster, browse(cluster[1].console) as it:
            place_topic(cluster, "trades", [2])
            command(cluster, *RESET, "slow", "--topic=trades")
            for flow in (schemas, bytes_and_tombstones, broker_settings, sorting, lag_trend,
                         deletions):
                print(f"    {flow.__name__}", flush=True)
                flow(it, cluster)


def test_deletions_are_previewed_and_stop_at_the_floor(args: Namespace, path: Path) -> None:
    with Cluster(args.binary, path, 1, SETS) as cluster, browse(cluster[1].console) as it:
        place_topic(cluster, "ledger", [2])
        batch = record_batch([b"entry"] * 7, timestamp=now_ms() - 7_200_000)
        until(lambda: kafka.produce(cluster[2].connect(), "ledger", batch)[0] == 0, "a leader")

        pages = {"cluster/settings": "log.retention.ms", "topics/settings": "retention.ms"}
        for page, key in pages.items():
            it.open(page, topic="ledger")
            it.press(f"Change {key}")
            it.submit("Apply", value="1 h")
            it.shows("This deletes 7 records of ledger.", "This cannot be undone.")
            it.audit("preview")
            it.press("Cancel")
        assert "3600000" not in command(cluster, "config", "describe", "ledger")
        it.press("Delete topic")
        it.shows("This deletes 7 records of ledger.")
        it.press("Cancel")

        it.change("Change retention.floor.ms", "Apply", value="1 d")
        for opener, button, fields, reason in (
            ("Change retention.ms", "Apply", {"value": "1 h"}, "set it to at least the floor"),
            ("Delete records", "Preview", {}, "offset 0 of partition 0 is younger"),
            ("Delete topic", "Delete", {"name": "ledger"}, "so it cannot be deleted"),
        ):
            it.press(opener)
            it.submit(button, **fields)
            it.shows(reason)
            it.press("Cancel")

        it.change("Reset retention.floor.ms", "Apply")
        it.press("Change retention.ms")
        it.submit("Apply", value="1 h")
        it.shows("This deletes 7 records of ledger.")
        it.submit("Apply and delete")
        it.row("Settings", "retention.ms", "1 h", "topic")


def test_no_record_or_schema_takes_the_node_down(args: Namespace) -> None:
    with Registry() as registry, running(args, sets=[
            f"schema_registry_url={registry.url}", "topic.max.message.bytes=5MB"]) as node:
        registry.register("t-value", schemaType="PROTOBUF", schema="message M {repeated M m = 1;}")
        command(node, "topic", "create", "t")
        producer = client("Producer", node, message_max_bytes=5_000_000)
        for count in (1, 1_000_000):
            producer.produce("t", b"\0\0\0\0\1\0" + b"\n\2\n\0" * count)
        assert not producer.flush(30)

        def value(offset: int) -> Any:
            _, text = Api(node.operations, node.token)(
                "GET", "/v1/cluster/records", topic="t", partition=0, limit=1, **{"from": offset})
            return json.loads(text)["records"][0]["value"]

        assert "128 MiB" in value(1)["error"] and value(0)["decoded"]
        (decoder,) = machine.children(node.process.pid)
        files = [str(it.readlink()) for it in Path(f"/proc/{decoder}/fd").iterdir()]
        assert len(files) == 4, f"it has inherited files of the node: {files}"
        os.kill(decoder, signal.SIGSTOP)
        assert "took more than" in value(0)["error"] and value(0)["decoded"]


def test_commits_are_not_counted_as_records(args: Namespace) -> None:
    with running(args, sets=SETS) as node:
        def traffic() -> list[Any]:
            _, text = Api(node.operations)("GET", "/v1/cluster/history")
            ((_, samples),) = json.loads(text)["nodes"]
            return [it[1][:2] for it in samples]
        command(node, "topic", "create", "t")
        until(traffic, "a sample")
        command(node, *RESET, "g", "--topic=t")
        count = len(traffic())
        until(lambda: len(traffic()) > count, "another sample")
        assert all(it == [0, 0] for it in traffic()), traffic()
