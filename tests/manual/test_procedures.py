"""Runs the manual's code blocks as they stand, and checks the commands and options that it names.

The hosts n1 to n4 of docs/cluster.md are loopback addresses, each with its own directories, and
this program stands in for systemctl. tests/security does the same for security.md.
The nodes of a `TieredGuide` also have tiered topics, which each procedure must keep.
"""

import functools
import json
import re
import shlex
import shutil
from argparse import Namespace
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from kit import commands, pages
from kit.binary import ROOT
from kit.guide_hosts import NODES, GuideHosts
from kit.highwater import Dev
from kit.waiting import until
from tiering.tiered_history import History

pytestmark = pytest.mark.middle

DOCS = ROOT / "docs"
RECORDS = 100
LIMIT_S = 120
SERVICE = re.compile(r"systemctl (start|stop|restart) highwater +# on (.*)")


class Guide(GuideHosts):
    """An operator of the cluster guide's nodes, who works on n1."""

    def localized(self, text: str, node: int) -> str:
        text = text.replace("/var/lib/highwater", str(self.data_dir(node)))
        return super().localized(text.replace("/backup/", f"{self.path}/backup-"), node)

    def data_dir(self, node: int) -> Path:
        return self.path / f"data-{node}"

    def systemctl(self, verb: str, nodes: list[int]) -> None:
        for node in nodes:
            if verb != "start":
                self.nodes.pop(node).stop()
            if verb != "stop":
                self.start(node)
        self.wait()

    def run(self, text: str) -> str:
        printed = ""
        for line in text.splitlines():
            if service := SERVICE.fullmatch(line):
                self.systemctl(service[1], [int(it) for it in re.findall(r"\d", service[2])])
                if service[1] == "stop":
                    self.wait_until_missed()
            else:
                printed += self.shell(line)
        return printed

    def wait_until_missed(self) -> None:
        """A person types the next command after the cluster has noticed a stopped node."""
        until(lambda: "down" in self.shell("highwater cluster status || true"),
              "a node is down", LIMIT_S, 0.2)

    def read(self, page: str, heading: str) -> str:
        """Runs the blocks of a section, and returns their output."""
        return "".join(self.run(text) for _, text in pages.blocks(DOCS / page, heading))

    def set_up(self) -> None:
        (_, settings), (_, first_steps) = pages.blocks(DOCS / "cluster.md", "Set up a cluster")
        (self.path / "etc-4").mkdir()
        for node in (*NODES, 4):
            # The guide asks for peer_address on a host with several nodes.
            self.configure(node, f'{settings}peer_address = "n$ID"\nbalancer_delay_ms = 500\n')
        self.systemctl("start", list(NODES))
        self.run(first_steps)
        self.shell(f"seq {RECORDS} | highwater produce orders")

    def set_up_standalone(self) -> None:
        self.configure(1, 'data_dir = "/var/lib/highwater"\nlisten = "n1:9092"\n'
                          'ops_listen = "n1:9644"\n')
        self.systemctl("start", [1])
        self.create_orders()

    def create_orders(self) -> None:
        self.shell("export HIGHWATER_BOOTSTRAP_SERVER=n1:9092\nhighwater topic create orders\n"
                   f"seq {RECORDS} | highwater produce orders")

    def format_and_start(self, node: int, text: str) -> None:
        """Starts a node with the command that `text` prints."""
        (printed,) = re.findall(r"highwater (serve .*)", self.shell(text, node))
        self.start(node, *shlex.split(printed), "--set", f"ops_listen={self.network}{node}:9644")

    def lose_disk(self, node: int) -> None:
        self.nodes.pop(node).kill()
        shutil.rmtree(self.data_dir(node))

    def require_whole(self) -> None:
        self.nodes[1].attempt(lambda: self.shell("highwater cluster status"), "be healthy", LIMIT_S)
        stored = self.shell("highwater consume orders -o :end").split()
        assert sorted(map(int, stored)) == [*range(1, RECORDS + 1)], stored

    def replicas(self) -> list[list[int]]:
        words = ("topic", "describe", "orders", "--json")
        topic = json.loads(commands.output(self.binary, *words, address=f"{self.network}1:9092"))
        return [it["replicas"] for it in topic["partitions"]]


