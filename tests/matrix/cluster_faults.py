"""What happens to a cluster while clients use it: a mix of faults that changes every few seconds.

A mix has one fault or several: nodes are taken away in one of the ways of `node_losses`, packets
between them get lost or are late, responses are delayed, clocks jump, partitions move. One in four
is none at all: what was wrong before shows when everything is well again. After the last one
everything is given back.
"""

import contextlib
import itertools
import random
import signal
import subprocess
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor

from kit import commands, kafka
from kit.cluster import NODES, Cluster
from kit.network import CLIENTS
from matrix.relay import Relay

NOTHING_SHARE = 0.25
STEP_S = (0.5, 4)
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


class Faults:
    """A kind of them."""

    # For each disk that had to be replaced, why.
    new_disks = ()

    def begin(self, rng):
        """Its name and what it does, or None when it can do nothing now."""
        raise NotImplementedError

    def end(self):
        """The mix is over, whether this kind was in it or not."""

    def settle(self):
        """The last mix is over."""


class NodeFaults(Faults):
    """Nodes that are gone for a while: one of them half of the time, else some or all."""

    def __init__(self, losses, cluster):
        self.losses, self.cluster = losses, cluster
        self.taken = None
        # Nodes that were killed are ready when they hear each other: nobody waits for that.
        self.pool, self.returning = ThreadPoolExecutor(1), None

    def begin(self, rng):
        """What it does, or None when nodes are still on their way back."""
        if self.returning and not self.returning.done():
            return None
        self.settle()
        ids = list(self.cluster.nodes)
        for node in ids:
            assert self.cluster[node].is_running(), f"node {node} has ended by itself"
        loss = rng.choice(self.losses)
        count = 1 if rng.random() < 0.5 else rng.choice(ids)
        nodes = sorted(rng.sample(ids, count))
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


class LinkFaults(Faults):
    """Packets between nodes get lost: all of them on some links, or some on all links."""

    def __init__(self, network, shapes, is_lossy):
        self.network, self.shapes, self.is_lossy = network, shapes, is_lossy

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

    def __init__(self, network):
        self.network, self.delays = network, contextlib.ExitStack()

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

    def __init__(self, relay: Relay) -> None:
        self.relay = relay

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

    def __init__(self, cluster: Cluster, relay: Relay, topic: str) -> None:
        self.cluster, self.relay, self.topic = cluster, relay, topic

    def leaders(self) -> list[int]:
        """The leader of each partition that has one, as node 1 sees it."""
        with contextlib.suppress(OSError), self.cluster[1].connect() as connection:
            return [node for node in kafka.leaders(connection, self.topic).values() if node > 0]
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

    def __init__(self, clocks):
        self.clocks = clocks

    def begin(self, rng):
        node = rng.choice(NODE_IDS)
        ahead_s = rng.randint(-JUMP_S_MAX, JUMP_S_MAX)
        self.clocks.set(node, ahead_s)
        return "clock", f"that of node {node} by {ahead_s} s"

    def end(self):
        for node in NODE_IDS:
            self.clocks.set(node, 0)


class MoveFaults(Faults):
    """Partitions get other replicas, more or fewer, while everybody uses them."""

    def __init__(self, cluster, topic, partitions):
        self.cluster, self.topic, self.partitions = cluster, topic, partitions

    def move(self, limit_s, partition, nodes, *more):
        words = ("partition", "move", self.topic, partition, "--to", ",".join(map(str, nodes)))
        return commands.run(
            self.cluster.binary, *words, *more, address=self.cluster.address, limit_s=limit_s
        )

    def begin(self, rng):
        """What it does, or None when nobody can decide on that now."""
        partition = rng.randrange(self.partitions)
        nodes = rng.sample(NODE_IDS, rng.choice(NODE_IDS))
        with contextlib.suppress(subprocess.TimeoutExpired):
            if self.move(DECISION_LIMIT_S, partition, nodes, "--no-wait").returncode == 0:
                return "move", f"partition {partition} to nodes {', '.join(map(str, nodes))}"
        return None

    def settle(self):
        """All nodes have everything in the end."""
        for partition in range(self.partitions):
            done = self.move(MOVE_LIMIT_S, partition, NODE_IDS)
            assert done.returncode == 0, f"partition {partition} does not move back: {done.stderr}"


class Rotation:
    """Changes the mix, and notes when it did what."""

    def __init__(self, kinds, rng, step_s=STEP_S, nothing_share=NOTHING_SHARE):
        """`step_s` are the shortest and the longest duration of a mix."""
        self.kinds, self.rng, self.notes = kinds, rng, []
        self.step_s, self.nothing_share = step_s, nothing_share

    def run(self, seconds):
        deadline = time.monotonic() + seconds
        try:
            while time.monotonic() < deadline:
                self._change()
                left_s = max(deadline - time.monotonic(), self.step_s[0])
                time.sleep(min(self.rng.uniform(*self.step_s), left_s))
        finally:
            # A frozen disk, for one, would stop the end of everything else.
            self._end()
            for kind in self.kinds:
                kind.settle()
        self._note("nothing", "")

    def _end(self):
        for kind in self.kinds:
            kind.end()

    def _change(self):
        self._end()
        chosen = []
        # No run is without faults, however short it is.
        if self.kinds and (not self.notes or self.rng.random() >= self.nothing_share):
            chosen = self.rng.sample(self.kinds, self.rng.randint(1, len(self.kinds)))
        begun = [told for one in chosen if (told := one.begin(self.rng))]
        for name, told in begun or [("nothing", "")]:
            self._note(name, told)

    def _note(self, name, told):
        self.notes.append({"time": time.monotonic_ns(), "f": name, "value": told})

    def new_disks(self):
        return [why for kind in self.kinds for why in kind.new_disks]

    def told(self):
        """For people, also of a run that has come to no history."""
        lines = [f"{note['time'] / 1e9:.3f} {note['f']} {note['value']}\n" for note in self.notes]
        return "".join(lines + [f"a new disk after: {why}\n" for why in self.new_disks()])

    def counts(self):
        """How often each fault happened."""
        names = [note["f"] for note in self.notes]
        return {name: names.count(name) for name in sorted(set(names) - {"nothing"})}
