"""Follows docs/cluster.md on hosts with names, while librdkafka and Kafka's Java client produce.

Three hosts form a cluster, a fourth joins, one loses its disk, one is replaced by a new host, and
all get new addresses, first in turn and then at once. No send may fail, and every acknowledged
record is read back. Times and latencies are printed, and not judged. Needs root.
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

from kit import binary, checks, machine
from kit.hosts import Hosts, enter_private_network
from kit.records import record_batch
from kit.seeded import Node, SeededCluster
from kit.topic import Topic
from timing.producers import Producer, during, java, librdkafka, waited_ms

# The nodes share this machine's processors.
SHARING = {"HIGHWATER_CORES": "1", "HIGHWATER_PIN_CORES": "false", "HIGHWATER_IDLE": "sleep",
           "HIGHWATER_LOG_FORMAT": "human"}
# Partitions, and the share of the data. They do not divide evenly among four nodes.
STORED = {"large": (6, 0.6), "medium": (10, 0.3), "small": (7, 0.1)}
BYTES_RATIO_MAX = 1.2
NODES = (1, 2, 3, 4)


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


def grow(args: Namespace, cluster: SeededCluster, hosts: Hosts, producers: Any) -> None:
    def step(name: str, do: Callable[..., object], *arguments: object) -> None:
        began = time.monotonic()
        waits = during(producers, do, *arguments)
        p99 = ", ".join(f"{client} {waited_ms(it, 99):.1f} ms" for client, it in waits.items())
        print(f"{name}: {time.monotonic() - began:.1f} s; p99 {p99}", flush=True)

    time.sleep(args.quiet_seconds)
    step("quiet", time.sleep, args.quiet_seconds)
    step("join", balance_with, cluster, 4)
    require_balance(cluster)
    step("quiet", time.sleep, args.quiet_seconds)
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
    step("rest", time.sleep, args.rest_seconds)
    after = cluster.json("cluster", "balancer")
    assert after["moves_started"] == before, json.dumps(after)


def main() -> None:
    parser = checks.parser(__doc__)
    binary.add_option(parser)
    parser.add_argument("--mebibytes", type=int, default=1024, help="stored before the join")
    parser.add_argument("--quiet-seconds", type=int, default=15)
    parser.add_argument("--rest-seconds", type=int, default=600, help="in which nothing may move")
    args = parser.parse_args()
    programs = {"librdkafka": librdkafka, "java": java}
    for install in programs.values():
        install()
    enter_private_network()
    hosts, batch = Hosts(), record_batch([os.urandom(1024)] * 512)
    with machine.directory("growing") as directory, on_hosts(args, directory, hosts) as cluster:
        cluster.start(1, 2, 3)
        for name, (partitions, share) in STORED.items():
            times = round(share * (args.mebibytes << 20) / partitions / len(batch))
            Topic(args.binary, cluster, name, partitions).write(batch, times)
        topics = {name: Topic(args.binary, cluster, name, 8) for name in programs}
        with contextlib.ExitStack() as stack:
            producers = {name: stack.enter_context(Producer(program, topics[name]))
                         for name, program in programs.items()}
            grow(args, cluster, hosts, producers)
        # Reading one partition at a time is uneven load, and this reader follows no new leader.
        cluster.run("cluster", "balancer", "off")
        for name, producer in producers.items():
            require_stored(topics[name], producer)


if __name__ == "__main__":
    main()
