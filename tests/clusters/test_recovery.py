"""Lost disks, wrong formats, `highwater cluster recover`, and docs/operations.md."""

import contextlib
import json
import shutil
import signal
import sys
import time
from argparse import Namespace
from collections.abc import Iterator
from pathlib import Path

import pytest

from kit import commands, machine, procedures
from kit.cluster import SETTINGS, host_of
from kit.highwater import Highwater, refused_start
from kit.waiting import until

pytestmark = pytest.mark.middle

ALL = (1, 2, 3)
SETS = (*SETTINGS, "offsets_topic_partitions=2", "group_initial_rebalance_delay_ms=0")
LIMIT_S = 30
# Several election timeouts: nodes that are going to found a cluster have done so by then.
FOUNDING_S = 2


class Machines:
    """Data directories with one cluster id, and the processes that run on them."""

    def __init__(self, binary: str, directory: Path) -> None:
        self.binary, self.directory, self.port = binary, directory, machine.free_ports()
        self.cluster_id = commands.output(binary, "cluster", "random-id").strip()
        self.running: dict[int, Highwater] = {}

    @property
    def address(self) -> str:
        return ",".join(node.address for node in self.running.values())

    def data(self, node: int) -> Path:
        return self.directory / str(node)

    def peer(self, node: int) -> str:
        return f"{host_of(node)}:{self.port + 1}"

    def command(self, *words: object, at: int | None = None, stdin: str = "") -> str:
        address = self.running[at].address if at else self.address
        return commands.output(self.binary, *words, address=address, stdin=stdin)

    def prepare(self, node: int, *words: object, at: int | None = None) -> None:
        """Empties a node's directory, and runs a command that formats it."""
        shutil.rmtree(self.data(node), ignore_errors=True)
        place = ("--data-dir", self.data(node), "--node-id", node)
        said = self.command("cluster", *words, *place, at=at)
        assert f"--cluster-id {self.cluster_id}" in said, said

    def format(self, *nodes: int, voters: tuple[int, ...] = ALL) -> None:
        listed = ",".join(f"{voter}@{self.peer(voter)}" for voter in voters)
        for node in nodes:
            self.prepare(node, "format", "--cluster-id", self.cluster_id, "--voters", listed)

    def join(self, *nodes: int, at: int) -> None:
        for node in nodes:
            self.prepare(node, "join", "--address", self.peer(node), at=at)
        self.start(*nodes)

    def recover(self, node: int, *words: object) -> dict:
        said = self.command("cluster", "recover", "--data-dir", self.data(node), "--json", *words)
        return json.loads(said)

    def launch(self, *nodes: int) -> None:
        for node in nodes:
            self.running[node] = Highwater(
                self.binary, self.data(node), port=self.port, host=host_of(node), sets=SETS,
                cores=1 + node % 2, words=("--node-id", node, "--cluster-id", self.cluster_id),
                ready=lambda _: None,
            )

    def logs(self, text: str, *nodes: int) -> None:
        for node in nodes:
            self.running[node].line(lambda line: text in line, LIMIT_S, f"log {text!r}")

    def start(self, *nodes: int) -> None:
        self.launch(*nodes)
        self.logs("ready on", *nodes)

    def stay_unready(self, *nodes: int) -> None:
        time.sleep(FOUNDING_S)
        for node in nodes:
            assert self.running[node].is_running(), f"node {node} has ended"
            assert not any("ready on" in it for it in self.running[node].log), f"node {node} serves"

    def kill(self, *nodes: int) -> None:
        for node in nodes:
            self.running.pop(node).kill()

    def stop(self, *nodes: int) -> None:
        for node in nodes:
            self.running.pop(node).stop()

    def topics(self, at: int) -> list[str]:
        return [it["name"] for it in json.loads(self.command("topic", "list", "--json", at=at))]

    def produce(self, topic: str, *values: str, at: int | None = None) -> None:
        self.command("produce", topic, stdin="".join(f"{it}\n" for it in values), at=at)

    def consume(self, topic: str, *words: str, at: int | None = None) -> list[str]:
        return self.command("consume", topic, "--from-beginning", "-e", *words, at=at).splitlines()

    def found(self) -> None:
        """A cluster of three, with two records that a group has read."""
        self.format(*ALL)
        self.start(*ALL)
        self.command("topic", "create", "orders", "--partitions", 1)
        self.produce("orders", "a", "b")
        assert self.consume("orders", "-g", "readers") == ["a", "b"]
        procedures.wait_until_whole(self)


@contextlib.contextmanager
def machines(args: Namespace, directory: Path) -> Iterator[Machines]:
    lab = Machines(args.binary, directory)
    try:
        yield lab
    except BaseException:
        for node, process in lab.running.items():
            print(f"-- node {node}\n{process.output.tail()}", file=sys.stderr)
        raise
    finally:
        lab.kill(*lab.running)


def test_a_member_rejects_an_empty_or_foreign_directory(args: Namespace, directory: Path) -> None:
    with machines(args, directory) as lab:
        sets = [f"cluster_id={lab.cluster_id}"]
        refused_start(args.binary, lab.data(1), "is not formatted", "mounted", sets=sets)
        Highwater(args.binary, lab.data(1)).stop()
        refused_start(args.binary, lab.data(1), "belongs to cluster", lab.cluster_id, sets=sets)
        lab.format(1, voters=(1,))
        with Highwater(args.binary, lab.data(1), sets=SETS) as node:
            node.line(lambda line: "cluster_id is not set" in line, LIMIT_S, "warn")


