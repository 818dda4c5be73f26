"""One soak: a thread for each workload, one that samples, and restarts and moves on a schedule."""

import contextlib
import itertools
import json
import threading
import time
import traceback
from collections.abc import Iterator
from pathlib import Path

from confluent_kafka import KafkaException
from kit import commands, machine
from kit.cluster import Cluster
from kit.procedures import command
from kit.waiting import until

from . import samples, site
from .clients import STEADY_BYTES, STEADY_RECORDS, TOPICS, WORKLOADS, Clients
from .verdict import FLAT_FROM_S

DISKS_MIB = (512, 384, 256)
FILES_MAX = 5000
# The part of its disk and of its descriptors that a node may use.
SHARE = 0.9
SAMPLE_S = 5
# Each quarter of a long run has this whole cycle, so that the quarters can be compared. A move
# names the node that is left out. Node 1 is never restarted, which would hide a leak.
CYCLE = (("kill", 2), ("move", 1), ("restart", 3), ("move", 2), ("kill", 3), ("move", 3))
EVENT_GAP_MIN_S = 30
BUCKET = site.SCRATCH / "bucket"
# About three times what the retained records, the backups and 256 catalogs need.
BUCKET_BYTES_MAX, BUCKET_FILES_MAX = 24 << 20, 1500


def settings(retention_s: int) -> list[str]:
    expiring = (
        "topic.retention.ms", "topic.delete.retention.ms", "producer_id_expiration_ms",
        "transactional_id_expiration_ms",
    )
    return [
        *(f"{key}={retention_s}s" for key in expiring),
        f"offsets_retention_minutes={retention_s // 60}",
        "topic.segment.bytes=1MiB", "log_retention_check_interval_ms=5s",
        "offsets_topic_partitions=3", "transaction_state_log_num_partitions=3",
        f"tier_url=file://{BUCKET}", "tier_upload_interval_ms=5s", "tier_object_bytes=256KiB",
    ]


def soak(binary: Path, output: Path, seconds: int) -> None:
    retention_s = 180 if seconds >= FLAT_FROM_S else 60
    BUCKET.mkdir()
    with site.small_cluster(binary, DISKS_MIB, settings(retention_s)) as cluster:
        create_topics(cluster, retention_s)
        budgets = {
            "memory": [site.memory_budget_mib(it) for it in cluster.nodes.values()],
            "descriptors": [site.DESCRIPTORS * SHARE] * len(DISKS_MIB),
            "files": [float(FILES_MAX)] * len(DISKS_MIB),
            "disk": [it * SHARE for it in DISKS_MIB],
        }
        rates = {name: it.per_second for name, it in WORKLOADS.items()}
        version = commands.output(binary, "--version").strip()
        samples.save(output, samples.Plan(seconds, version, budgets, rates))
        Soak(cluster, Clients(cluster.address, retention_s), output).run(seconds)


def create_topics(cluster: Cluster, retention_s: int) -> None:
    for name, topic in TOPICS.items():
        configs = ["cleanup.policy=compact"] if topic.is_compacted else []
        if name == "sized":
            # More than a retention period of records, so that audits treat all topics alike.
            per_second = WORKLOADS["steady"].per_second * STEADY_RECORDS * STEADY_BYTES
            configs = ["retention.ms=-1", f"retention.bytes={per_second * retention_s * 1.2:.0f}"]
        if topic.is_tiered:
            configs += ["remote.storage.enable=true", "local.retention.bytes=0"]
        configs.append(f"segment.ms={retention_s * 1000 // 3}")
        site.insist(
            cluster, "topic", "create", name, "--if-not-exists", "--partitions", topic.partitions,
            "--replication-factor", topic.replicas, *(f"--config={it}" for it in configs),
        )


