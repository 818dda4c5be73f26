"""The scenarios of `cluster`, and one run of any of them."""

import contextlib
import json
import random
from dataclasses import dataclass, field, replace

from clusters import replicas
from matrix.clocks import Clocks
from matrix.cluster_disk_faults import DamageFaults, ReplaceFaults
from matrix.cluster_faults import (
    AFTER_PAUSE_S, SHAPES, ClockFaults, DelayFaults, LinkFaults, MoveFaults, NodeFaults,
    PauseFaults, ResponseFaults, Rotation, split,
)
from histories import files
from histories.analysis import analyse
from histories.logs import sends
from histories.totals import totals
from kit import procedures
from kit.checks import FAILURES, reason
from kit.cluster import NODES, Cluster, Place
from kit.network import CLIENTS_HOST, Network
from kit.waiting import until
from clusters.node_losses import WAYS, OnDisks, loss_of
from recording.clients import Clients
from recording.programs import SHORT_LIVED
from matrix.relay import Relay

TOPIC, PARTITIONS, GROUP = "orders", 4, "desk"
# As small as it may be, so that segments are begun and closed during the faults.
SEGMENT_BYTES = 1 << 20
ROLES = ("producer", "producer", "producer", "reader", "member", "member")
SHORT_LIVED_ROLES = (SHORT_LIVED, SHORT_LIVED, "producer", "reader", "member")
# A new group would wait for more members.
SETS = ("group_initial_rebalance_delay_ms=0",)
# The watchdog of a paused node closes its connections, and clients then often reconnect to the
# leader as well. A paused machine has no running watchdog either.
PAUSE_SETS = ("watchdog=false",)
# Nodes and the relay run before clients, as if on machines of their own. Otherwise the clients'
# many threads make leases expire on a busy machine, and their retries keep it that way.
PRIORITY = ("nice", "-n", "-10")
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
    has_pauses: bool = False
    # Short-lived producers, whose responses are delayed by a relay.
    is_short_lived: bool = False
    nodes: int = NODES
    replication_factor: int = NODES

    def disks(self):
        """What gives each node a file system of its own, where a fault needs that."""
        are_needed = any(issubclass(WAYS[way], OnDisks) for way in self.ways)
        return loss_of("stall" if are_needed else "kill", self.nodes)

    def kinds(self, cluster, network, clocks, relay):
        """The faults, for a cluster that runs."""
        if self.has_pauses:
            return [PauseFaults(cluster, relay, TOPIC)]
        kinds = [self.disk_faults(cluster)] if self.disk_faults else []
        if self.ways:
            kinds.append(NodeFaults([loss_of(way, self.nodes) for way in self.ways], cluster))
        if self.shapes:
            kinds.append(LinkFaults(network, self.shapes, self.is_lossy))
        if self.has_delays:
            kinds.append(DelayFaults(network))
        if relay:
            kinds.append(ResponseFaults(relay))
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
    "pause": Scenario(
        "all nodes but one leader pause for about a second; responses are delayed",
        has_pauses=True, is_short_lived=True,
    ),
    "five-pause": Scenario(
        "as `pause`", has_pauses=True, is_short_lived=True, nodes=5, replication_factor=5
    ),
    "five-rf3": Scenario(
        "nodes are killed, stopped, paused or partitioned; responses are delayed",
        ways=("kill", "leave", "stop"), shapes=(*SHAPES, split), is_short_lived=True, nodes=5,
    ),
    "five-rf5": Scenario(
        "nodes are killed, lose power, are paused or partitioned; responses are delayed",
        ways=("kill", "power", "stop"), shapes=(*SHAPES, split), is_short_lived=True, nodes=5,
        replication_factor=5,
    ),
}
# Names that --scenario accepts for several scenarios.
GROUPS = {
    "all": list(SCENARIOS),
    SHORT_LIVED: [name for name, scenario in SCENARIOS.items() if scenario.is_short_lived],
}


