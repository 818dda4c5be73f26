"""The operations endpoint beside a broker under load: its answers are well-formed, whole and true,
and scraping it costs the clients no error.

Prometheus' own `promtool` judges the text and the alerts; `scripts/test` puts it on the PATH.
"""

import re
import socket
import subprocess
import threading
import time
from types import SimpleNamespace

import pytest

from kit import commands
from kit.binary import ROOT
from kit.checks import running
from kit.cluster import Cluster
from kit.highwater import refused_start
from kit.kafka import broker_count, create_topic, produce
from kit.operations import ask, get, get_json, samples, total
from kit.records import record_batch
from kit.waiting import until
from suite import needs

pytestmark = [pytest.mark.gate, pytest.mark.needs(needs.PROMTOOL)]

ALERTS = ROOT / "deploy" / "monitoring" / "alerts"
DOCUMENT = ROOT / "docs" / "metrics.md"
LOAD_S = 5
PARTITIONS = 6
CLUSTER_S = 60


def judged_by_promtool(text):
    done = subprocess.run(
        ["promtool", "check", "metrics"], input=text, capture_output=True, text=True, check=False
    )
    said = done.stdout + done.stderr
    assert done.returncode == 0 and not said.strip(), f"promtool: {said}"
    return "promtool has nothing to say against it"


def produce_until(broker, end, name, partition, errors, counts):
    connection = broker.connect()
    records = record_batch([b"x" * 100] * 10)
    while time.monotonic() < end:
        error, *_ = produce(connection, name, records, partition)
        if error:
            errors.append(error)
        counts.append(10)


def test_metrics_under_load_parse_and_are_those_of_the_document(args):
    with running(args) as broker:
        create_topic(broker.connect(), "loaded", 4)
        end = time.monotonic() + LOAD_S
        errors, counts = [], []
        loads = [
            threading.Thread(
                target=produce_until, args=(broker, end, "loaded", partition, errors, counts)
            )
            for partition in range(4)
        ]
        for load in loads:
            load.start()
        scrapes, slowest, text = 0, 0, ""
        while time.monotonic() < end:
            began = time.monotonic()
            text = get(broker, "/metrics")
            slowest = max(slowest, time.monotonic() - began)
            samples(text)
            scrapes += 1
        for load in loads:
            load.join()
        assert not errors, f"produce failed: {errors[:5]}"
        values, families = samples(get(broker, "/metrics"))
        documented = set(re.findall(r"(?m)(?:^\| |<br>)`(highwater_\w+)`", DOCUMENT.read_text()))
        assert documented == set(families), documented ^ set(families)
        records = values['highwater_topic_records_in_total{topic="loaded"}']
        assert records == sum(counts), f"{records} records told, {sum(counts)} produced"
        assert total(values, "highwater_produce_seconds_count") == len(counts)
        assert total(values, "highwater_requests_total") >= len(counts)
        print(
            f"    {scrapes} answers while {len(counts)} requests were served, the slowest after "
            f"{slowest * 1000:.0f} ms; {len(values)} samples; {judged_by_promtool(text)}"
        )


def test_every_path_of_the_description_answers(args):
    with running(args) as broker:
        connection = broker.connect()
        create_topic(connection, "seen", 2)
        produce(connection, "seen", record_batch())
        described = get_json(broker, "/v1/openapi.json")
        for template, methods in described["paths"].items():
            # tests/console has the routes that need fields.
            if "get" not in methods or any(
                    it.get("required") and it["in"] == "query"
                    for it in methods["get"].get("parameters", [])):
                continue
            path = template.replace("{name}", "seen").replace("{group}", "nobody")
            wanted = 404 if "{group}" in template else 200
            status, text = ask(broker, path)
            if path.endswith(("/acls", "/roles")):
                wanted = 400
                assert "no authorizer is configured" in text, f"{path}: {text}"
            assert status == wanted, f"{path}: {status}"
        partitions = get_json(broker, "/v1/topics/seen")["partitions"]
        assert [one["high_watermark"] for one in partitions] == [1, 0], partitions
        peers = [one["peer"] for one in get_json(broker, "/v1/connections")["connections"]]
        own = connection.socket.getsockname()
        assert f"{own[0]}:{own[1]}" in peers, f"{own} is not among {peers}"


def test_a_flood_of_useless_connections_leaves_clients_alone(args):
    with running(args) as broker:
        connection = broker.connect()
        create_topic(connection, "calm")
        host, port = broker.operations.removeprefix("http://").split(":")
        idle = [socket.create_connection((host, int(port))) for _ in range(150)]
        for one in idle[:64]:
            one.sendall(b"GET /metrics HTTP/1.1\r\nHost: a\r\n")
        for _ in range(100):
            error, *_ = produce(connection, "calm", record_batch())
            assert error == 0, f"error {error}"
        for one in idle:
            one.close()
        assert ask(broker, "/health").status == 200


