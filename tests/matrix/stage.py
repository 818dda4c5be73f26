"""The cluster fixture: starts the clusters of a cell, with what its faults need around them."""

import contextlib
import os
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from clusters.node_losses import OnDisks
from kit import bucket, hosts, machine, procedures
from kit.cluster import NODES, Cluster, Nodes, Place, host_of, loopback_places
from kit.highwater import Highwater
from kit.network import CLIENTS_HOST, Network
from kit.secure_clients import ClientCluster
from matrix.clocks import Clocks
from matrix.relay import Relay
from suite import needs
from tail.slow_device import Controls, slow_volume

# Nodes and the relay run before clients, as if on machines of their own. Otherwise the clients'
# many threads make leases expire on a busy machine, and their retries keep it that way.
PRIORITY = ("nice", "-n", "-10")
# A new group would wait for more members.
SETTINGS = ("group_initial_rebalance_delay_ms=0",)
SLOW_NODE, SLOW_WRITE_S = NODES, 0.1


@dataclass(frozen=True)
class Shape:
    """What a cluster is like."""

    # A single node is a standalone node.
    nodes: int = NODES
    replication_factor: int = NODES
    shards: int = 1
    # One for each node.
    racks: Sequence[str] = ()
    # TLS, SCRAM and ACLs. Only for one cluster of a stage: three nodes of two shards, on loopback.
    is_secure: bool = False
    # "directory" or "s3". The clusters of a stage share it.
    bucket: str | None = None
    # The release that the nodes start with, instead of the binary under test.
    release: Any = None
    settings: tuple[str, ...] = ()
    # Whether each node has a network, a file system, a wall clock or a relay of its own.
    has_network: bool = False
    has_disks: bool = False
    has_clocks: bool = False
    has_relay: bool = False
    # Whether each node has a second file system for its journal.
    has_journal_drives: bool = False
    # Whether each write of `SLOW_NODE` takes `SLOW_WRITE_S`, once the cluster has formed.
    has_slow_drive: bool = False

    @property
    def is_private(self) -> bool:
        """Whether it changes mounts or routes."""
        return self.has_network or self.has_disks or self.has_journal_drives or self.has_slow_drive

    @property
    def short_segment_ms(self) -> int:
        """For a load that needs many segments. A slow drive could not create them as often."""
        return 10_000 if self.has_slow_drive else 500

    def needs(self) -> list[needs.Need]:
        found = [self.release] if self.release else []
        if self.is_private:
            found += [needs.ROOT_USER, needs.PRIVATE_NETWORK, needs.IP]
            found.append(needs.Package("nft", "nftables"))
        if self.has_clocks:
            found.append(needs.Package("faketime", "faketime"))
        if self.is_secure:
            found.append(needs.OPENSSL)
        if self.bucket == "s3":
            found += [needs.ROOT_USER, *needs.SEAWEEDFS]
        return found


@dataclass
class Site:
    """A cluster, and the means to disturb it."""

    name: str
    cluster: Any = None
    network: Any = None
    clocks: Any = None
    relay: Any = None


class Standalone(Nodes):
    """A standalone node in the form of a cluster."""

    def __init__(self, binary: Path, directory: Path, shards: int, sets: list[str]) -> None:
        self.binary, self.shards, self.sets = binary, shards, sets
        super().__init__(directory, [None])

    def begin(self, _node: int, _place: None, data_dir: Path) -> Highwater:
        return Highwater(self.binary, data_dir, cores=self.shards, sets=self.sets)


