"""Tiered storage on SeaweedFS under load: kills, moves and outages, then a disaster and a restore.

librdkafka writes transactions without pause and aborts every fourth. One consumer follows the end
and commits its offsets, and others read the history again and again. Each record that any of them
gets must be the one that was acknowledged at its offset. It needs root, for a network namespace.
"""

import contextlib
import itertools
import json
import random
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from kit import apache_kafka, binary, checks, commands, machine
from kit.bucket import Store, seaweedfs
from kit.cluster import Cluster
from kit.procedures import command, metric, wait_until_whole
from kit.waiting import until
from confluent_kafka import (
    OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Producer, TopicPartition,
)

SETTINGS = (
    "tier_object_bytes=256KiB", "tier_upload_interval_ms=1s", "tier_memory_mb=8",
    "offsets_topic_partitions=2", "transaction_state_log_num_partitions=1", "topic.segment.ms=500",
    "topic.remote.storage.enable=true", "group_initial_rebalance_delay_ms=0",
    "journal_settle_ms=500",
)
PLACES = (("history", 0), ("history", 1), ("moved", 0), ("table", 0))
KEYS = 50
CALL_S = 90
Place = tuple[str, int]
# The number of the record at each offset.
Logs = dict[Place, dict[int, int]]


def client(address: str) -> dict[str, Any]:
    return {"bootstrap.servers": address, "log_level": 0, "reconnect.backoff.max.ms": 200}


def note(logs: Logs, message: Any) -> None:
    log, number = logs[message.topic(), message.partition()], int(message.value())
    assert log.setdefault(message.offset(), number) == number, f"offset {message.offset()} differs"


def consumer(address: str, level: str, offset: int = OFFSET_BEGINNING) -> Any:
    """OFFSET_OUT_OF_RANGE is an error for it."""
    it = Consumer(client(address) | {
        "group.id": "readers", "enable.auto.commit": False, "isolation.level": level,
        "auto.offset.reset": "error", "enable.partition.eof": True, "check.crcs": True,
    })
    it.assign([TopicPartition(*place, offset) for place in PLACES])
    return it


def poll(reader: Any, logs: Logs) -> set[Place]:
    """Returns the partitions whose end it has reached."""
    ended = set()
    for message in reader.consume(1000, 0.1):
        if not message.error():
            note(logs, message)
        else:
            assert message.error().code() == KafkaError._PARTITION_EOF, message.error()
            ended.add((message.topic(), message.partition()))
    return ended


def read(address: str, level: str, stops: Callable[[Logs], bool] = lambda _: False) -> Logs:
    logs: Logs = {it: {} for it in PLACES}
    left = set(PLACES)
    with contextlib.closing(consumer(address, level, 0)) as reader:
        def is_read() -> bool:
            left.difference_update(poll(reader, logs))
            return not left or stops(logs)

        until(is_read, lambda: f"the ends of {left}", CALL_S, 0)
    return logs


class Load:
    def __init__(self, address: str) -> None:
        self.address, self.stopping = address, threading.Event()
        self.acknowledged: Logs = {it: {} for it in PLACES}
        self.followed: Logs = {it: {} for it in PLACES}
        self.aborted: set[int] = set()
        self.passes = 0

    def finish(self, action: Callable[[float], object]) -> None:
        while not self.stopping.is_set():
            try:
                if not action(1):
                    return
            except KafkaException as raised:
                if not raised.args[0].retriable():
                    raise

    def write(self) -> None:
        def delivered(error: Any, message: Any) -> None:
            if not error:
                note(self.acknowledged, message)

        producer = Producer(client(self.address) | {"transactional.id": "writer"})
        producer.init_transactions(CALL_S)
        for first in itertools.takewhile(lambda _: not self.stopping.wait(0.02),
                                         itertools.count(0, 40)):
            producer.begin_transaction()
            with contextlib.suppress(KafkaException):
                for number in range(first, first + 40):
                    topic, partition = random.choice(PLACES)
                    producer.produce(topic, f"{number:0500}", str(number % KEYS), partition,
                                     on_delivery=delivered)
                self.finish(producer.flush)
                if first % 160:
                    self.finish(producer.commit_transaction)
                    continue
            self.aborted.update(range(first, first + 40))
            self.finish(producer.abort_transaction)

    def follow(self) -> None:
        self.follower = consumer(self.address, "read_committed", 0)
        while not self.stopping.is_set():
            poll(self.follower, self.followed)
            with contextlib.suppress(KafkaException):
                self.follower.commit()

    def reread(self, level: str) -> None:
        def has_caught_up(logs: Logs) -> bool:
            return self.stopping.is_set() or all(max(logs[at], default=0) >= it for at, it in ends)

        while not self.stopping.wait(1):
            ends = [(at, max(it, default=0)) for at, it in self.followed.items()]
            self.check(read(self.address, level, has_caught_up), level)
            self.passes += 1

    def check(self, logs: Logs, level: str, ends: dict[Place, int] | None = None) -> None:
        """Each log has all records up to its end, or else up to its last record."""
        hidden = set(self.aborted) if level == "read_committed" else set()
        for place, log in logs.items():
            end = ends[place] if ends else max(log, default=0)
            known = dict(self.acknowledged[place])
            assert hidden.isdisjoint(log.values()), f"{place} has an aborted record"
            assert all(known.get(at, it) == it for at, it in log.items()), f"{place} differs"
            wanted = [at for at, it in sorted(known.items()) if it not in hidden]
            if place[0] == "table":
                wanted = list({known[at] % KEYS: at for at in wanted}.values()) if ends else []
            lacking = [at for at in wanted if at < end and at not in log]
            assert not lacking, f"{place} lacks the offsets {lacking[:9]} at {level}"

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        with ThreadPoolExecutor(4) as pool:
            tasks = [pool.submit(self.write), pool.submit(self.follow),
                     *(pool.submit(self.reread, f"read_{it}committed") for it in ("", "un"))]
            try:
                yield
            finally:
                self.stopping.set()
                for task in tasks:
                    task.result()

    def wait_for_progress(self) -> None:
        log = self.followed[PLACES[0]]
        wanted = len(log) + 200
        until(lambda: len(log) > wanted, "records are written and read", CALL_S)