def test_a_taken_address_is_refused_with_what_to_do(args, data_dir):
    with socket.create_server(("127.0.0.1", 0)) as taken:
        address = f"127.0.0.1:{taken.getsockname()[1]}"
        words = ("ops_listen", address, "choose another address")
        print(f"    {refused_start(args.binary, data_dir, *words, sets=[f'ops_listen={address}'])}")


def test_an_empty_address_means_no_endpoint(args):
    with running(args, sets=["ops_listen="]) as broker:
        assert broker.operations is None, broker.ready_line
        assert broker_count(broker.connect()) == 1


def cluster_metric(node, name):
    values, _ = samples(get(node, "/metrics"))
    return total(values, f"highwater_{name}")


def wait_for_metrics(nodes, **wanted):
    """Until each metric, added up over these nodes, is as wanted."""

    def told():
        return {name: sum(cluster_metric(node, name) for node in nodes) for name in wanted}

    until(lambda: told() == wanted, lambda: f"{wanted}; told is {told()}", CLUSTER_S)


def reports_no_partition_as_writable(node: object) -> bool:
    """From one scrape, because a leader without followers steps down at some moment."""
    values, _ = samples(get(node, "/metrics"))
    led, short, leaderless = (
        total(values, f"highwater_partitions_{it}")
        for it in ("led", "under_min_isr", "without_leader")
    )
    return (short, leaderless) == (led, PARTITIONS - led)


def lonely_start(node):
    """Starts a node again that finds no other; its endpoint, as it prints no address before it is
    ready."""
    endpoint = SimpleNamespace(operations=node.operations)
    node.environment["HIGHWATER_OPS_LISTEN"] = endpoint.operations.removeprefix("http://")
    node.ready = lambda _: node.attempt(lambda: wait_for_words(endpoint), "say that it waits")
    node.start_again()
    return endpoint


def wait_for_words(endpoint):
    status, text = ask(endpoint, "/ready")
    assert status == 503 and "has not joined its cluster" in text, f"{status} {text}"


def test_a_cluster_tells_what_it_lacks_while_nodes_are_gone(args, directory):
    with Cluster(args.binary, directory, cores=2) as cluster:
        create = ("topic", "create", "shared", "--partitions", PARTITIONS)
        commands.output(args.binary, *create, address=cluster.address)
        everyone = list(cluster.nodes.values())
        wait_for_metrics(
            everyone, cluster_joined=3, active_controller=1, controller_known=3,
            nodes_unreachable=0, partitions_led=PARTITIONS, partitions_under_replicated=0,
            partitions_under_min_isr=0, partitions_without_leader=0,
        )
        for node in everyone:
            assert get_json(node, "/health") == {"healthy": True, "cores": 2}
            assert get_json(node, "/ready") == {"ready": True}

        first = next(node for node in everyone if cluster_metric(node, "active_controller"))
        first.kill()
        second, last = others = [node for node in everyone if node is not first]
        wait_for_metrics(
            others, active_controller=1, controller_known=2, nodes_unreachable=2,
            partitions_led=PARTITIONS, partitions_under_replicated=PARTITIONS,
            partitions_under_min_isr=0, partitions_without_leader=0,
        )
        health = get_json(last, "/health")
        gone = f"node {everyone.index(first) + 1}"
        assert health["degraded"] and gone in [one["what"] for one in health["lacks"]], health
        assert "refuses" not in health and get_json(last, "/ready") == {"ready": True}, health

        second.kill()
        wait_for_metrics([last], active_controller=0, controller_known=0, nodes_unreachable=2)
        until(lambda: reports_no_partition_as_writable(last),
              "each partition is under its minimum ISR or has no leader", CLUSTER_S)
        refused = [one["work"] for one in get_json(last, "/ready")["refuses"]]
        assert "changes of topics and settings" in refused, refused

        last.kill()
        endpoint = lonely_start(last)
        assert get_json(endpoint, "/health")["refuses"][0]["work"] == "all clients"
        cluster.start_again([everyone.index(node) + 1 for node in (first, second)])
        wait_for_metrics(
            [first, second, endpoint], cluster_joined=3, active_controller=1, nodes_unreachable=0,
            partitions_led=PARTITIONS, partitions_under_replicated=0, partitions_without_leader=0,
        )
        assert get_json(endpoint, "/ready") == {"ready": True}


def test_the_alerts_fire_when_they_should():
    for words in (["check", "rules", "highwater.rules.yml"],
                  ["test", "rules", "highwater.rules.test.yml"]):
        done = subprocess.run(
            ["promtool", *words], cwd=ALERTS, capture_output=True, text=True, check=False
        )
        assert done.returncode == 0, done.stdout + done.stderr
