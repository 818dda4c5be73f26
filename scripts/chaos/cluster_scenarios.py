"""The scenarios of `cluster`, and one run of any of them."""

import contextlib
import json
import random
from dataclasses import dataclass, field

import replicas
from clocks import Clocks
from cluster_disk_faults import DamageFaults, ReplaceFaults
from cluster_faults import (
    SHAPES, ClockFaults, DelayFaults, LinkFaults, MoveFaults, NodeFaults, Rotation,
)
from histories import files
from histories.analysis import analyse
from histories.logs import polls, sends
from kit import procedures
from kit.checks import FAILURES, reason
from kit.cluster import Cluster
from kit.waiting import until
from node_losses import WAYS, OnDisks, loss_of
from recording.clients import Clients

TOPIC, PARTITIONS, GROUP = "orders", 4, "desk"
# As small as it may be, so that segments are begun and closed during the faults.
SEGMENT_BYTES = 1 << 20
ROLES = ("producer", "producer", "producer", "reader", "member", "member")
# A new group would wait for more members.
SETS = ("group_initial_rebalance_delay_ms=0",)
BEGIN_LIMIT_S = 120
# Of what each node said.
LINES_KEPT = 1000


@dataclass
class Scenario:
    """Which faults its mixes are made of."""

    about: str
    ways: tuple = ()
    shapes: tuple = ()
    is_lossy: bool = False
    has_delays: bool = False
    has_clocks: bool = False
    has_moves: bool = False
    # One of `cluster_disk_faults`.
    disk_faults: type | None = None

    def disks(self):
        """What gives each node a file system of its own, where a fault needs that."""
        are_needed = any(issubclass(WAYS[way], OnDisks) for way in self.ways)
        return loss_of("stall" if are_needed else "kill")

    def kinds(self, cluster, network, clocks):
        """The faults, for a cluster that runs."""
        kinds = [self.disk_faults(cluster)] if self.disk_faults else []
        if self.ways:
            kinds.append(NodeFaults([loss_of(way) for way in self.ways], cluster))
        if self.shapes:
            kinds.append(LinkFaults(network, self.shapes, self.is_lossy))
        if self.has_delays:
            kinds.append(DelayFaults(network))
        if self.has_clocks:
            kinds.append(ClockFaults(clocks))
        # Behind the others: in the end partitions can move back.
        if self.has_moves:
            kinds.append(MoveFaults(cluster, TOPIC, PARTITIONS))
        return kinds


SCENARIOS = {
    "healthy": Scenario("no faults"),
    "kill": Scenario("nodes are killed, one or more at once", ways=("kill",)),
    "power": Scenario(
        "nodes lose power, one or more at once, and what was not synced is gone", ways=("power",)
    ),
    "leave": Scenario("nodes are stopped in good order, one or more at once", ways=("leave",)),
    "standstill": Scenario("nodes stand still (SIGSTOP)", ways=("stop",)),
    "partition": Scenario("nodes do not hear each other, or clients", shapes=SHAPES),
    "loss": Scenario(
        "packets between nodes get lost, some or all, or are late", shapes=SHAPES, is_lossy=True,
        has_delays=True,
    ),
    "disk": Scenario(
        "disks take nothing for a while, are slow, or full", ways=("stall", "slow", "full")
    ),
    "clock": Scenario(
        "wall clocks jump, and nodes are killed", ways=("kill",), has_clocks=True
    ),
    "move": Scenario(
        "partitions get other replicas, and nodes are killed", ways=("kill",), has_moves=True
    ),
    "everything": Scenario(
        "all of the above but late packets", ways=tuple(way for way in WAYS if way != "cut"),
        shapes=SHAPES, is_lossy=True, has_clocks=True, has_moves=True,
    ),
    "replace": Scenario(
        "a node comes back with an empty disk, or with an old image", disk_faults=ReplaceFaults
    ),
    "damage": Scenario(
        "any files of one node, running or killed, get flipped bits or are cut",
        disk_faults=DamageFaults,
    ),
}


@dataclass
class Result:
    """What one run came to."""

    scenario: str
    seed: int
    operations: int = 0
    acknowledged: int = 0
    unknown: int = 0
    read: int = 0
    faults: dict = field(default_factory=dict)
    new_disks: int = 0
    anomalies: dict = field(default_factory=dict)
    legal: dict = field(default_factory=dict)
    lag_s: float = 0
    failure: str = ""

    def judge(self, history):
        """Counts what is in a history, and finds what is wrong with it."""
        self.operations = sum(one["type"] == "invoke" for one in history)
        for operation in history:
            if operation["type"] != "invoke":
                acknowledged = [one.is_acknowledged for one in sends(operation)]
                self.acknowledged += acknowledged.count(True)
                self.unknown += acknowledged.count(False)
                self.read += sum(len(pairs) for _, pairs in polls(operation))
        analysis = analyse(history)
        self.anomalies = {name: len(cases) for name, cases in analysis.anomalies.items()}
        self.legal = {name: len(cases) for name, cases in analysis.legal.items()}
        self.lag_s = analysis.lag_ns_max / 1e9
        if analysis.anomalies:
            first = {name: cases[0] for name, cases in analysis.anomalies.items()}
            self.failure = f"anomalies, one of each class: {json.dumps(first)}"


def use(args, cluster, rotation, directory, seed):
    """The history of clients of a cluster that has these faults."""
    create = ("topic", "create", TOPIC, "--partitions", PARTITIONS)
    segments = ("--config", f"segment.bytes={SEGMENT_BYTES}")
    procedures.command(cluster, *create, *segments)
    common = {
        "bootstrap-server": cluster.address, "topic": TOPIC, "partitions": PARTITIONS,
        "group": GROUP, "acks": args.acks,
    }
    with Clients(directory, ROLES, args.clients, seed, common) as clients:
        until(clients.are_at_work, "all clients have sent or read records", BEGIN_LIMIT_S)
        rotation.run(args.seconds)
        clients.check()
        procedures.wait_until_whole(cluster)
        clients.stop()
        clients.audit()
        return clients.history(rotation.notes)


@contextlib.contextmanager
def started(args, directory, scenario, seed):
    """A cluster, and the rotation of the faults that it can have."""
    network, disks = loss_of("cut"), scenario.disks()
    clocks = Clocks(directory) if scenario.has_clocks else None

    def make(where, places):
        places = clocks.places(places) if clocks else places
        return Cluster(args.binary, where, sets=SETS, places=places)

    def make_there(where):
        return network.start(make, where)

    with network, disks, disks.start(make_there, directory) as cluster:
        rotation = Rotation(scenario.kinds(cluster, network.network, clocks), random.Random(seed))
        try:
            yield cluster, rotation
        finally:
            (directory / "faults.log").write_text(rotation.told(), encoding="utf-8")
            (directory / "nodes.log").write_text(cluster.said(LINES_KEPT), encoding="utf-8")


def run(args, directory, name, seed):
    """One run; `directory` has its history, and what nodes and clients said."""
    result = Result(name, seed)
    try:
        with started(args, directory, SCENARIOS[name], seed) as (cluster, rotation):
            history = use(args, cluster, rotation, directory, seed)
            result.faults, result.new_disks = rotation.counts(), len(rotation.new_disks())
            files.write(history, directory)
            result.judge(history)
            replicas.wait_until_equal(cluster, TOPIC)
            cluster.stop()
            replicas.compare(cluster, TOPIC, PARTITIONS)
    except FAILURES as failure:
        result.failure = result.failure or reason(failure)
    return result
