"""Nodes of Highwater that form a cluster on this machine, by default each on a loopback address."""

import contextlib
import shutil
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from kit import commands, machine
from kit.highwater import Highwater

NODES = 3
SETTINGS = ("idle=sleep",)


def host_of(node):
    """Node 1 has the usual address of this machine."""
    return f"127.0.0.{node}"


@dataclass
class Place:
    """Where a node runs."""

    host: str
    port: int
    # Where the others reach it.
    peer_address: str
    # In front of the words that start it.
    prefix: tuple = ()


def loopback_places(port, nodes=NODES):
    """One for each node; the others reach it on the next port."""
    hosts = map(host_of, range(1, nodes + 1))
    return [Place(host, port, f"{host}:{port + 1}") for host in hosts]


def new_cluster_id(binary: str) -> str:
    return commands.output(binary, "cluster", "random-id").strip()


def format_nodes(binary, directories, places, cluster_id=None):
    """Makes empty directories those of the nodes 1, 2, ... of a new cluster; returns what does the
    same again for one of them, given a directory and the node's id."""
    cluster_id = cluster_id or new_cluster_id(binary)
    voters = ",".join(f"{node}@{place.peer_address}" for node, place in enumerate(places, 1))

    def format_node(directory, node):
        commands.output(
            binary, "cluster", "format", "--data-dir", directory, "--node-id", node,
            "--cluster-id", cluster_id, "--voters", voters,
        )

    for node, directory in enumerate(directories, 1):
        format_node(directory, node)
    return format_node


def all_at_once(do, nodes):
    """A node is ready once a majority has let it in: so none waits for another to be started."""
    with ThreadPoolExecutor(len(nodes)) as pool:
        return list(pool.map(do, nodes))


class Nodes:
    """The servers of a new cluster in a directory; a context manager that ends them.

    They are told by their ids: `cluster[2]`.
    """

    def __init__(self, directory, places):
        ids = range(1, len(places) + 1)
        self.data_dirs = [directory / str(node) for node in ids]
        self.nodes, self.stack = {}, contextlib.ExitStack()

        def begin(node):
            self.nodes[node] = self.begin(node, places[node - 1], self.data_dirs[node - 1])

        try:
            all_at_once(begin, ids)
        except BaseException:
            self.kill()
            raise
        self.nodes = dict(sorted(self.nodes.items()))
        for one in self.nodes.values():
            self.stack.enter_context(one)

    def begin(self, node, place, data_dir):
        """A running server."""
        raise NotImplementedError

    def __getitem__(self, node):
        return self.nodes[node]

    @property
    def address(self):
        """For clients: all nodes, any of which may be gone."""
        return ",".join(node.address for node in self.nodes.values())

    def start_again(self, nodes):
        """Nodes that have ended; returns when all serve clients."""
        all_at_once(lambda node: self.nodes[node].start_again(), nodes)

    def kill(self):
        for node in self.nodes.values():
            node.kill()

    def stop(self):
        for node in self.nodes.values():
            node.stop()

    def said(self, lines=30):
        """The last lines of every node."""
        return "\n".join(
            f"-- node {node}\n{one.output.tail(lines)}" for node, one in self.nodes.items()
        )

    def __enter__(self):
        return self

    def __exit__(self, *failure):
        return self.stack.__exit__(*failure)


class Cluster(Nodes):
    """Three Highwaters."""

    def __init__(self, binary, directory, cores=1, sets=(), places=None, racks=()):
        """`racks` are where the nodes stand, one for each."""
        self.binary, self.cores, self.sets = binary, cores, [*SETTINGS, *sets]
        self.racks = racks
        self.places = places = places or loopback_places(machine.free_ports())
        directories = [directory / str(node) for node in range(1, NODES + 1)]
        self.cluster_id = new_cluster_id(binary)
        self.format_node = format_nodes(binary, directories, places, self.cluster_id)
        super().__init__(directory, places)

    def replace_through_seeds(self, node: int) -> None:
        """Restarts all nodes with seeds, and this one on an empty directory."""
        self.stop()
        shutil.rmtree(self[node].data_dir)
        seeds = [place.peer_address for place in self.places]
        for one, own in zip(self.nodes.values(), seeds, strict=True):
            one.sets += ["cluster_name=test", f"seeds={','.join(seeds)}", f"peer_address={own}"]
        self.start_again(list(self.nodes))

    def begin(self, node, place, data_dir, cores=None):
        rack = [f"rack={self.racks[node - 1]}"] if self.racks else []
        return Highwater(
            self.binary, data_dir, sets=[*self.sets, *rack], cores=cores or self.cores,
            port=place.port, host=place.host, words=("--node-id", node),
            environment={
                "HIGHWATER_OPS_LISTEN": f"{place.host}:0", "HIGHWATER_CLUSTER_ID": self.cluster_id,
            },
            command=(*place.prefix, self.binary) if place.prefix else (),
        )
