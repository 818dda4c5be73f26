"""librdkafka, Java and franz-go copy a topic exactly once while they and the brokers are killed.

Each copier gets BOOTSTRAP GROUP_PROTOCOL PREFIX. As a member of the group `copiers` it writes
"VALUE TRANSACTION" to `output` for each record of `input`, aborts every fifth transaction, and
prints the lines of histories/transactions.py. It gets a random group protocol at each start, so the
group keeps migrating. A copier that exits with a fatal error is restarted.
"""

import contextlib
import json
import random
import subprocess
import time
from collections import Counter
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

from histories.transactions import History, Output, anomalies
from kit import binary, checks, commands, machine, packages
from kit.cluster import Cluster
from kit.environments import TESTS
from kit.procedures import command, wait_until_whole
from kit.waiting import until
from recording.programs import HERE, JAVA_OPTIONS
from confluent_kafka import Consumer, Producer, TopicPartition

PARTITIONS = 6
SETTINGS = (
    "group_initial_rebalance_delay_ms=0", "group_session_timeout_min_ms=1000",
    "group_consumer_session_timeout_ms=2000", "group_consumer_heartbeat_interval_ms=200",
)
JAVA = packages.CACHE / "java"
PROGRAMS: dict[str, list[Any]] = {
    # -E ignores PYTHONUNBUFFERED, under which a kill could cut a line of the history short.
    "librdkafka": [TESTS.python, "-E", HERE / "copier"],
    "java": [
        "java", *JAVA_OPTIONS, "-Dorg.slf4j.simpleLogger.showDateTime=true",
        "-cp", f"{JAVA}/classes:{JAVA}/lib/*", "highwater.interop.Copier",
    ],
    "franz-go": [packages.CACHE / "go" / "franz-go", "copier"],
}


class Copier:
    def __init__(self, name: str, address: str, directory: Path) -> None:
        self.name, self.address, self.starts, self.exits = name, address, 0, 0
        self.history, self.errors = directory / f"{name}.history", directory / f"{name}.errors"
        self.start()

    def start(self) -> None:
        self.starts += 1
        words = [self.address, random.choice(("classic", "consumer")), f"{self.name}:{self.starts}"]
        with self.history.open("a") as out, self.errors.open("a") as errors:
            self.process = subprocess.Popen(PROGRAMS[self.name] + words, stdout=out, stderr=errors)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()


class Reader:
    """Of the committed records of `output`."""

    def __init__(self, config: dict[str, object]) -> None:
        self.consumer = Consumer(config | {"group.id": "none", "enable.auto.commit": False})
        self.consumer.assign([TopicPartition("output", it, 0) for it in range(PARTITIONS)])
        self.read: Output = {}

    def poll(self) -> None:
        for record in self.consumer.consume(10000, 0.02):
            if not record.error():
                number, name = record.value().decode().split()
                self.read[record.partition(), record.offset()] = int(number), name

    def has_reached(self, ends: list[dict[str, int]]) -> bool:
        self.poll()
        positions = self.consumer.position(self.consumer.assignment())
        return all(it.offset == ends[it.partition]["offset"] for it in positions)


