"""Consumers read the replica in their own rack, and get every record once, in order, when that one
or the leader is killed meanwhile.

Three nodes in a rack each, and a partition with a replica on all of them. librdkafka, Kafka's Java
consumer and `highwater consume` stand in the rack of a follower. Metrics say who served them.
kcat is not among them: the librdkafka of today's distributions stays with a replica that is gone
for up to five minutes.
"""

import contextlib
import json
import subprocess
import sys
from pathlib import Path

import pytest

from clients import install
from kafka_tools.side import java
from kafka_tools.step import TOOLS
from kit import commands
from kit.cluster import NODES, Cluster
from kit.numbered_lines import NumberedLines
from kit.operations import get, samples, total
from kit.waiting import until
from suite import needs

pytestmark = [pytest.mark.gate, pytest.mark.needs(*needs.JAVA_TOOLS)]

LIBRDKAFKA = Path(__file__).resolve().parent / "librdkafka_reader.py"
TOPIC = "orders"
RACKS = ("a", "b", "c")
SELECTOR = "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector"
LINES = 5000
# Kafka's consumer finds out that its replica is gone when its request has timed out, at the latest.
LIMIT_S = 90


def consumers(cluster, rack):
    """Their commands by name; each prints one record a line, as soon as it has it."""
    console = [*java("256m"), TOOLS["console-consumer"], "--bootstrap-server", cluster.address]
    console += ["--topic", TOPIC, "--partition", "0", "--offset", "earliest"]
    python = [sys.executable, LIBRDKAFKA]
    ours = [cluster.binary, "consume", TOPIC, "-b", cluster.address, "--from-beginning"]
    return {
        "librdkafka": [*python, cluster.address, TOPIC, rack],
        "java": [*console, "--command-property", f"client.rack={rack}"],
        "highwater": [*ours, "--rack", rack],
    }


class Reader:
    """A consumer that runs until the end of the `with`."""

    def __init__(self, name, command, directory):
        self.name, self.command = name, command
        self.printed, self.said = directory / f"{name}.out", directory / f"{name}.err"

    def __enter__(self):
        with self.printed.open("w") as printed, self.said.open("w") as said:
            self.process = subprocess.Popen(
                self.command, stdin=subprocess.DEVNULL, stdout=printed, stderr=said
            )
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()

    def numbers(self):
        """What it has read, without a line that is being written."""
        whole, _, _ = self.printed.read_text().rpartition("\n")
        return list(map(int, whole.split()))

    def check(self):
        """Nothing is missing and nothing is there twice, up to what it has read last."""
        numbers = self.numbers()
        wrong = next((at for at, number in enumerate(numbers) if at != number), None)
        if wrong is not None:
            raise AssertionError(f"{self.name} read {numbers[wrong]} where {wrong} is")

    def wait_for(self, count):
        def why():
            return f"{self.name} reads {count} records, not {len(self.numbers())}: {self.told()}"

        until(lambda: len(self.numbers()) >= count, why, LIMIT_S)

    def told(self):
        return self.said.read_text()[-2000:]


def sent(node):
    """Bytes of records that a node has sent to consumers, and those of them as a follower."""
    values, _ = samples(get(node, "/metrics"))
    names = ("highwater_bytes_out_total", "highwater_follower_bytes_out_total")
    return tuple(total(values, name) for name in names)


def leader_of(cluster):
    said = commands.output(
        cluster.binary, "topic", "describe", TOPIC, "--json", address=cluster.address
    )
    return json.loads(said)["partitions"][0]["leader"]


def wait_until_whole(cluster):
    def is_whole():
        done = commands.run(cluster.binary, "cluster", "status", address=cluster.address)
        return done.returncode == 0

    until(is_whole, "all replicas are in sync", LIMIT_S)


def check_loss(cluster, load, readers, node):
    """A node is killed; everybody goes on without it, and it comes back."""
    cluster[node].kill()
    written = load.lines
    for reader in readers:
        reader.wait_for(written + LINES)
    cluster.start_again([node])
    wait_until_whole(cluster)


def check(cluster, directory):
    for words in (
        ("topic", "create", TOPIC, "--partitions", 1),
        ("config", "set", "--all-brokers", SELECTOR),
    ):
        commands.output(cluster.binary, *words, address=cluster.address)
    load = NumberedLines(cluster, TOPIC)
    with load:
        until(lambda: load.lines >= LINES, "lines are written")
    wait_until_whole(cluster)
    leader = leader_of(cluster)
    follower = leader % NODES + 1

    # `topic describe` has read records from the leader.
    before = {node: sent(one)[0] for node, one in cluster.nodes.items()}
    with contextlib.ExitStack() as stack:
        commanded = consumers(cluster, RACKS[follower - 1]).items()
        readers = [
            stack.enter_context(Reader(name, command, directory)) for name, command in commanded
        ]
        for reader in readers:
            reader.wait_for(load.lines)
        for node, one in cluster.nodes.items():
            of_all, as_follower = sent(one)
            assert of_all - before[node] == as_follower, f"node {node}"
            assert (as_follower > 0) == (node == follower)
        with load:
            check_loss(cluster, load, readers, follower)
            until(lambda: sent(cluster[follower])[1] > 0, "consumers come back to it", LIMIT_S)
            check_loss(cluster, load, readers, leader_of(cluster))
        for reader in readers:
            reader.wait_for(load.lines)
            reader.check()
            assert len(reader.numbers()) == load.lines, f"{reader.name} read more than there is"


def test_nearest_replica(args, directory):
    install.tools()
    with Cluster(args.binary, directory, racks=RACKS) as cluster:
        check(cluster, directory)
