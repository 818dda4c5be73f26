"""The kinds of fault that `cell` injects into a cluster while clients use it.

Nodes are taken away in one of the ways of `node_losses`, packets between them get lost or are late,
responses are delayed, clocks jump, partitions move, clients are killed, the bucket fails.
"""

import contextlib
import itertools
import random
import signal
import subprocess
import time
from collections.abc import Iterator, Sequence
from functools import partial
from typing import NamedTuple

from clusters.node_losses import Silence, loss_of
from kit import commands, kafka, messages, procedures
from kit.cluster import NODES
from kit.network import CLIENTS
from matrix.stage import SLOW_NODE

LOSS_PERCENT = (5, 40)
# Less than the load needs, and waits on both sides of the time after which others lead.
KILOBITS_PER_SECOND, DELAY_MS_MAX = (50, 500), (100, 1500)
# A record from more than an hour ahead would be refused, as Kafka does.
JUMP_S_MAX = 3_000
DECISION_LIMIT_S, MOVE_LIMIT_S = 2, 60
# Longer than a leader's lease.
PAUSE_S = (0.9, 1.4)
# Before a pause new producers connect. After it they send to a leader that accepts records again.
BEFORE_PAUSE_S, AFTER_PAUSE_S = 0.7, (1, 1.5)
NODE_IDS = range(1, NODES + 1)
# `cluster status` rightly fails with these while the bucket is down.
OUTAGE_CONDITIONS = {"bucket-failing", "checkpoint-stale", "bucket-outage-fills-disk"}


def alone(rng, ids):
    node = rng.choice(ids)
    return f"node {node} is alone", [pair for pair in every_link(ids) if node in pair]


def bridge(rng, ids):
    node, *others = rng.sample(ids, len(ids))
    left, right = others[::2], others[1::2]
    return f"only node {node} hears both {left} and {right}", links_between(left, right)


def split(rng: random.Random, ids: Sequence[int]) -> tuple[str, list]:
    nodes = rng.sample(ids, len(ids))
    majority, minority = nodes[::2], nodes[1::2]
    return f"{minority} are partitioned from {majority}", links_between(minority, majority)


def deaf(rng, ids):
    node = rng.choice(ids)
    return f"node {node} hears no other", [pair for pair in every_link(ids) if pair[1] == node]


def mute(rng, ids):
    node = rng.choice(ids)
    return f"no other hears node {node}", [pair for pair in every_link(ids) if pair[0] == node]


def one_way(rng, ids):
    sender, receiver = rng.choice(every_link(ids))
    return f"node {receiver} does not hear node {sender}", [(sender, receiver)]


def ring(rng, ids):
    nodes = rng.sample(ids, len(ids))
    pairs = list(zip(nodes, [*nodes[1:], nodes[0]], strict=True))
    return f"each of {nodes} does not hear the one before it", pairs


def apart(_, ids):
    return "no node hears another one", every_link(ids)


def without_clients(rng, ids):
    node = rng.choice(ids)
    return f"node {node} does not hear clients", [(CLIENTS, node)]


def every_link(ids):
    return list(itertools.permutations(ids, 2))


def links_between(left: list[int], right: list[int]) -> list[tuple[int, int]]:
    return [*itertools.product(left, right), *itertools.product(right, left)]


SHAPES = (alone, bridge, deaf, mute, one_way, ring, apart, without_clients)


class Fault(NamedTuple):
    name: str
    told: str
    # The node whose partitions need other leaders.
    absent: int | None = None
    # The only activity of the load that has to go on. By default all have to.
    activity: str | None = None


class Faults:
    """A kind of them, at one `stage.Site`."""

    def __init__(self, site, load):
        self.site, self.load = site, load
        self.cluster, self.network, self.relay = site.cluster, site.network, site.relay

    def tolerated(self, _rng):
        """Begins and yields each `Fault` during which the load has to make progress. The caller
        ends it, and waits for a healthy cluster before it takes the next."""
        return ()

    def begin(self, _rng):
        """Joins a mix. Returns its name and what it does, or None when it can do nothing now."""

    def end(self):
        """The mix is over, whether this kind was in it or not."""

    def settle(self):
        """The last mix of a round is over."""