class Stage(contextlib.ExitStack):
    """Owns all that a cell starts. Faults reach each of its `sites`."""

    def __init__(self, binary: Path, directory: Path, shape: Shape) -> None:
        super().__init__()
        self.binary, self.directory, self.shape = binary, directory, shape
        self.sites: list[Site] = []
        self.bucket: Any = None

        if shape.is_private:
            assert hosts.MARKER in os.environ, "this changes mounts and routes"
            machine.run("ip", "link", "set", "lo", "up")
            machine.run("mount", "-t", "tmpfs", "none", "/run")
            # A mirror fetches from a cluster in another subnet.
            Path("/proc/sys/net/ipv4/ip_forward").write_text("1")

        if shape.bucket == "s3":
            self.bucket = self.enter_context(bucket.seaweedfs(directory))
        elif shape.bucket:
            self.bucket = bucket.Directory(directory / "bucket")

    def start(self, name: str, shape: Shape | None = None) -> Any:
        """Starts a cluster, by default of the stage's shape."""
        shape = shape or self.shape
        site, directory = Site(name), self.directory / name
        directory.mkdir()
        sets = [*SETTINGS, *shape.settings, *(self.bucket.settings() if shape.bucket else ())]
        binary = shape.release.binary if shape.release else self.binary
        places = self._places(site, shape, directory)
        if shape.has_disks:
            self.enter_context(OnDisks("disks", shape.nodes)).mount(directory)
        drive = self._slow_drive(directory) if shape.has_slow_drive else None

        if shape.is_secure:
            # Workloads read metrics without credentials.
            sets += ["ops_tls=false", "ops_login=false"]
            site.cluster = ClientCluster(binary, directory, sets)
            site.cluster.site.allow("ANONYMOUS", "describe", "--cluster")
        elif shape.nodes == 1:
            site.cluster = Standalone(binary, directory, shape.shards, sets)
        else:
            founders = places[:NODES]
            site.cluster = Cluster(binary, directory, shape.shards, sets, founders, shape.racks)
        self.enter_context(site.cluster)
        for node, place in enumerate(places[NODES:], NODES + 1):
            join(site.cluster, node, place)
        procedures.wait_until_whole(site.cluster)
        if drive:
            drive.delay_s = SLOW_WRITE_S

        self.sites.append(site)
        return site.cluster

    def _places(self, site: Site, shape: Shape, directory: Path) -> list[Place]:
        places = loopback_places(machine.free_ports(), shape.nodes)
        if shape.has_network:
            site.network = self.enter_context(Network(shape.nodes))
            site.network.route_to_other_networks()
            places = [replace(it, prefix=(*PRIORITY, *it.prefix)) for it in site.network.places()]
        if shape.has_relay:
            host = f"{site.network.subnet}.{CLIENTS_HOST}" if site.network else host_of(1)
            site.relay = self.enter_context(Relay(host, places, PRIORITY if site.network else ()))
            places = site.relay.places()
        if shape.has_clocks:
            site.clocks = Clocks(directory)
            places = site.clocks.places(places)
        if shape.has_journal_drives:
            places = self._with_journal_drives(places, directory / "journals")
        return places

    def _with_journal_drives(self, places: list[Place], drives: Path) -> list[Place]:
        drives.mkdir()
        self.enter_context(OnDisks("journals", len(places))).mount(drives)
        return [
            replace(place, prefix=(*place.prefix, "env", f"HIGHWATER_JOURNAL_DIR={drives}/{node}"))
            for node, place in enumerate(places, 1)
        ]

    def _slow_drive(self, directory: Path) -> Controls:
        volume, controls = self.enter_context(slow_volume(directory, "ext4"))
        (volume / "data").mkdir()
        (directory / str(SLOW_NODE)).symlink_to(volume / "data")
        return controls


def join(cluster: Cluster, node: int, place: Place) -> None:
    """Adds a node to a running cluster. Only three nodes can found one."""
    data_dir = cluster.data_dirs[0].with_name(str(node))
    words = ("--data-dir", data_dir, "--node-id", node, "--address", place.peer_address)
    procedures.command(cluster, "cluster", "join", *words)
    cluster.nodes[node] = cluster.stack.enter_context(cluster.begin(node, place, data_dir))
    cluster.data_dirs.append(data_dir)