class TieredGuide(Guide):
    def __init__(self, binary: Path, path: Path) -> None:
        super().__init__(binary, path)
        self.history, self.address = History(path / "bucket"), f"{self.network}1:9092"

    def start(self, node: int, *words: object) -> None:
        words = words or ("serve", "--config", self.config(node))
        super().start(node, *words, *(f"--set={it}" for it in self.history.sets))

    def set_up(self) -> None:
        super().set_up()
        self.history.create(self)

    def set_up_standalone(self) -> None:
        super().set_up_standalone()
        self.history.create(self)

    def require_whole(self) -> None:
        super().require_whole()
        self.history.require_kept(self)


def test_a_cluster_grows_restarts_and_shrinks(args: Namespace, path: Path) -> None:
    with TieredGuide(args.binary, path) as guide:
        guide.set_up()
        guide.read("cluster.md", "Add a node")
        assert any(4 in it for it in guide.replicas()), guide.replicas()
        guide.read("cluster.md", "Restart a node")
        guide.read("cluster.md", "Remove a node")
        assert all(sorted(it) == [*NODES] for it in guide.replicas()), guide.replicas()
        guide.read("cluster.md", "Reassign partitions")
        assert guide.replicas()[0] == [3, 1, 2], guide.replicas()
        guide.read("cluster.md", "Throttling")
        guide.read("cluster.md", "Leaders near the producers")
        guide.read("cluster.md", "Consumers near a follower")
        guide.read("balancing.md", "Healing")
        guide.read("balancing.md", "Balancing and healing")
        guide.read("balancing.md", "What it costs")
        guide.require_whole()


def test_a_cluster_is_inspected_repaired_and_restored(args: Namespace, path: Path) -> None:
    with TieredGuide(args.binary, path) as guide:
        guide.set_up()
        guide.read("operations.md", "Corruption")
        guide.require_whole()
        guide.lose_disk(3)
        guide.wait_until_missed()
        with ThreadPoolExecutor() as pool:
            replacing = pool.submit(guide.read, "operations.md", "A lost disk")
            until(lambda: replacing.done() or all(3 not in it for it in guide.replicas()),
                  "node 3 has no replicas", LIMIT_S, 0.2)
            guide.systemctl("start", [3])
            replacing.result()
        guide.require_whole()
        guide.read("operations.md", "Back up")
        guide.history.extend(guide)
        for node in NODES:
            guide.lose_disk(node)
        (path / "backup-node-1").rename(guide.data_dir(1))
        recover, refill = pages.blocks(DOCS / "operations.md", "Recover from a survivor")
        guide.run(recover[1])
        guide.read("tiering.md", "Who writes to the bucket")
        cluster = json.loads(guide.shell("highwater cluster describe --json"))["cluster_id"]
        for node in NODES:
            guide.configure(node, f'cluster_id = "{cluster}"\n')
        guide.run(refill[1])
        guide.require_whole()
        assert all(sorted(it) == [*NODES] for it in guide.replicas()), guide.replicas()


def stages(heading: str) -> list[str]:
    """The parts of a block of cluster.md, between its comment lines."""
    ((_, text),) = pages.blocks(DOCS / "cluster.md", heading)
    return re.split(r"(?m)^# .*\n", text)


def test_a_cluster_forms_without_seeds(args: Namespace, path: Path) -> None:
    choose_id, found, join = stages("Without seeds")
    with Guide(args.binary, path) as guide:
        guide.shell(choose_id)
        for node in NODES:
            guide.format_and_start(node, found)
        guide.wait()
        guide.create_orders()
        guide.format_and_start(4, join)
        guide.wait()
        guide.require_whole()
        cluster = json.loads(guide.shell("highwater cluster describe --json"))
        assert (cluster["cluster_id"], len(cluster["brokers"])) == (guide.variables["CLUSTER"], 4)