class NodeFaults(Faults):
    """Nodes that are gone for a while: one of them half of the time, else some or all."""

    def __init__(self, site, load, ways):
        super().__init__(site, load)
        self.losses = [loss_of(way, len(self.cluster.nodes)) for way in ways]
        self.taken = None
        # Nodes that were killed are ready when they hear each other: nobody waits for that.
        self.pool, self.returning = load.pool, None

    def tolerated(self, rng):
        if len(self.cluster.nodes) >= NODES:
            node = rng.choice(list(self.cluster.nodes))
            yield Fault(*self.take(rng.choice(self.losses), [node]), absent=node)

    def begin(self, rng):
        """What it does, or None when nodes are still on their way back."""
        if self.returning and not self.returning.done():
            return None
        self.settle()
        ids = list(self.cluster.nodes)
        count = 1 if rng.random() < 0.5 else rng.choice(ids)
        return self.take(rng.choice(self.losses), sorted(rng.sample(ids, count)))

    def take(self, loss, nodes):
        for node, server in self.cluster.nodes.items():
            assert server.is_running(), f"node {node} has ended by itself:\n{server.output.tail()}"
        for node in nodes:
            loss.take(self.cluster, node)
        self.taken = loss, nodes
        return loss.how, f"nodes {', '.join(map(str, nodes))}"

    def end(self):
        if self.taken:
            loss, nodes = self.taken
            self.taken = None
            self.returning = self.pool.submit(loss.give_back, self.cluster, nodes)

    def settle(self):
        """Waits until all are back; fails if one does not come."""
        if self.returning:
            self.returning.result()


class SilentHosts(NodeFaults):
    """Hosts lose power. Each is away once in every round, so that every role is hit."""

    def __init__(self, site, load):
        super().__init__(site, load, ["power"])
        self.losses = [Silence(self.network, self.losses[0])]

    def tolerated(self, rng):
        for node in rng.sample(NODE_IDS, NODES):
            yield Fault(*self.take(self.losses[0], [node]), absent=node)


class RoleKills(NodeFaults):
    """Kills the nodes of each role in turn. Its mixes are those of any kills."""

    def __init__(self, site, load, roles):
        super().__init__(site, load, ["kill"])
        self.roles = roles

    def nodes_of(self, role, rng):
        """A `follower` is a node that leads the fewest partitions of the first topic."""
        ids = list(self.cluster.nodes)
        if role == "all":
            return ids

        with self.cluster[1].connect() as connection:
            if role == "controller":
                return [messages.call(connection, "Metadata", 4, topics=[])["controller_id"]]
            leaders = list(kafka.leaders(connection, self.load.topics[0].name).values())
        if role == "leader":
            return [rng.choice([node for node in ids if node in leaders])]

        fewest = min(map(leaders.count, ids))
        return [rng.choice([node for node in ids if leaders.count(node) == fewest])]

    def tolerated(self, rng):
        for role in self.roles:
            nodes = self.nodes_of(role, rng)
            name, told = self.take(self.losses[0], nodes)
            if role == "all":
                # Progress is only possible after the restart.
                self.end()
                self.settle()
                yield Fault(name, f"{told}, restarted")
            else:
                yield Fault(name, f"{told} ({role})", absent=nodes[0])


class KillsBesideSlowDrive(NodeFaults):
    """Kills each node with a fast drive, so that elections and commits need the slow one."""

    def kill(self, node: int, role: str) -> Fault:
        name, told = self.take(self.losses[0], [node])
        return Fault(name, f"{told} ({role})", absent=node)

    def controller(self) -> int:
        with self.cluster[1].connect() as connection:
            return int(kafka.quorum_leader(connection))

    def tolerated(self, _rng: random.Random) -> Iterator[Fault]:
        while (controller := self.controller()) == SLOW_NODE:
            yield self.kill(SLOW_NODE, "slow controller")
        yield self.kill(controller, "controller")

        (other,) = set(NODE_IDS) - {SLOW_NODE, controller}
        yield self.kill(other, "the other fast node")