def disturb(kind: str, cluster: Cluster, store: Store, load: Load) -> None:
    store.proxy.is_down = "outage" in kind
    store.proxy.failing = 0.05 * ("errors" in kind)
    if "kill" in kind:
        node = random.choice(list(cluster.nodes))
        assert cluster[node].is_running(), cluster.said()
        cluster[node].kill()
        cluster.start_again([node])
        wait_until_whole(cluster)
    if "move" in kind:
        command(cluster, "partition", "move", "moved", 0, "--to", ",".join(random.sample("123", 2)))
    if "outage" not in kind:
        load.wait_for_progress()
    # A follower that has fallen behind the local start needs the bucket, but no producer does.
    log = load.acknowledged[PLACES[0]]
    wanted = len(log) + 200
    until(lambda: len(log) > wanted, "records are acknowledged", CALL_S)
    store.proxy.is_down, store.proxy.failing = False, 0


def states(cluster: Cluster) -> list[Any]:
    lines = command(cluster, "topic", "describe", "history", "--json")
    return [it["tier"] or {} for it in json.loads(lines)["partitions"]]


def restore(cluster: Cluster, store: Store, load: Load) -> Logs:
    flags = [f"--set={it}" for it in store.settings()]
    report = json.loads(command(cluster, "cluster", "restore", *flags, "--yes", "--json"))
    ends = {(it["topic"], it["partition"]): it["end"] for it in report["partitions"]}
    logs = read(cluster.address, "read_committed")
    load.check(logs, "read_committed", ends)
    with contextlib.closing(consumer(cluster.address, "read_committed")) as reader:
        for it in reader.committed([TopicPartition(*place) for place in PLACES], CALL_S):
            place = it.topic, it.partition
            skipped = {at for at in logs[place] if at < it.offset} - set(load.followed[place])
            assert 0 < it.offset <= ends[place] and (not skipped or it.topic == "table"), it
    command(cluster, "produce", "history", "--partition", 0, "--message", "1")
    until(lambda: states(cluster)[0].get("local_start") == ends[PLACES[0]] + 1, "uploads go on")
    commands.output(cluster.binary, "tier", "verify", *flags)
    return logs


def read_with_java(cluster: Cluster, log: dict[int, int]) -> None:
    printed = machine.run(
        apache_kafka.SCRIPT, "java", "org.apache.kafka.tools.consumer.ConsoleConsumer",
        "--bootstrap-server", cluster.address,
        "--topic=history", "--partition=0", "--offset=earliest", f"--max-messages={len(log)}",
        "--isolation-level=read_committed", "--timeout-ms=60000",
    )
    assert [int(it) for it in printed.split() if len(it) == 500] == list(log.values())


def scenario(args: Any, directory: Path, store: Store) -> str:
    sets = [*SETTINGS, *store.settings()]
    kinds = ["kill", "move", "outage", "errors", "kill, outage", "move, errors"] * args.rounds
    with Cluster(args.binary, directory / "old", args.cores, sets) as old:
        small = "--config=local.retention.bytes=0"
        command(old, "topic", "create", "history", "-p", 2, small)
        command(old, "topic", "create", "moved", "--replication-factor", 2, small)
        command(old, "topic", "create", "table", "--config=cleanup.policy=compact")
        load = Load(old.address)
        with load.running():
            for kind in kinds:
                disturb(kind, old, store, load)
            passes = load.passes
            until(lambda: load.passes > passes + 3, "the history is read", CALL_S)
            assert sum(metric(old, it, "tier_served_bytes_total") for it in old.nodes)
            old.kill()
        load.check(load.followed, "read_committed")
        with Cluster(args.binary, directory / "new", 1, sets) as new:
            logs = restore(new, store, load)
            if args.java:
                read_with_java(new, logs[PLACES[0]])
        time.sleep(1)
        keys = store.keys()
        old.start_again(list(old.nodes))
        command(old, "topic", "create", "later")
        command(old, "config", "set", "moved", "retention.ms=1")
        command(old, "produce", "history", "--message", "2")
        until(lambda: all("another cluster" in str(it) for it in states(old)), "it is fenced")
        time.sleep(3)
        assert store.keys() == keys, "the former cluster has changed the bucket"
    for data_dir in (*old.data_dirs, *new.data_dirs):
        commands.verify_undamaged(args.binary, data_dir)
    return (f"{sum(map(len, load.acknowledged.values()))} records, {load.passes} reads of them, "
            f"{sum(map(len, logs.values()))} restored, {len(keys)} keys; {dict(Counter(kinds))}")


def main() -> None:
    words = checks.parser(__doc__)
    binary.add_option(words)
    words.add_argument("--rounds", type=int, default=1, help="of six faults each")
    words.add_argument("--cores", type=int, default=2)
    words.add_argument("--java", action="store_true", help="read with Kafka's consumer too")
    args = words.parse_args()
    if args.java:
        apache_kafka.fetch()
    with machine.directory("tiering", keep_failed=True) as path, seaweedfs(path) as store:
        print(f"tiering_s3: {scenario(args, path, store)}")


if __name__ == "__main__":
    main()