class Soak:
    def __init__(self, cluster: Cluster, clients: Clients, output: Path) -> None:
        self.cluster, self.clients, self.output = cluster, clients, output
        self.ledger = clients.ledger
        self.rounds = dict.fromkeys(WORKLOADS, 0)
        self.stopping = threading.Event()
        self.began = time.monotonic()

    def now_s(self) -> float:
        return round(time.monotonic() - self.began, 1)

    def log(self, text: str) -> None:
        print(f"{self.now_s():6.0f} s  {text}\n", end="", flush=True)

    @contextlib.contextmanager
    def step(self, name: str) -> Iterator[None]:
        """An error fails the run but does not end it: the later samples are still of use."""
        try:
            yield
        except Exception as error:
            self.log(f"{name} failed: {traceback.format_exc()}")
            self.ledger.violate(f"{name} failed", error)

    def run(self, seconds: int) -> None:
        threads = [threading.Thread(target=self.work, args=[it], daemon=True) for it in WORKLOADS]
        threads.append(threading.Thread(target=self.sample, daemon=True))
        for thread in threads:
            thread.start()
        gap_s = max(seconds // (4 * len(CYCLE)), EVENT_GAP_MIN_S)
        for at_s, (action, node) in zip(range(gap_s // 2, seconds, gap_s), itertools.cycle(CYCLE)):
            self.watch_until(at_s)
            if self.now_s() >= seconds:
                break
            with self.step(action):
                self.disturb(action, node)
            with self.step("an audit"):
                self.clients.audit(is_final=False)
                self.check_bucket()
            self.log(f"{action} ({node}) done; {self.ledger.failures() or 'no failures'}")
        self.watch_until(seconds)
        self.stopping.set()
        with self.step("stopping the clients"):
            until(lambda: not any(it.is_alive() for it in threads), "clients end", site.WAIT_S, 1)
        with self.step("the last audit"):
            self.check_end()
        counts = len(self.ledger.acknowledged), len(self.ledger.aborted)
        samples.save(self.output, samples.Outcome(*counts, self.ledger.failures()))

    def work(self, name: str) -> None:
        """A slow round is not made up for, so the planned rate is also the highest."""
        workload = WORKLOADS[name]
        rounds = workload.rounds(self.clients)
        next_at = 0.0
        with self.step(name):
            while not self.stopping.wait(next_at - time.monotonic()):
                next_at = time.monotonic() + 1 / workload.per_second
                try:
                    next(rounds)
                    self.rounds[name] += 1
                except (KafkaException, TimeoutError) as error:
                    self.log(f"{name} starts again after: {error}")
                    rounds = workload.rounds(self.clients)

    def sample(self) -> None:
        with self.step("sampling"):
            while not self.stopping.wait(SAMPLE_S):
                samples.save(self.output, samples.Progress(self.now_s(), self.rounds))
                for node, broker in self.cluster.nodes.items():
                    with contextlib.suppress(FileNotFoundError, ProcessLookupError, ValueError):
                        samples.save(self.output, samples.measure(self.now_s(), node, broker))

    def watch_until(self, at_s: int) -> None:
        while self.now_s() < at_s:
            time.sleep(1)
            for node, broker in self.cluster.nodes.items():
                if not broker.is_running():
                    self.ledger.violate(f"node {node} exited", broker.output.tail(5))
                    with self.step("a start"):
                        broker.start_again()

    def disturb(self, action: str, node: int) -> None:
        samples.save(self.output, samples.Event(self.now_s(), action))
        if action == "move":
            others = ",".join(str(it) for it in self.cluster.nodes if it != node)
            for name, topic in TOPICS.items():
                if topic.replicas == 2:
                    site.insist(self.cluster, "partition", "move", name, 0, "--to", others)
        else:
            broker = self.cluster[node]
            samples.save(self.output, samples.measure(self.now_s(), node, broker))
            (broker.kill if action == "kill" else broker.stop)()
            broker.start_again()
        site.insist(self.cluster, "cluster", "status")

    def check_bucket(self) -> None:
        words = ("find", BUCKET, "-ignore_readdir_race", "-type", "f", "-printf", "%s ")
        sizes = [int(it) for it in machine.run(*words).split()]
        self.log(f"the bucket has {len(sizes)} objects of {sum(sizes) >> 10} KiB")
        assert len(sizes) <= BUCKET_FILES_MAX and sum(sizes) <= BUCKET_BYTES_MAX, "the bucket grows"
        commands.output(self.cluster.binary, "tier", "verify", f"--set=tier_url=file://{BUCKET}",
                        address=self.cluster.address)

    def check_end(self) -> None:
        def open_transactions() -> list[object]:
            words = ("transaction", "list", "--json", "--topic")
            lists = (command(self.cluster, *words, it) for it in ("transactional", "compacted"))
            return [it for text in lists for it in json.loads(text)]

        site.insist(self.cluster, "cluster", "status")
        until(lambda: not open_transactions(), open_transactions, site.WAIT_S, 1)
        self.clients.audit(is_final=True)
        for record in self.ledger.unread():
            self.ledger.violate("acknowledged records were never read", record)