def test_a_standalone_node_becomes_a_cluster(args: Namespace, path: Path) -> None:
    convert, replicate = stages("From a standalone node")
    with TieredGuide(args.binary, path) as guide:
        guide.set_up_standalone()
        cluster = json.loads(guide.shell("highwater cluster describe --json"))["cluster_id"]
        assert cluster in guide.shell("highwater cluster status")
        guide.variables["CLUSTER"] = cluster
        guide.systemctl("stop", [1])
        guide.format_and_start(1, convert)
        guide.wait()
        for node in NODES[1:]:
            guide.format_and_start(node, stages("Without seeds")[-1].replace("4", "$ID"))
        guide.wait()
        guide.shell(replicate)
        guide.require_whole()
        assert all(sorted(it) == [*NODES] for it in guide.replicas()), guide.replicas()


def test_a_deleted_topic_is_restored(args: Namespace, path: Path) -> None:
    with TieredGuide(args.binary, path) as guide:
        guide.set_up_standalone()
        guide.shell("highwater topic delete orders --yes")
        guide.systemctl("stop", [1])
        (entry,) = (guide.data_dir(1) / "quarantine").iterdir()
        guide.variables["ENTRY"] = entry.name
        assert entry.name in guide.read("operations.md", "Restore a deleted topic")
        guide.systemctl("start", [1])
        guide.require_whole()


def test_an_unclean_election_continues_with_the_available_log(args: Namespace, path: Path) -> None:
    with TieredGuide(args.binary, path) as guide:
        guide.set_up()
        guide.shell("highwater partition move orders 0 --to 2,3")
        guide.run("systemctl stop highwater # on n3")
        guide.shell("highwater produce orders --partition 0 --message lost")
        guide.nodes.pop(2).kill()
        guide.systemctl("start", [3])
        until(lambda: [0] == [it["partition"] for it in json.loads(
            guide.shell("highwater partition recover orders --json"))["partitions"]],
            "only partition 0 has no leader", LIMIT_S, 0.2)
        guide.read("operations.md", "Unclean election")
        guide.systemctl("start", [2])
        guide.require_whole()


def test_the_tours_run_on_one_node(args: Namespace, path: Path) -> None:
    tour = (DOCS / "cli.md").read_text(encoding="utf-8").split("## Tour\n")[1].split("\n## ")[0]
    with Dev(args.binary, "--memory") as broker, Guide(args.binary, path) as guide:
        guide.shell(f"export HIGHWATER_BOOTSTRAP_SERVER={broker.address}")
        printed = "".join(guide.read("cli.md", it) for it in re.findall(r"(?m)^### (.*)", tour))
        assert all(it in printed for it in ("coffee", "juice", '"cups"')), printed
        table = guide.read("compaction.md", "Log compaction")
        assert re.search(r"ann\s2", table) and "bob" not in table, table
        (path / "orders.txt").write_text("imported\n")
        assert "imported" in guide.read("transactions.md", "Transactions")


def test_named_commands_and_options_exist(args: Namespace) -> None:
    @functools.cache
    def help_of(*command: str) -> str:
        return str(commands.output(args.binary, *command, "--help"))

    def subcommands(*command: str) -> list[str]:
        listed = help_of(*command).partition("Commands:\n")[2].split("\n\n")[0]
        return re.findall(r"(?m)^  (\S+)", listed)

    unknown, count = [], 0
    for page in [ROOT / "README.md", *DOCS.rglob("*.md")]:
        text = page.read_text(encoding="utf-8").replace("\\\n", "")
        for line in re.findall(r"(?m)(?:^ *|^\$ |`|\| )highwater ([a-z][^`|#\n]*)", text):
            words, command = line.split(), list[str]()
            while words and words[0] in subcommands(*command):
                command.append(words.pop(0))
            if words and words[0][0].isalpha() and words[0].islower() and subcommands(*command):
                unknown.append(f"{page.name}: highwater {line}")
            options = re.findall(r"(?<!\S)--[\w-]+", line)
            unknown += [f"{page.name}: {it} in highwater {line}" for it in options
                        if not re.search(rf"{it}(?![\w-])", help_of(*command))]
            count += 1
    assert count > 100 and not unknown, "\n    ".join([f"of {count}:", *unknown])
    tour = (DOCS / "cli.md").read_text(encoding="utf-8")
    missing = [it for it in subcommands() if not re.search(rf"(`|highwater ){it}\b", tour)]
    assert set(missing) <= {"help"}, f"cli.md lacks {missing}"
