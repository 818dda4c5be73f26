"""What a broker does beside the timed producer of `perf/run tail`.

A situation is a context manager that yields a meter of its work. The report shows the meter's rate,
because a broker could otherwise win by starving the other work.
"""

import contextlib
import os
import subprocess
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from kit import kafka, machine, messages, operations, topic
from kit.apache_kafka import ApacheKafka
from kit.connection import Connection
from kit.records import record_batch
from kit.waiting import until

from .bench import Bench
from .isolation import NO_READ_CACHE, ColdKeeper
from .load_generator import WORKLOADS
from .machine import CannotMeasure, yield_to_others
from .processes import LOAD_S
from .volumes import MIB, Volume

MB, RECORD_BYTES = 1e6, 1024
PREFIX = "tail-"
BULK_PARTITIONS, COLD_READERS = 4, 8
# The records of the first phase in tail-table.toml.
TABLE_LOAD = 200_000
POLLED_TOPICS, POLLED_PARTITIONS, TOPIC_RESOURCE = 100, 5, 2
PAUSE_S, LIMIT_S = 0.1, 180
# Returns a growing count. None if the broker has no such count.
Meter = Callable[[], float] | None


@contextlib.contextmanager
def beside(load: subprocess.Popen[Any], why_ended: Callable[[], str]) -> Iterator[None]:
    """The load has to last for the whole block, and is killed after it."""
    with load:
        try:
            yield
            if load.poll() is not None:
                raise CannotMeasure(why_ended())
        finally:
            load.kill()


@dataclass
class Site:
    """One or three nodes of either broker. The first leads all partitions."""

    bench: Bench
    leader: Any
    # The leader's data.
    directory: Path
    # One for each node.
    devices: Sequence[Volume]
    topics: list[str] = field(default_factory=list)

    @property
    def is_kafka(self) -> bool:
        return isinstance(self.leader, ApacheKafka)

    def connect(self) -> Connection:
        return Connection.to(self.leader.address, LIMIT_S)

    def create(
        self, purpose: str, partitions: int = 1, configs: Mapping[str, object] | None = None,
    ) -> str:
        """Returns the name of a new topic, which has no records."""
        name = PREFIX + purpose
        with self.connect() as connection:
            topic.create_on(connection, name, range(1, len(self.devices) + 1), partitions, configs)
            until(lambda: kafka.partition_count(connection, name), f"{name} exists", LIMIT_S, 0.001)
        self.topics.append(name)
        return name

    def open(
        self, purpose: str, partitions: int = 1, configs: Mapping[str, object] | None = None,
    ) -> str:
        """Like `create`, but each partition has taken a record."""
        name = self.create(purpose, partitions, configs)
        batches = dict.fromkeys(range(partitions), record_batch(keys=[b"first"]))
        with self.connect() as connection:
            until(lambda: not any(kafka.produce_errors(connection, name, batches).values()),
                  f"{name} takes records", LIMIT_S)
        return name

    def records(self, name: str, partitions: int) -> int:
        """The sum of the topic's end offsets."""
        with self.connect() as connection:
            return sum(kafka.list_offset(connection, name, it, kafka.LATEST)
                       for it in range(partitions))

    def megabytes(self, counter: str) -> Meter:
        """A meter of one of Highwater's metrics."""
        def read() -> float:
            values, _ = operations.samples(operations.get(self.leader, "/metrics"))
            return operations.total(values, f"highwater_{counter}_bytes_total") / MB

        return None if self.is_kafka else read

    @contextlib.contextmanager
    def loading(self, tool: str, name: str, *flags: object) -> Iterator[None]:
        """Runs a load of `highwater-floor` whenever the timed producer leaves its core idle."""
        load = self.bench.load(tool, "kafka", self.leader, "--topic", name, "--seconds", LOAD_S,
                               *flags, yields=True)
        with beside(load.process, lambda: f"the load on {name} has ended early: {load.result()}"):
            yield

    @contextlib.contextmanager
    def running(self, file: str) -> Iterator[None]:
        """Runs a workload file, on the same terms as `loading`."""
        words = (self.bench.broker, "bench", "run", WORKLOADS / file, "-b", self.leader.address,
                 "--threads=1", "--first-core", self.bench.cores.client, "--quiet")
        load = subprocess.Popen([str(it) for it in words], stdout=subprocess.DEVNULL,
                                preexec_fn=yield_to_others)
        with beside(load, lambda: f"the load of {file} has ended early; the reason is above"):
            yield

    @contextlib.contextmanager
    def repeating(self, action: Callable[[Connection], None]) -> Iterator[None]:
        """Repeats an action with pauses, on the same terms as `loading`."""
        has_ended = threading.Event()

        def repeat() -> None:
            os.sched_setaffinity(0, {self.bench.cores.client})
            yield_to_others()
            with self.connect() as connection:
                while not has_ended.wait(PAUSE_S):
                    action(connection)

        with ThreadPoolExecutor(1) as thread:
            repeated = thread.submit(repeat)
            try:
                yield
            finally:
                has_ended.set()
            repeated.result()