class Pipeline:
    def __init__(self, cluster: Cluster, copiers: list[Copier]) -> None:
        self.cluster, self.copiers, self.sent = cluster, copiers, 0
        self.config: dict[str, object] = {
            "bootstrap.servers": cluster.address, "log_level": 2, "reconnect.backoff.max.ms": 500,
        }
        self.producer = Producer(self.config | {"enable.idempotence": True})
        self.live = Reader(self.config)

    def run_until(self, holds: Callable[[], bool], what: str, inputs: int = 3) -> None:
        def step() -> bool:
            for _ in range(inputs):
                self.producer.produce("input", str(self.sent), partition=self.sent % PARTITIONS)
                self.sent += 1
            self.producer.poll(0)
            self.live.poll()
            for copier in self.copiers:
                if copier.process.poll() is not None:
                    copier.exits += 1
                    copier.start()
            return holds()

        until(step, what, 90, 0)

    def wait_for_progress(self, copiers: list[Copier]) -> None:
        def size() -> int:
            return sum(it.history.stat().st_size for it in copiers)

        before, moment = size(), time.monotonic() + random.uniform(0.1, 0.5)
        what = f"a transaction of {' or '.join(it.name for it in copiers)} ends"
        self.run_until(lambda: size() > before and time.monotonic() > moment, what)

    def kill(self) -> str:
        """Kills something that is at work, and restarts it."""
        kind = random.choices(("client", "broker", "all brokers"), (8, 11, 1))[0]
        if kind == "client":
            copier = random.choice(self.copiers)
            self.wait_for_progress([copier])
            copier.kill()
            copier.start()
            return kind
        self.wait_for_progress(self.copiers)
        nodes = random.sample(list(self.cluster.nodes), 1 if kind == "broker" else 3)
        for node in nodes:
            assert self.cluster[node].is_running(), f"node {node} exited:\n{self.cluster.said()}"
            self.cluster[node].kill()
        time.sleep(random.uniform(0, 0.3))
        self.cluster.start_again(nodes)
        return kind

    def ask(self, *words: str) -> Any:
        return json.loads(command(self.cluster, *words, "--json"))

    def save_evidence(self, directory: Path) -> None:
        """Saves what ends with the processes. The copiers' logs are already in the directory."""
        print(f"logs, histories and data are kept in {directory}", flush=True)
        for number, node in self.cluster.nodes.items():
            (directory / f"node-{number}.log").write_text("".join(node.log))
        for words in (("group", "describe", "copiers"), ("transaction", "list")):
            done = commands.run(self.cluster.binary, *words, "-b", self.cluster.address)
            print(done.stdout, done.stderr, flush=True)

    def finish(self) -> History:
        wait_until_whole(self.cluster)
        assert self.producer.flush(60) == 0, "inputs are not acknowledged"
        # If this fails, the analysis reports what is missing.
        with contextlib.suppress(AssertionError):
            self.run_until(lambda: len(self.live.read) >= self.sent, "all is copied", 0)
        for copier in self.copiers:
            copier.kill()
        topics = ("output", "__consumer_offsets")
        until(lambda: not any(self.ask("transaction", "list", "--topic", it) for it in topics),
              "no hanging-transaction")
        ends, final = self.ask("topic", "offsets", "output"), Reader(self.config)
        for reader in (self.live, final):
            until(partial(reader.has_reached, ends), "the output is read to its end", 60, 0)
        history = History("".join(it.history.read_text() for it in self.copiers).splitlines())
        found = anomalies(history, set(range(self.sent)), self.live.read, final.read)
        assert not found, found
        return history


def main() -> None:
    words = checks.parser(__doc__)
    binary.add_option(words)
    words.add_argument("--kills", type=int, default=200)
    words.add_argument("--keep", action="store_true", help="keep the histories and the data")
    args = words.parse_args()
    packages.run([binary.ROOT / "tests" / "clients" / "install.py", "java", "franz-go"])
    with contextlib.ExitStack() as stack:
        directory = stack.enter_context(machine.directory("eos", keep=args.keep, keep_failed=True))
        cluster = stack.enter_context(Cluster(args.binary, directory, 2, SETTINGS))
        for topic in ("input", "output"):
            command(cluster, "topic", "create", topic, "-p", PARTITIONS)
        pipeline = Pipeline(cluster, [Copier(it, cluster.address, directory) for it in PROGRAMS])
        for copier in pipeline.copiers:
            stack.callback(copier.kill)
        try:
            kills = Counter(pipeline.kill() for _ in range(args.kills))
            history = pipeline.finish()
        except AssertionError:
            pipeline.save_evidence(directory)
            raise
        for copier in pipeline.copiers:
            commits = sum(it.startswith(copier.name) for it in history.committed)
            print(f"{copier.name}: {commits} commits, {copier.exits} fatal errors")
            assert commits, copier.errors.read_text()[-2000:]
        cluster.stop()
        for data_dir in cluster.data_dirs:
            commands.verify_undamaged(args.binary, data_dir)
    print(f"exactly_once: {pipeline.sent} inputs, {len(history.aborted)} aborts, no anomaly; "
          f"kills: {dict(kills)}")


if __name__ == "__main__":
    main()