@dataclass
class Result:
    """What one run came to."""

    scenario: str
    seed: int
    operations: int = 0
    acknowledged: int = 0
    unknown: int = 0
    faults: dict = field(default_factory=dict)
    new_disks: int = 0
    anomalies: dict = field(default_factory=dict)
    # Lost, duplicated and reordered records.
    totals: dict = field(default_factory=dict)
    # Short-lived producers.
    producers: int = 0
    legal: dict = field(default_factory=dict)
    lag_s: float = 0
    failure: str = ""

    def judge(self, history):
        """Counts what is in a history, and finds what is wrong with it."""
        self.operations = sum(one["type"] == "invoke" for one in history)
        for operation in history:
            if operation["type"] != "invoke":
                acknowledged = [one.is_acknowledged for one in sends(operation)]
                self.producers += operation.get("new-producer?", False)
                self.acknowledged += acknowledged.count(True)
                self.unknown += acknowledged.count(False)
        analysis = analyse(history)
        self.anomalies = {name: len(cases) for name, cases in analysis.anomalies.items()}
        self.totals = totals(analysis)
        self.legal = {name: len(cases) for name, cases in analysis.legal.items()}
        self.lag_s = analysis.lag_ns_max / 1e9
        if analysis.anomalies:
            first = {name: cases[0] for name, cases in analysis.anomalies.items()}
            self.failure = f"anomalies, one of each class: {json.dumps(first)}"
        elif given_up := [one for one in history if one.get("new-producer?") and "error" in one]:
            # Their time limit outlasts the faults, so the broker has rejected a batch for good.
            self.failure = f"{len(given_up)} short-lived producers gave up, one: {given_up[0]}"


def use(args, scenario, cluster, rotation, directory, seed):
    """The history of clients of a cluster that has these faults."""
    create = ("topic", "create", TOPIC, "--partitions", PARTITIONS)
    segments = ("--config", f"segment.bytes={SEGMENT_BYTES}")
    factor = ("--replication-factor", scenario.replication_factor)
    procedures.command(cluster, *create, *factor, *segments)
    common = {
        "bootstrap-server": cluster.address, "topic": TOPIC, "partitions": PARTITIONS,
        "group": GROUP, "acks": args.acks,
    }
    roles = SHORT_LIVED_ROLES if scenario.is_short_lived else ROLES
    with Clients(directory, roles, args.clients, seed, common) as clients:
        until(clients.are_at_work, "all clients have sent or read records", BEGIN_LIMIT_S, 0.25)
        rotation.run(args.seconds)
        clients.check()
        procedures.wait_until_whole(cluster)
        clients.stop()
        clients.audit()
        return clients.history(rotation.notes)


def join(cluster: Cluster, node: int, place: Place) -> None:
    """Adds a node to a running cluster. Only three nodes can found one."""
    data_dir = cluster.data_dirs[0].with_name(str(node))
    words = ("--data-dir", data_dir, "--node-id", node, "--address", place.peer_address)
    procedures.command(cluster, "cluster", "join", *words)
    cluster.nodes[node] = cluster.stack.enter_context(cluster.begin(node, place, data_dir))
    cluster.data_dirs.append(data_dir)


@contextlib.contextmanager
def started(args, directory, scenario, seed):
    """A cluster, and the rotation of the faults that it can have."""
    clocks = Clocks(directory) if scenario.has_clocks else None
    sets = (*SETS, *PAUSE_SETS) if scenario.has_pauses else SETS
    with contextlib.ExitStack() as stack:
        network = stack.enter_context(Network(scenario.nodes))
        places = [replace(one, prefix=(*PRIORITY, *one.prefix)) for one in network.places()]
        relay = None
        if scenario.is_short_lived:
            relay = stack.enter_context(Relay(f"{network.subnet}.{CLIENTS_HOST}", places, PRIORITY))
            places = relay.places()
        places = clocks.places(places) if clocks else places

        def make(where):
            return Cluster(args.binary, where, sets=sets, places=places[:NODES])

        cluster = stack.enter_context(stack.enter_context(scenario.disks()).start(make, directory))
        for node, place in enumerate(places[NODES:], NODES + 1):
            join(cluster, node, place)
        if scenario.nodes > NODES:
            procedures.wait_until_whole(cluster)
        kinds = scenario.kinds(cluster, network, clocks, relay)
        pace = {"step_s": AFTER_PAUSE_S, "nothing_share": 0} if scenario.has_pauses else {}
        rotation = Rotation(kinds, random.Random(seed), **pace)
        try:
            yield cluster, rotation
        finally:
            (directory / "faults.log").write_text(rotation.told(), encoding="utf-8")
            (directory / "nodes.log").write_text(cluster.said(LINES_KEPT), encoding="utf-8")


def run(args, directory, name, seed):
    """One run; `directory` has its history, and what nodes and clients said."""
    result, scenario = Result(name, seed), SCENARIOS[name]
    try:
        with started(args, directory, scenario, seed) as (cluster, rotation):
            history = use(args, scenario, cluster, rotation, directory, seed)
            result.faults, result.new_disks = rotation.counts(), len(rotation.new_disks())
            files.write(history, directory)
            result.judge(history)
            replicas.wait_until_equal(cluster, TOPIC, scenario.replication_factor)
            cluster.stop()
            replicas.compare(cluster, TOPIC, PARTITIONS, scenario.replication_factor)
    except FAILURES as failure:
        result.failure = result.failure or reason(failure)
    return result