@contextlib.contextmanager
def nothing(_: Site) -> Iterator[Meter]:
    yield None


@contextlib.contextmanager
def bulk(site: Site) -> Iterator[Meter]:
    # Without retention a fast device would fill the volume.
    segment_bytes = site.bench.fill_bytes // 16
    configs = {"segment.bytes": segment_bytes, "retention.bytes": segment_bytes}
    name, partitions = site.open("bulk", BULK_PARTITIONS, configs), range(BULK_PARTITIONS)

    with contextlib.ExitStack() as stack:
        for partition in partitions:
            stack.enter_context(site.loading(
                "durable-load", name, "--partition", partition, "--size", RECORD_BYTES,
                "--batch-bytes", MIB, "--in-flight", 4))
        yield lambda: site.records(name, BULK_PARTITIONS) * RECORD_BYTES / MB


@contextlib.contextmanager
def cold_reads(site: Site) -> Iterator[Meter]:
    name = site.open("cold")
    site.bench.fill(site.leader, name, site.bench.fill_bytes)
    # Dirty pages cannot be dropped.
    for device in site.devices:
        device.sync()
    log = site.directory / (f"{name}-0" if site.is_kafka else f"topics/{name}")
    with contextlib.suppress(FileNotFoundError):
        machine.drop_page_cache(log)

    with (
        ColdKeeper(log, site.bench.cores.client),
        site.loading("fetch-load", name, "--connections", COLD_READERS),
    ):
        yield lambda: site.devices[0].read_bytes() / MB


@contextlib.contextmanager
def compaction(site: Site) -> Iterator[Meter]:
    """A trickle of updates makes one pass follow the other."""
    name = site.open("table", configs={
        "cleanup.policy": "compact", "min.cleanable.dirty.ratio": 0, "segment.ms": 200,
        "max.compaction.lag.ms": 200,
    })

    read, checkpoint = site.megabytes("compaction_read"), "cleaner-offset-checkpoint"
    with site.running("tail-table.toml"):
        until(lambda: site.records(name, 1) >= TABLE_LOAD, f"{name} is loaded", LIMIT_S)
        until(read or (lambda: name in (site.directory / checkpoint).read_text()),
              f"{name} is compacted", LIMIT_S)
        yield read


@contextlib.contextmanager
def uploads(site: Site) -> Iterator[Meter]:
    """Kafka ships without a plugin for remote storage, so it only takes the same records."""
    name = site.open("tiered", configs={} if site.is_kafka else {"remote.storage.enable": "true"})
    with site.running("tail-tiered.toml"):
        if uploaded := site.megabytes("tier_uploaded"):
            until(uploaded, f"{name} is uploaded", LIMIT_S)
        yield uploaded


@contextlib.contextmanager
def administrator(site: Site) -> Iterator[Meter]:
    names = [site.create(f"polled-{it}", POLLED_PARTITIONS) for it in range(POLLED_TOPICS)]
    ends = [{"partition_index": it, "timestamp": kafka.LATEST} for it in range(POLLED_PARTITIONS)]
    resources = [{"resource_type": TOPIC_RESOURCE, "resource_name": it} for it in names]
    requests: dict[str, messages.Message] = {
        "Metadata": {}, "DescribeLogDirs": {}, "ListGroups": {},
        "DescribeConfigs": {"resources": resources},
        "ListOffsets": {"replica_id": -1,
                        "topics": [{"name": it, "partitions": ends} for it in names]},
    }
    # Each of these APIs has this version.
    version, polls = 4, 0
    with site.connect() as connection:
        def errors() -> set[int]:
            responses = {api: messages.call(connection, api, version, **request)
                         for api, request in requests.items()}
            return messages.errors(responses)

        until(lambda: not errors(), lambda: f"a poll succeeds; errors {errors()}", LIMIT_S, 0.5)

    # Encoding and parsing in Python would limit the rate.
    bodies = {messages.SCHEMAS[api].key: messages.SCHEMAS[api].body(version, request)
              for api, request in requests.items()}

    def poll(connection: Connection) -> None:
        nonlocal polls
        for key, body in bodies.items():
            connection.call(key, version, body)
        if not site.is_kafka:
            operations.get(site.leader, "/metrics")
        polls += 1

    with site.repeating(poll):
        yield lambda: polls


@dataclass(frozen=True)
class Situation:
    beside: Callable[[Site], contextlib.AbstractContextManager[Meter]] = nothing
    # Of the meter's rate.
    unit: str = ""
    is_cluster_new: bool = False
    is_topic_new: bool = False
    has_bucket: bool = False
    settings: Sequence[str] = ()


SITUATIONS = {
    "quiet": Situation(),
    "new-cluster": Situation(is_cluster_new=True, is_topic_new=True),
    "new-topic": Situation(is_topic_new=True),
    "bulk": Situation(bulk, "MB/s produced"),
    "cold-reads": Situation(cold_reads, "MB/s from the device", settings=NO_READ_CACHE),
    "compaction": Situation(compaction, "MB/s read"),
    "uploads": Situation(uploads, "MB/s uploaded", has_bucket=True),
    "admin": Situation(administrator, "polls/s"),
}