class Upgrade(NodeFaults):
    """A rolling upgrade to the binary under test, which is then made final."""

    def __init__(self, site, load):
        super().__init__(site, load, ["leave"])

    def tolerated(self, _rng):
        new = self.load.stage.binary
        if self.cluster.binary == new:
            return
        for node, server in self.cluster.nodes.items():
            self.take(self.losses[0], [node])
            server.binary = new
            yield Fault("upgrade", f"node {node}", absent=node)

        # The controller may still have to hear of the last start.
        self.cluster.binary = new
        finalise = partial(procedures.command, self.cluster, "cluster", "upgrade")
        yield Fault("finalise", self.cluster[1].attempt(finalise, "upgrade").strip())


class ClientFaults(Faults):
    """A client's process is killed and restarted."""

    def begin(self, rng):
        # One that has not worked since its last start would have nothing to lose.
        working = [program for program in self.load.programs if program.has_worked()]
        if not working:
            return None
        program = rng.choice(working)
        program.kill()
        program.start()
        return "client-kill", program.name


class LinkFaults(Faults):
    """Packets between nodes get lost: all of them on some links, or some on all links."""

    def __init__(self, site, load, shapes=SHAPES, is_lossy=False):
        super().__init__(site, load)
        self.shapes, self.is_lossy = shapes, is_lossy

    def tolerated(self, rng):
        if self.is_lossy:
            self.network.lose(every_link(self.network.nodes), LOSS_PERCENT[0])
            yield Fault("loss", f"{LOSS_PERCENT[0]} % of all packets between nodes")
        else:
            node = rng.choice(self.network.nodes)
            self.network.lose(self.network.links_of([node]))
            yield Fault("partition", f"node {node} is alone", absent=node)

    def begin(self, rng):
        if self.is_lossy and rng.random() < 0.5:
            percent = rng.randint(*LOSS_PERCENT)
            self.network.lose(every_link(self.network.nodes), percent)
            return "loss", f"{percent} % of all packets between nodes"
        told, links = rng.choice(self.shapes)(rng, self.network.nodes)
        self.network.lose(links)
        return "partition", told

    def end(self):
        self.network.lose([])


class DelayFaults(Faults):
    """Some nodes or all hear late what the others say."""

    def __init__(self, site, load):
        super().__init__(site, load)
        self.delays = contextlib.ExitStack()

    def begin(self, rng):
        nodes = sorted(rng.sample(NODE_IDS, rng.choice(NODE_IDS)))
        rate, wait_ms = rng.randint(*KILOBITS_PER_SECOND), rng.randint(*DELAY_MS_MAX)
        for node in nodes:
            self.delays.enter_context(self.network.delayed(node, rate, wait_ms))
        return "delay", f"up to {wait_ms} ms at {rate} kbit/s to nodes {', '.join(map(str, nodes))}"

    def end(self):
        self.delays.close()


class ResponseFaults(Faults):
    """The responses of some nodes or all are delayed until the mix ends."""

    def begin(self, rng: random.Random) -> tuple[str, str]:
        ids = list(self.relay.targets)
        nodes = sorted(rng.sample(ids, rng.choice(ids)))
        self.relay.delay(nodes)
        return "late-responses", f"of nodes {', '.join(map(str, nodes))}"

    def end(self) -> None:
        self.relay.delay([])