def test_nodes_with_different_voters_reject_each_other(args: Namespace, directory: Path) -> None:
    with machines(args, directory) as lab:
        lab.format(1, voters=(1,))
        lab.format(2, 3)
        lab.start(1)
        lab.command("topic", "create", "of-one")
        lab.launch(2, 3)
        lab.logs("was formatted with the voters", *ALL)
        lab.stay_unready(2, 3)
        lab.kill(1)
        lab.logs("ready on", 2, 3)
        lab.start(1)
        lab.logs("a different history", *ALL)
        assert (lab.topics(1), lab.topics(2)) == (["of-one"], [])


def test_reformatted_nodes_never_mix_with_a_survivor(args: Namespace, directory: Path) -> None:
    with machines(args, directory) as lab:
        lab.found()
        lab.kill(2, 3)
        lab.format(2, 3)
        # The survivor hangs, then it responds.
        lab.running[1].process.send_signal(signal.SIGSTOP)
        lab.launch(2, 3)
        lab.stay_unready(2, 3)
        lab.running[1].process.send_signal(signal.SIGCONT)
        lab.logs("node 1 rejects this node", 2, 3)
        lab.kill(1)
        lab.stay_unready(2, 3)
        # Nothing tells processes that start while it is down that it exists.
        lab.stop(2, 3)
        lab.start(2, 3)
        lab.launch(1)
        lab.logs("a different history", *ALL)
        lab.stay_unready(1)
        assert lab.topics(2) == []
        lab.kill(*ALL)
        lab.recover(1, "--execute")
        lab.start(1)
        assert lab.consume("orders") == ["a", "b"]


def contents(directory: Path) -> dict[Path, tuple[int, int]]:
    return {it: (it.stat().st_size, it.stat().st_mtime_ns) for it in directory.rglob("*")}


def test_a_survivor_is_recovered_and_new_nodes_join_it(args: Namespace, directory: Path) -> None:
    with machines(args, directory) as lab:
        lab.found()
        procedures.place_topic(lab, "elsewhere", [2, 3])
        lab.produce("elsewhere", "lost")
        words = ("cluster", "recover", "--data-dir", lab.data(1), "--execute")
        assert "in use" in commands.output(args.binary, *words, code=1)
        lab.kill(1)
        lab.produce("orders", "lost")
        lab.kill(2, 3)

        before = contents(lab.data(1))
        report = lab.recover(1)
        refusal = commands.output(args.binary, *words, "--yes", code=1)
        assert "1 partition " in refusal and "elsewhere-0" in refusal, refusal
        assert "pass --accept-loss" in refusal, refusal
        assert contents(lab.data(1)) == before, "the dry run or the refusal has written"
        losses = {it["topic"]: it["may_lose"] for it in report["partitions"]}
        assert (losses["orders"], losses["elsewhere"]) == ("newest", "all"), report
        assert report["removed_nodes"] == [2, 3] and not report["executed"], report
        lab.recover(1, "--execute", "--accept-loss")
        assert "highwater serve" in lab.command(*words, "--accept-loss"), "it can be repeated"
        lab.start(1)
        lab.produce("orders", "c")
        lab.produce("elsewhere", "new")
        assert lab.consume("orders", "-g", "readers") == ["c"]

        # The old disks come back after all.
        lab.launch(2, 3)
        lab.logs("a different history", *ALL)
        assert lab.consume("orders", at=1) == ["a", "b", "c"]
        lab.kill(2, 3)

        lab.join(2, 4, at=1)
        lab.command("partition", "balance", "--replication-factor", 3)
        procedures.wait_until_whole(lab)
        voters = "the metadata voters have changed"
        until(lambda: sum(voters in it for it in lab.running[1].log) >= 2, "three nodes vote")
        lab.kill(1)
        lab.produce("orders", "d")
        assert lab.consume("orders") == ["a", "b", "c", "d"]
        assert lab.consume("elsewhere") == ["new"]
        assert lab.consume("orders", "-g", "readers") == ["d"]
        commands.verify_undamaged(args.binary, lab.data(1))


def test_a_cluster_is_restored_from_backups(args: Namespace, directory: Path) -> None:
    def back_up(node: int) -> None:
        machine.run("cp", "-a", lab.data(node), directory / f"backup-{node}")

    def restore(backup: int) -> None:
        shutil.rmtree(lab.data(backup))
        machine.run("cp", "-a", directory / f"backup-{backup}", lab.data(backup))

    with machines(args, directory) as lab:
        lab.found()
        lab.stop(*ALL)
        for node in ALL:
            back_up(node)
        lab.start(*ALL)
        lab.produce("orders", "after the backup")
        lab.kill(*ALL)

        for node in ALL:
            restore(node)
        lab.start(*ALL)
        lab.produce("orders", "c")
        assert lab.consume("orders") == ["a", "b", "c"]
        lab.kill(*ALL)

        # From one node's backup, on a machine with another address.
        restore(2)
        lab.recover(2, "--address", lab.peer(5), "--execute")
        lab.start(2)
        lab.join(1, 3, at=2)
        lab.command("partition", "balance", "--replication-factor", 3)
        procedures.wait_until_whole(lab)
        lab.produce("orders", "d")
        assert lab.consume("orders") == ["a", "b", "d"]
        assert lab.consume("orders", "-g", "readers") == ["d"]
