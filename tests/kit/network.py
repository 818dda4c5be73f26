"""A network of its own for each node of a cluster, so that one can be cut off from the others.

A node has two cables: one to clients, which reach it on 10.X.Y.N port 9092, and one to the other
nodes. On both of them packets can get lost, all or some, each direction for itself. That closes no
connection: nothing arrives any more, as when a switch dies. Those from other nodes can be late as
well. Needs root, and the network namespaces, nftables and tbf of Linux.
"""

import contextlib
import itertools
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

from kit import addresses, packages
from kit.cluster import Place
from kit.delay_line import delay_line
from kit.machine import run

CLIENT_PORT, PEER_PORT = 9092, 9093
# Stands where a node does, in what gets lost.
CLIENTS = "clients"
# Of the 256 addresses the upper half is for what nodes say to each other.
CLIENTS_HOST, PEERS_OFFSET = 126, 128
# One packet passes a narrow cable at once.
BURST_BYTES = 1600


class Network:
    """A context manager; nothing of it is left behind."""

    def __init__(self, nodes):
        self.nodes = range(1, nodes + 1)
        # Two runs at the same time have different ones.
        number = addresses.number("network", range(25_000))
        self.name = f"hw{number}"
        self.subnet = f"10.{100 + number % 100}.{number // 100}"
        self.clients, self.peers = f"{self.name}c", f"{self.name}p"
        # By node and whom it does not hear well, how many packets of a hundred it misses.
        self.missed = {node: {} for node in self.nodes}
        self.has_island = False
        # The nodes whose hosts are without power.
        self.silent: set[int] = set()
        self.stack = contextlib.ExitStack()

    def __enter__(self):
        with self.stack:
            for bridge in (self.clients, self.peers):
                self._make(["link", "add", bridge, "type", "bridge"], ["link", "del", bridge])
                run("ip", "link", "set", bridge, "up")
            address = f"{self.subnet}.{CLIENTS_HOST}/25"
            run("ip", "address", "add", address, "dev", self.clients)
            for node in self.nodes:
                self._connect(node)
            self.stack = self.stack.pop_all()
        return self

    def __exit__(self, *_):
        self.stack.close()

    def _make(self, words, undo):
        run("ip", *words)
        self.stack.callback(run, "ip", *undo)

    def _connect(self, node):
        space = f"{self.name}n{node}"
        self._make(["netns", "add", space], ["netns", "del", space])
        run("ip", "-n", space, "link", "set", "lo", "up")
        for bridge, host in ((self.clients, node), (self.peers, PEERS_OFFSET + node)):
            cable = f"{bridge}{node}"
            end = ["peer", "name", bridge, "netns", space]
            # A network namespace ends some time after it was deleted, and its cables with it.
            self._make(["link", "add", cable, "type", "veth", *end], ["link", "del", cable])
            run("ip", "link", "set", cable, "master", bridge, "up")
            run("ip", "-n", space, "address", "add", f"{self.subnet}.{host}/25", "dev", bridge)
            run("ip", "-n", space, "link", "set", bridge, "up")

    def route_to_other_networks(self):
        """Nodes become clients of the other networks, if the namespace around them forwards."""
        for node in self.nodes:
            route = ("route", "add", "10.0.0.0/8", "via", f"{self.subnet}.{CLIENTS_HOST}")
            run("ip", "-n", f"{self.name}n{node}", *route)

    def places(self):
        """Where the nodes of a cluster run."""
        return [
            Place(
                host=f"{self.subnet}.{node}", port=CLIENT_PORT,
                peer_address=f"{self.subnet}.{PEERS_OFFSET + node}:{PEER_PORT}",
                prefix=("ip", "netns", "exec", f"{self.name}n{node}"),
            )
            for node in self.nodes
        ]

    def bytes_between_nodes(self):
        """Sent by all nodes to others since they have cables, with the headers of packets."""
        cables = {f"{self.peers}{node}:" for node in self.nodes}
        # In a private network, sysfs still lists the interfaces of the machine.
        rows = map(str.split, Path("/proc/thread-self/net/dev").read_text().splitlines())
        return sum(int(received) for name, received, *_ in rows if name in cables)

    def lose(self, links, percent=100):
        """So much of what is sent gets lost on these links, pairs of sender and receiver, and
        nothing on all others. Clients can be senders."""
        missed = {node: {} for node in self.nodes}
        for sender, receiver in links:
            missed[receiver][sender] = percent
        for node in self.nodes:
            if missed[node] != self.missed[node]:
                self._filter(node, missed[node])
        self.missed = missed

    def power_off(self, node: int) -> None:
        """From now on the node's host sends and receives nothing. It still responds to ARP, so
        senders get no error either, as if a router stood in between."""
        self.silent.add(node)
        self._filter(node, self.missed[node])

    def power_on(self, node: int) -> None:
        """The host returns without its connections, whose closes nobody has received."""
        run("ip", "netns", "exec", f"{self.name}n{node}", "ss", "--kill", "--tcp", "--all")
        self.silent.remove(node)
        self._filter(node, self.missed[node])

    def separate(self, nodes):
        """From now on these nodes reach only each other, as behind a switch that has lost its
        uplink. Unlike `lose`, this takes effect for all of them at once."""
        island = f"{self.name}i"
        if not self.has_island:
            self._make(["link", "add", island, "up", "type", "bridge"], ["link", "del", island])
            self.has_island = True
        lines = "".join(
            f"link set {self.peers}{node} master {island if node in nodes else self.peers}\n"
            for node in self.nodes
        )
        subprocess.run(["ip", "-batch", "-"], input=lines, text=True, check=True)

    def _filter(self, node, missed):
        if shutil.which("nft") is None:
            packages.apt_install("nftables")
        rules = ["flush ruleset", "add table inet loss"]
        rules.append("add chain inet loss input { type filter hook input priority 0; }")
        if node in self.silent:
            rules.append("add rule inet loss input drop")
            rules.append("add chain inet loss output { type filter hook output priority 0; }")
            rules.append("add rule inet loss output drop")
        for sender, percent in missed.items():
            if sender == CLIENTS:
                source = f"iifname {self.clients}"
            else:
                source = f"ip saddr {self.subnet}.{PEERS_OFFSET + sender}"
            some = f"numgen random mod 100 < {percent} " if percent < 100 else ""
            rules.append(f"add rule inet loss input {source} {some}drop")
        run("ip", "netns", "exec", f"{self.name}n{node}", "nft", "; ".join(rules))

    @contextlib.contextmanager
    def delayed(self, node, kilobits_per_second, wait_ms_max):
        """What other nodes send to this one queues in front of a narrow cable; what would wait
        longer is lost. Not every kernel has netem, which delays without narrowing."""
        cable = ("dev", f"{self.peers}{node}", "root")
        queue = f"tbf rate {kilobits_per_second}kbit burst {BURST_BYTES} latency {wait_ms_max}ms"
        run("tc", "qdisc", "add", *cable, *queue.split())
        try:
            yield
        finally:
            run("tc", "qdisc", "del", *cable)

    def limit_sending(self, node: int, megabits_per_second: int, queue_ms: int) -> None:
        """From now on a node sends to all others together at this rate, as its card would."""
        # The burst holds a packet of 64 KiB, which tbf would otherwise have to segment.
        queue = f"tbf rate {megabits_per_second}mbit burst 128kb latency {queue_ms}ms"
        card = ("dev", self.peers, "root")
        run("tc", "-n", f"{self.name}n{node}", "qdisc", "replace", *card, *queue.split())

    @contextlib.contextmanager
    def distant(self, node: int, round_trip_s: float) -> Iterator[None]:
        """Puts a delay line between a node and the others. Enter it before the nodes connect,
        because TCP remembers the shortest round trip."""
        cable = f"{self.peers}{node}"
        bridge, near, far = (f"{cable}{it}" for it in "bnf")
        with delay_line(near, far, round_trip_s / 2):
            run("ip", "link", "add", bridge, "up", "type", "bridge")
            try:
                for port, master in ((near, self.peers), (far, bridge), (cable, bridge)):
                    run("ip", "link", "set", port, "master", master, "up")
                yield
            finally:
                run("ip", "link", "set", cable, "master", self.peers)
                run("ip", "link", "del", bridge)

    def links_of(self, nodes):
        """Those between each of these nodes and every other one, in both directions."""
        pairs = itertools.permutations(self.nodes, 2)
        return [pair for pair in pairs if not set(pair).isdisjoint(nodes)]