class PauseFaults(Faults):
    """All nodes but one leader pause for about a second, while responses to producers are delayed.

    That leader loses its lease, rejects batches, and accepts batches again, all before a producer
    sees the first response. This kind mixes with no others.
    """

    def leaders(self) -> list[int]:
        """The leader of each partition that has one, as node 1 sees it."""
        topic = self.load.topics[0].name
        with contextlib.suppress(OSError), self.cluster[1].connect() as connection:
            return [node for node in kafka.leaders(connection, topic).values() if node > 0]
        return []

    def begin(self, rng: random.Random) -> tuple[str, str]:
        ids = list(self.cluster.nodes)
        time.sleep(BEFORE_PAUSE_S)
        leader, pause_s = rng.choice(self.leaders() or ids), rng.uniform(*PAUSE_S)
        followers = [self.cluster[node].process for node in ids if node != leader]
        self.relay.delay(ids)
        try:
            for follower in followers:
                follower.send_signal(signal.SIGSTOP)
            time.sleep(pause_s)
        finally:
            for follower in followers:
                follower.send_signal(signal.SIGCONT)
        return "pause", f"all nodes but {leader} were paused for the last {pause_s:.1f} s"

    def end(self) -> None:
        self.relay.delay([])


class ClockFaults(Faults):
    """Wall clocks that jump, and jump back."""

    def begin(self, rng):
        node = rng.choice(NODE_IDS)
        ahead_s = rng.randint(-JUMP_S_MAX, JUMP_S_MAX)
        self.site.clocks.set(node, ahead_s)
        return "clock", f"that of node {node} by {ahead_s} s"

    def end(self):
        for node in NODE_IDS:
            self.site.clocks.set(node, 0)


class MoveFaults(Faults):
    """Partitions get other replicas, more or fewer, while everybody uses them."""

    def __init__(self, site, load):
        super().__init__(site, load)
        self.places = [(topic, it) for topic in load.topics for it in range(topic.partitions)]
        self.moved = set()

    def move(self, place, nodes, *more, limit_s=MOVE_LIMIT_S):
        self.moved.add(place)
        topic, partition = place
        words = (topic.name, str(partition), "--to", ",".join(map(str, nodes)))
        commands.output(self.cluster.binary, "partition", "move", *words, *more,
                        address=self.cluster.address, limit_s=limit_s)
        return Fault("move", " ".join(words))

    def tolerated(self, rng):
        yield self.move(rng.choice(self.places), rng.sample(NODE_IDS, 2))

    def begin(self, rng):
        """What it does, or None when nobody can decide on that now."""
        nodes = rng.sample(NODE_IDS, rng.choice(NODE_IDS))
        with contextlib.suppress(subprocess.TimeoutExpired, AssertionError):
            return self.move(rng.choice(self.places), nodes, "--no-wait", limit_s=DECISION_LIMIT_S)
        return None

    def settle(self):
        """Each partition gets its number of replicas back."""
        for topic, partition in sorted(self.moved):
            self.move((topic, partition), NODE_IDS[: topic.replication_factor])
        self.moved.clear()


class BucketFaults(Faults):
    """The S3 store is down, or fails some requests and loses some responses."""

    def outage(self):
        self.load.stage.bucket.proxy.is_down = True
        # A reader that has fallen behind the local start needs the bucket, but no producer does.
        return Fault("outage", "of the bucket", activity="written")

    def errors(self):
        self.load.stage.bucket.proxy.failing = 0.05
        return Fault("errors", "of the bucket")

    def tolerated(self, rng):
        yield self.outage()
        yield self.errors()

        fault, kills = self.outage(), NodeFaults(self.site, self.load, ["kill"])
        kill = next(kills.tolerated(rng))
        kills.end()
        kills.settle()
        procedures.wait_until_whole_except(self.cluster, OUTAGE_CONDITIONS)
        yield fault._replace(told=f"with a kill and restart of {kill.told}")

        fault, moves = self.errors(), MoveFaults(self.site, self.load)
        move = next(moves.tolerated(rng))
        moves.settle()
        yield fault._replace(told=f"with a move of {move.told} and back")

    def begin(self, rng):
        return rng.choice((self.outage, self.errors))()

    def end(self):
        self.load.stage.bucket.proxy.is_down = False
        self.load.stage.bucket.proxy.failing = 0
