"""Follows docs/cluster.md on hosts with names, while librdkafka and Kafka's Java client produce.

Three hosts form a cluster, a fourth joins, one loses its disk, one is replaced by a new host, and
all get new addresses, first in turn and then at once. No send may fail, and every acknowledged
record is read back. Times and latencies are printed, and not judged.

TEST_GROWING_MIB are stored before the join. TEST_QUIET_SECONDS measure the undisturbed latency, and
in the TEST_REST_SECONDS at the end nothing may move.
"""

import contextlib
import json
import os
import re
import time
from argparse import Namespace
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from kit import binary
from kit.hosts import Hosts
from kit.records import record_batch
from kit.seeded import Node, SeededCluster
from kit.topic import Topic
from suite import needs
from timing.producers import Producer, during, java, librdkafka, waited_ms

STORED_MIB = int(os.environ.get("TEST_GROWING_MIB") or 400)
QUIET_S = int(os.environ.get("TEST_QUIET_SECONDS") or 2)
REST_S = int(os.environ.get("TEST_REST_SECONDS") or 40)
# The nodes share this machine's processors.
SHARING = {"HIGHWATER_CORES": "1", "HIGHWATER_PIN_CORES": "false", "HIGHWATER_IDLE": "sleep",
           "HIGHWATER_LOG_FORMAT": "human"}
# Partitions, and the share of the data. They do not divide evenly among four nodes.
STORED = {"large": (6, 0.6), "medium": (10, 0.3), "small": (7, 0.1)}
BYTES_RATIO_MAX = 1.2
NODES = (1, 2, 3, 4)


class JavaProducer(needs.Need):
    """The test cannot download it from inside its private network."""

    def provide(self) -> None:
        java()


def on_hosts(args: Namespace, directory: Path, hosts: Hosts) -> SeededCluster:
    guide = (binary.ROOT / "docs" / "cluster.md").read_text()
    configuration = directory / "highwater.toml"
    configuration.write_text(re.findall(r"```toml\n(.*?)```", guide, re.DOTALL)[0])

    def launch(number: int, data_dir: Path) -> Node:
        command = [*hosts.enter(f"n{number}"), args.binary, "serve", "-c", configuration]
        environment = SHARING | {"HIGHWATER_DATA_DIR": str(data_dir)}
        return Node(command, f"n{number}:9092", environment=environment)

    return SeededCluster(args.binary, directory, launch)


def balance_with(cluster: SeededCluster, number: int) -> None:
    cluster.start(number)
    cluster.run("cluster", "balancer", "--wait", limit_s=300)


def restart_in_turn(cluster: SeededCluster, hosts: Hosts) -> None:
    for number in NODES:
        cluster.run("cluster", "maintain", number, "--wait")
        cluster[number].stop()
        hosts.halt(f"n{number}")
        cluster.start(number)
        cluster.run("cluster", "resume", number)


def restart_at_once(cluster: SeededCluster, hosts: Hosts) -> None:
    for number in NODES:
        cluster[number].kill()
        hosts.halt(f"n{number}")
    cluster.start(*NODES)
    cluster.run("cluster", "balancer", "--wait")


def require_balance(cluster: SeededCluster) -> None:
    cluster.require_even(*STORED)
    sizes = [it["size_bytes"] for it in cluster.json("cluster", "log-dirs")]
    print(f"  bytes, most over least: {max(sizes) / min(sizes):.2f}")
    assert len(sizes) == len(NODES) and max(sizes) <= BYTES_RATIO_MAX * min(sizes), sizes


def require_stored(topic: Topic, producer: Producer) -> None:
    stored = [topic.read(partition) for partition in range(topic.partitions)]
    for record in producer.told().records:
        assert not record.error, f"{topic.name}: {record}"
        assert int(stored[record.partition][record.offset]) == record.due_ns, record
    print(f"{topic.name}: {len(producer.told().records)} records sent, acknowledged and read")


def grow(cluster: SeededCluster, hosts: Hosts, producers: Any) -> None:
    def step(name: str, do: Callable[..., object], *arguments: object) -> None:
        began = time.monotonic()
        waits = during(producers, do, *arguments)
        p99 = ", ".join(f"{client} {waited_ms(it, 99):.1f} ms" for client, it in waits.items())
        print(f"{name}: {time.monotonic() - began:.1f} s; p99 {p99}", flush=True)

    time.sleep(QUIET_S)
    step("quiet", time.sleep, QUIET_S)
    step("join", balance_with, cluster, 4)
    require_balance(cluster)
    step("quiet", time.sleep, QUIET_S)
    cluster.lose_disk(2)
    step("new disk", balance_with, cluster, 2)
    require_balance(cluster)
    cluster.lose_disk(3)
    hosts.halt("n3")
    step("new host", balance_with, cluster, 3)
    require_balance(cluster)
    step("new addresses in turn", restart_in_turn, cluster, hosts)
    step("new addresses at once", restart_at_once, cluster, hosts)
    view = cluster.json("top")
    assert [bool(it["cores"]) for it in view["nodes"]] == [True] * len(NODES), view["problems"]
    before = cluster.json("cluster", "balancer")["moves_started"]
    step("rest", time.sleep, REST_S)
    after = cluster.json("cluster", "balancer")
    assert after["moves_started"] == before, json.dumps(after)


@pytest.mark.gate
@pytest.mark.needs(needs.ROOT_USER, needs.PRIVATE_NETWORK, needs.IP)
@pytest.mark.needs(*needs.JAVA_TOOLS, JavaProducer())
@pytest.mark.timeout(1800 + REST_S)
def test_growing(args: Namespace, directory: Path) -> None:
    programs = {"librdkafka": librdkafka, "java": java}
    hosts, batch = Hosts(), record_batch([os.urandom(1024)] * 512)
    with on_hosts(args, directory, hosts) as cluster:
        cluster.start(1, 2, 3)
        for name, (partitions, share) in STORED.items():
            times = round(share * (STORED_MIB << 20) / partitions / len(batch))
            Topic(args.binary, cluster, name, partitions).write(batch, times)
        topics = {name: Topic(args.binary, cluster, name, 8) for name in programs}
        with contextlib.ExitStack() as stack:
            producers = {name: stack.enter_context(Producer(program, topics[name]))
                         for name, program in programs.items()}
            grow(cluster, hosts, producers)
        # Reading one partition at a time is uneven load, and this reader follows no new leader.
        cluster.run("cluster", "balancer", "off")
        for name, producer in producers.items():
            require_stored(topics[name], producer)
