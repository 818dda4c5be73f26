"""Runs an example: parses the options, starts the brokers, reports the result and cleans up."""

import argparse
import contextlib
import itertools
import signal
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any

from harness import java
from harness.client import Client, Record, partitions_with_gaps
from harness.java import Java
from harness.killer import Killer
from kit import binary, checks, commands, machine, waiting
from kit.cluster import NODES, Cluster
from kit.highwater import Dev
from kit.secure_clients import ClientCluster
from kit.server import Server

LIMIT_S = 180
POLL_S = 0.5
# Longer than the `segment.ms` of the examples' compacted topics, so that each round rolls them.
ROUND_S = 1.1


def require_equal(what: str, found: object, expected: object) -> None:
    """Fails with the first difference."""
    if isinstance(found, dict) and isinstance(expected, dict):
        for key in sorted(found.keys() | expected.keys()):
            require_equal(f"{what}, key {key}", found.get(key), expected.get(key))
    if isinstance(found, list) and isinstance(expected, list) and found != expected:
        for index, items in enumerate(itertools.zip_longest(found, expected)):
            require_equal(f"{what}, item {index} of {len(found)}", *items)
    assert found == expected, f"{what}: found {found!r}, expected {expected!r}"


class Example:
    """One run. `client` is connected to the broker or cluster under test."""

    def __init__(self, args: argparse.Namespace, directory: Path) -> None:
        self.args, self.directory = args, directory
        self.began = time.monotonic()
        self.stack = contextlib.ExitStack()
        self.killer: Killer | None = None
        # Their last output is shown after a failure.
        self.servers: dict[str, Server] = {}

    def say(self, text: str) -> None:
        print(f"[{time.monotonic() - self.began:3.0f}s] {text}", flush=True)

    def connect(self, topics: Sequence[str], groups: Sequence[str]) -> None:
        """Starts Highwater, or reserves the example's names on the cluster of --bootstrap."""
        if self.args.bootstrap:
            self.client = Client(self.args.binary, self.args.bootstrap)
            taken = (self.client.topics() & {*topics}) | (self.client.groups() & {*groups})
            assert not taken, f"the example needs names that are in use: {', '.join(sorted(taken))}"
            self.stack.callback(self._delete, topics, groups)
        elif self.args.nodes == 1 and not self.args.secure:
            dev = Dev(self.args.binary, environment={"TMPDIR": str(self.directory)})
            self.servers["highwater dev"] = self.stack.enter_context(dev)
            self.client = Client(self.args.binary, dev.address)
        else:
            cluster = self.stack.enter_context(self._cluster())
            self.killer = self.stack.enter_context(Killer(cluster))
            self.client = Client(self.args.binary, cluster.address)
        self.say(f"the bootstrap servers are {self.client.address}")

    @contextlib.contextmanager
    def _cluster(self) -> Iterator[Cluster]:
        start: Any = ClientCluster if self.args.secure else Cluster
        with start(self.args.binary, self.directory / "nodes") as cluster:
            self.servers |= {f"node {node}": server for node, server in cluster.nodes.items()}
            yield cluster
        for data_dir in cluster.data_dirs:
            commands.verify_undamaged(self.args.binary, data_dir)

    def _delete(self, topics: Sequence[str], groups: Sequence[str]) -> None:
        self.client.run("topic", "delete", *topics, "--if-exists", "--yes")

        def are_deleted() -> bool:
            # A group cannot be deleted until the sessions of its members have expired.
            for group in self.client.groups() & {*groups}:
                commands.run(self.args.binary, "group", "delete", group, "-b", self.client.address)
            return not self.client.groups() & {*groups}

        waiting.until(are_deleted, "the example's groups are deleted", LIMIT_S, POLL_S)

    def start_java(self, name: str, *arguments: object) -> Java:
        program = self.stack.enter_context(Java(name, self.directory, *arguments))
        self.servers[name] = program
        return program

    def _check_processes(self) -> None:
        if self.killer:
            self.killer.check()
        for name, server in self.servers.items():
            if isinstance(server, Java) and not server.is_running():
                code = server.process.returncode
                assert code in server.CODES, f"{name} exited with code {code}"

    def wait(self, what: str, holds: Callable[[], object]) -> None:
        """Waits for a condition; fails early if a program has crashed."""

        def poll() -> object:
            self._check_processes()
            return holds()

        waiting.until(poll, what, LIMIT_S, POLL_S)

    def rounds(self, count: int) -> Iterator[None]:
        """Paces a load: `count` rounds, and on three nodes more until each node was killed."""
        # The restart that is under way may follow a kill from before the first round.
        restarts = self.killer.restarts + NODES + 1 if self.killer else 0
        while count > 0 or (self.killer and self.killer.restarts < restarts):
            self._check_processes()
            yield
            time.sleep(ROUND_S)
            count -= 1

    def wait_until_cleaned(self, client: Client, topic: str) -> None:
        """Waits until the background cleaner has removed records from every partition."""
        used = {partition for partition, end in client.ends(topic).items() if end}
        assert used, f"{topic} is empty"
        self.wait(
            f"every partition of {topic} has gaps in its offsets",
            lambda: partitions_with_gaps(client.read(topic)) == used,
        )

    def clean(self, topic: str) -> list[Record]:
        """Checks that a topic without writers gets compacted, and returns the remaining records."""
        self.wait_until_cleaned(self.client, topic)
        # Apache Kafka has no such request, and never cleans the active segment.
        if not self.args.bootstrap:
            self.client.run("topic", "compact", topic)
        records, written = self.client.read(topic), sum(self.client.ends(topic).values())
        assert len(records) < written, f"{topic} still has all its {written} records"
        # After a kill, the new leader may not have copied the result of the last pass yet.
        if not self.args.bootstrap and not self.killer:
            require_equal(f"records of {topic}", len(records), len({it.key for it in records}))
        self.say(f"{topic} is compacted: {len(records)} of {written} records remain")
        return records


def options(description: str | None) -> argparse.Namespace:
    parser = checks.parser(description)
    binary.add_option(parser)
    where = parser.add_mutually_exclusive_group()
    where.add_argument(
        "--nodes", type=int, choices=(1, NODES), default=1,
        help="1: `highwater dev` (default); 3: a cluster whose nodes are killed in turn",
    )
    where.add_argument(
        "--bootstrap", metavar="HOST:PORT", help="use a running Highwater or Kafka cluster instead"
    )
    where.add_argument("--secure", action="store_true", help="as --nodes 3, with SASL_SSL and ACLs")
    parser.add_argument("--keep", action="store_true", help="keep the directory with the logs")
    return parser.parse_args()


def main(
    description: str | None, run: Callable[[Example], None], topics: Sequence[str],
    groups: Sequence[str],
) -> None:
    """`topics` and `groups` are all that the example creates on the cluster under test."""
    args = options(description)
    # SIGTERM unwinds the stack like Ctrl-C, so that no child process is left behind.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    java.fetch()
    with machine.directory("example", keep=args.keep) as directory:
        example = Example(args, directory)
        if args.keep:
            example.say(f"configuration and logs are in {directory}")
        try:
            with example.stack:
                example.connect(topics, groups)
                run(example)
        except KeyboardInterrupt:
            sys.exit(130)
        except checks.FAILURES as failure:
            for name, server in example.servers.items():
                print(f"-- last output of {name}\n{server.output.tail(30)}", file=sys.stderr)
            sys.exit(f"FAILED: {checks.reason(failure)}")
    example.say(f"passed, with {example.killer.restarts} kills" if example.killer else "passed")
