"""`highwater serve` with the default `data_dir`, run again from another working directory."""

import os
import re
import shlex
import shutil
from argparse import Namespace
from pathlib import Path

import pytest

from kit import commands, machine
from kit.cluster import host_of
from kit.seeded import Node, SeededCluster

pytestmark = pytest.mark.middle

SMALL = {"HIGHWATER_CORES": "1", "HIGHWATER_IDLE": "sleep", "HIGHWATER_OPS_LISTEN": ""}


def serve(args: Namespace, home: Path, where: Path, address: str, *words: object) -> Node:
    where.mkdir(parents=True, exist_ok=True)
    environment = SMALL | {"HOME": str(home), "XDG_STATE_HOME": ""}
    command = [Path(args.binary).resolve(), "serve", "--listen", address, *words]
    return Node(command, address, environment=environment, before=lambda: os.chdir(where))


def topics(args: Namespace, node: Node, *create: str) -> str:
    """Lists the topics of a node that is starting, and stops it."""
    with node:
        node.logs("ready on")
        for name in create:
            commands.output(args.binary, "topic", "create", name, address=node.address)
        return commands.output(args.binary, "topic", "list", address=node.address)


def test_a_standalone_node_does_not_start_empty(args: Namespace, path: Path) -> None:
    address, first, second = f"127.0.0.1:{machine.free_port()}", path / "a", path / "b"
    data_dir = first / "highwater-data"
    topics(args, serve(args, path, first, address), "orders")

    assert f"--data-dir {data_dir}" in serve(args, path, second, address).refusal()
    assert not list(second.iterdir())
    assert "orders" in topics(args, serve(args, path, second, address, "--data-dir", data_dir))
    assert "orders" in topics(args, serve(args, path, first, address))

    # Another address is another node, and a deleted directory is a wish to start over.
    other = f"127.0.0.1:{machine.free_port()}"
    assert "orders" not in topics(args, serve(args, path, path / "c", other))
    shutil.rmtree(data_dir)
    assert "orders" not in topics(args, serve(args, path, second, address))


@pytest.mark.parametrize("has_seeds", [False, True])
def test_a_startup_on_a_copy_keeps_the_link(args: Namespace, path: Path, has_seeds: bool) -> None:
    port = machine.free_ports()
    seeds = ("--cluster-name", "prod", "--seeds", f"127.0.0.1:{port + 1}") if has_seeds else ()
    address, original = f"127.0.0.1:{port}", path / "a" / "highwater-data"
    topics(args, serve(args, path, path / "a", address, *seeds), "orders")
    copy = shutil.copytree(original, path / "drill" / "highwater-data")
    assert "orders" in topics(args, serve(args, path, copy.parent, address, *seeds))

    said = serve(args, path, path / "b", address, *seeds).refusal()
    assert str(original) in said and str(copy) in said, said
    shutil.rmtree(copy)
    for check in ((), ("--check",)):
        said = serve(args, path, path / "b", address, *seeds, *check).refusal()
        assert f"--data-dir {original}" in said, said


def test_an_absent_volume_is_no_wish_to_start_over(args: Namespace, path: Path) -> None:
    address = f"127.0.0.1:{machine.free_port()}"
    with machine.directory("volume", where="/var/tmp") as volume:
        topics(args, serve(args, path, volume, address), "orders")

    # Another node prunes the links meanwhile.
    topics(args, serve(args, path, path / "c", f"127.0.0.1:{machine.free_port()}"))
    said = serve(args, path, path / "b", address).refusal()
    assert f"{volume}/highwater-data, whose parent is missing" in said, said

    (link,) = re.findall(r"`rm (.*)`", said)
    Path(*shlex.split(link)).unlink()
    assert "orders" not in topics(args, serve(args, path, path / "b", address))


def test_a_directory_without_a_link_is_found_in_the_home(args: Namespace, path: Path) -> None:
    address = f"127.0.0.1:{machine.free_port()}"
    topics(args, serve(args, path, path, address), "orders")
    shutil.rmtree(path / ".local")
    assert f"--data-dir {path}/highwater-data" in serve(args, path, path / "b", address).refusal()


def test_a_node_without_a_home_starts_and_warns(args: Namespace, path: Path) -> None:
    node = serve(args, Path("/dev/null"), path, f"127.0.0.1:{machine.free_port()}")
    assert "orders" in topics(args, node, "orders")
    assert "cannot remember the data directory" in node.output.tail(100)


def test_a_cluster_is_not_founded_again(args: Namespace, path: Path) -> None:
    port, numbers = machine.free_ports(), (1, 2, 3)
    seeds = ",".join(f"{host_of(number)}:{port + 1}" for number in numbers)

    def launch(number: int, directory: Path, below: str = "first") -> Node:
        """All nodes share one home."""
        words = ("--cluster-name", "prod", "--seeds", seeds)
        own = f"--set=peer_address={host_of(number)}:{port + 1}"
        return serve(args, path, directory / below, f"{host_of(number)}:{port}", *words, own)

    with SeededCluster(args.binary, path, launch) as cluster:
        cluster.start(*numbers)
        cluster.run("topic", "create", "orders")
        for number in numbers:
            cluster[number].stop()

        for number in numbers:
            said = cluster.begin(number, "elsewhere").refusal()
            assert f"--data-dir {path}/{number}/first/highwater-data" in said, said

        cluster.start(*numbers)
        assert "orders" in cluster.run("topic", "list")
