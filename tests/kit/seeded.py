"""A cluster whose nodes find each other through seeds, and what its balancer has made of it."""

import json
import shutil
import signal
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Any

from kit import commands
from kit.server import Server
from kit.waiting import until

JOIN_S = 60


class Node(Server):
    """A process that may still be waiting for its cluster."""

    NAME = "the node"

    def __init__(self, command: list[Any], address: str, **options: Any) -> None:
        self.address = address
        super().__init__(command, ready=lambda _: None, **options)

    def logs(self, text: str) -> None:
        self.line(lambda line: text in line, JOIN_S, f"log {text!r}")

    def has_joined(self) -> bool:
        return any("ready on" in line for line in self.log)

    def refusal(self, has_started: bool = False) -> str:
        """The message of a node that has to end without serving. Running cores end by an abort."""
        assert self.process.wait(JOIN_S) == (-signal.SIGABRT if has_started else 1)
        self.output.finish()
        assert not self.has_joined(), self.output.tail()
        return next(line for line in reversed(self.log) if line.startswith("highwater: "))


class SeededCluster:
    """`launch` starts a node by its number, on a directory. A context manager that kills all."""

    def __init__(self, binary: str, directory: Path, launch: Callable[..., Node]) -> None:
        self.binary, self.directory, self.launch = binary, directory, launch
        self.nodes: dict[int, Node] = {}

    def __getitem__(self, number: int) -> Node:
        return self.nodes[number]

    @property
    def address(self) -> str:
        serving = (it for it in self.nodes.values() if it.is_running() and it.has_joined())
        return ",".join(it.address for it in serving)

    def data_dir(self, number: int) -> Path:
        return self.directory / str(number)

    def begin(self, number: int, *words: object) -> Node:
        self.nodes[number] = self.launch(number, self.data_dir(number), *words)
        return self.nodes[number]

    def start(self, *numbers: int) -> None:
        for node in [self.begin(number) for number in numbers]:
            node.logs("ready on")

    def lose_disk(self, number: int) -> Path:
        """Kills a node and takes its directory away; returns where that is now."""
        self[number].kill()
        former = self.directory / f"former-{number}"
        shutil.rmtree(former, ignore_errors=True)
        return self.data_dir(number).rename(former)

    def run(self, *words: object, **options: Any) -> str:
        return commands.output(self.binary, *words, address=self.address, **options)

    def json(self, *words: object) -> Any:
        """The output, whatever the exit code."""
        done = commands.run(self.binary, *words, "--json", address=self.address)
        assert done.stdout, done.stderr
        return json.loads(done.stdout)

    def findings(self) -> str:
        return "\n".join(self.json("cluster", "status")["findings"])

    def wait_until_healthy(self) -> None:
        until(lambda: not self.findings(), self.findings, JOIN_S, 0.2)

    def partitions(self, topic: str) -> list[dict[str, Any]]:
        return self.json("topic", "describe", topic)["partitions"]

    def require_even(self, *topics: str) -> None:
        """Leaders and replicas per node differ by one at most, as Kafka's clients see them."""
        nodes = [it["id"] for it in self.json("cluster", "describe")["brokers"]]
        for topic in topics:
            partitions = self.partitions(topic)
            leaders = Counter(it["leader"] for it in partitions)
            replicas = Counter(node for it in partitions for node in it["replicas"])
            for counts in ([counter[node] for node in nodes] for counter in (leaders, replicas)):
                assert max(counts) - min(counts) <= 1, f"{topic}: {leaders}, {replicas}"

    def __enter__(self) -> "SeededCluster":
        return self

    def __exit__(self, kind: object, *_: object) -> None:
        for number, node in self.nodes.items():
            if kind is not None:
                print(f"-- node {number}\n{node.output.tail(12)}")
            node.kill()
