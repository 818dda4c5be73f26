"""One kind of churn as fast as the nodes take it, before and after a restart of all of them.

Retention periods are the defaults, so only a limit can bound the memory. The internal topics have
one partition, so one node coordinates everything. Requests are raw, for speed.
"""

import contextlib
import itertools
import json
import struct
import time
import uuid
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from kit import commands, groups, kafka
from kit.cluster import Cluster
from kit.connection import Connection
from kit.consumer_protocol import Heartbeat, heartbeat_body
from kit.encoding import Reader, compact_string, string, unsigned_varint
from kit.protocol import Api, Error
from kit.records import COVERED_AT, record_batch, with_right_crc
from kit.transactions import TRANSACTIONAL
from kit.waiting import until

from . import site
from .clients import WIDE, WORKLOADS

SETTINGS = ("offsets_topic_partitions=1", "transaction_state_log_num_partitions=1")
DISKS_MIB = (4096,) * 3
TOPIC = "wide"
CLIENTS = 100
ABORT_PARTITIONS = 8
RATE_FACTOR = 10
POLICY_VIOLATION = 44
# With these a node rejects work at a limit. Work that fails otherwise does not count.
AT_LIMIT = (POLICY_VIOLATION, Error.GROUP_MAX_SIZE_REACHED, Error.NOT_ENOUGH_REPLICAS)
BACKOFF_S = 0.5


class Identity(NamedTuple):
    code: int
    producer_id: int
    epoch: int


def array(items: list[bytes]) -> bytes:
    return struct.pack(">i", len(items)) + b"".join(items)


def call_all(pool: list[Connection], api: Api, version: int, bodies: list[bytes]) -> list[bytes]:
    """A connection for each request, because a coordinator serves those of one in turn."""
    used = pool[: len(bodies)]
    for connection, body in zip(used, bodies, strict=True):
        connection.send(api, version, body)
    return [body for connection in used for _, body in connection.receive()]


def first_errors(*steps: list[int]) -> list[int]:
    return [next(filter(None, codes), 0) for codes in zip(*steps, strict=True)]


class Flood:
    """The method of each kind does one round, and returns an error code per unit of churn."""

    def __init__(self, nodes: dict[int, list[Connection]]) -> None:
        self.nodes = nodes
        self.bootstrap = nodes[1][0]
        self.aborters = itertools.cycle(range(3 * CLIENTS))

    def coordinator(self, of_transactions: bool) -> list[Connection]:
        body = string("any") + bytes([of_transactions])
        response = Reader(self.bootstrap.call(Api.FIND_COORDINATOR, 1, body), 6)
        response.string()
        return self.nodes.get(response.number("i"), self.nodes[1])

    def init(self, names: list[str | None]) -> list[Identity]:
        timeout = struct.pack(">i", 60_000)
        bodies = [(string(it) if it else b"\xff\xff") + timeout for it in names]
        responses = call_all(self.coordinator(True), Api.INIT_PRODUCER_ID, 1, bodies)
        return [Identity(*Reader(it, 4).numbers("hqh")) for it in responses]

    def write(self, names: list[str | None], producers: list[Identity], width: int) -> list[int]:
        """A record from each producer to `width` partitions. Produce 12 begins transactions."""
        leaders = kafka.leaders(self.bootstrap, TOPIC)
        codes = [[it.code for it in producers]]
        for node in {leaders[partition] for partition in range(width)}:
            led = [partition for partition in range(width) if leaders[partition] == node]
            bodies = [produce_body(*it, led) for it in zip(names, producers, strict=True)]
            responses = call_all(self.nodes.get(node, self.nodes[1]), Api.PRODUCE, 12, bodies)
            codes.append([produce_error(it) for it in responses])
        return first_errors(*codes)

    def groups(self) -> list[int]:
        """Each has had a member, and keeps twelve offsets."""
        coordinator = self.coordinator(False)
        names = [f"service-{uuid.uuid4()}" for _ in range(CLIENTS)]
        codes = []
        for epoch in (0, -1):
            bodies = [heartbeat_body(it, "member", epoch) for it in names]
            responses = call_all(coordinator, Api.CONSUMER_GROUP_HEARTBEAT, 1, bodies)
            codes.append([Heartbeat.parse(it).code for it in responses])
        offsets = array([struct.pack(">iqh", partition, 1, 0) for partition in range(12)])
        commit = struct.pack(">ihq", -1, 0, -1) + array([string(TOPIC) + offsets])
        bodies = [string(it) + commit for it in names]
        responses = call_all(coordinator, Api.OFFSET_COMMIT, 2, bodies)
        return first_errors(*codes, [groups.commit_error(it) for it in responses])

    def producers(self) -> list[int]:
        names: list[str | None] = [None] * CLIENTS
        return self.write(names, self.init(names), WIDE)

    def transactional_ids(self) -> list[int]:
        """Long ids reach the limit sooner."""
        return [it.code for it in self.init([f"{uuid.uuid4()}" * 8 for _ in range(CLIENTS)])]

    def aborts(self) -> list[int]:
        """Rounds rotate their ids, since an id is busy until its markers are written."""
        names: list[str | None] = [f"aborter-{next(self.aborters)}" for _ in range(CLIENTS)]
        producers = self.init(names)
        written = self.write(names, producers, ABORT_PARTITIONS)
        bodies = [
            b"\0" + compact_string(name) + struct.pack(">qh?x", it.producer_id, it.epoch, False)
            for name, it in zip(names, producers, strict=True)
        ]
        responses = call_all(self.coordinator(True), Api.END_TXN, 5, bodies)
        return first_errors(written, [Reader(it, 5).number("h") for it in responses])

    def topics(self) -> list[int]:
        """Each is created with three replicas, gets a record, and is deleted."""
        names = [f"brief-{uuid.uuid4()}" for _ in range(20)]
        shapes = [string(it) + struct.pack(">ihii", 2, 3, 0, 0) for it in names]
        body = array(shapes) + struct.pack(">i?", kafka.TIMEOUT_MS, False)
        self.bootstrap.call(Api.CREATE_TOPICS, kafka.CREATE_TOPICS_VERSION, body)
        writes = [kafka.produce_body(it, 0, record_batch()) for it in names]
        for node in self.nodes.values():
            call_all(node, Api.PRODUCE, kafka.PRODUCE_VERSION, writes)
        bodies = [kafka.delete_topic_body(it) for it in names]
        responses = call_all(self.nodes[1], Api.DELETE_TOPICS, kafka.DELETE_TOPICS_VERSION, bodies)
        return [Reader(it, len(it) - 2).number("h") for it in responses]


def produce_body(name: str | None, producer: Identity, partitions: list[int]) -> bytes:
    batch = bytearray(record_batch([b""], producer.producer_id, producer.epoch, 0))
    batch[COVERED_AT + 1] = TRANSACTIONAL if name else 0
    records = unsigned_varint(len(batch) + 1) + with_right_crc(batch) + b"\0"
    return b"".join([
        b"\0", compact_string(name) if name else b"\0", struct.pack(">hi", -1, kafka.TIMEOUT_MS),
        b"\2", compact_string(TOPIC), unsigned_varint(len(partitions) + 1),
        *(struct.pack(">i", it) + records for it in partitions), b"\0\0",
    ])


def produce_error(response: bytes) -> int:
    """The first of any partition. One that succeeded has neither a message nor tags."""
    reader = Reader(response, 2)
    reader.compact_binary()
    return next(filter(None, (reader.number("4xh27x") for _ in range(reader.compact_count()))), 0)


class Kind(NamedTuple):
    flood: Callable[[Flood], list[int]]
    # The flood ends early once this many are accepted.
    enough: int


KINDS = {
    "groups": Kind(Flood.groups, 100_000),
    "producers": Kind(Flood.producers, 20_000),
    "transactional-ids": Kind(Flood.transactional_ids, 300_000),
    "aborts": Kind(Flood.aborts, 100_000),
    "topics": Kind(Flood.topics, 12_000),
}


def counted(codes: Counter[int]) -> int:
    return sum(codes[it] for it in (0, *AT_LIMIT))


def troubles(cluster: Cluster) -> set[str]:
    """What makes the cluster unhealthy, but for a limit that an earlier flood has reached."""
    words = ("cluster", "status", "--json")
    done = commands.run(cluster.binary, *words, address=cluster.address, limit_s=site.WAIT_S)
    if not done.stdout:
        return {done.stderr}

    conditions = json.loads(done.stdout)["conditions"]
    return {it["name"] for it in conditions if it["severity"] != "notice"} - {"limit-reached"}


def phase(cluster: Cluster, name: str, seconds: float, is_restarted: bool) -> list[str]:
    """Floods the cluster and judges its memory. Returns the failures."""
    title = f"{name} after a restart" if is_restarted else name
    enough = KINDS[name].enough // (10 if is_restarted else 1)
    until(lambda: not troubles(cluster), lambda: f"{troubles(cluster)} end", site.WAIT_S, 1)
    with contextlib.ExitStack() as stack:
        nodes = cluster.nodes.items()
        flood = Flood({
            node: [stack.enter_context(broker.connect(site.WAIT_S)) for _ in range(CLIENTS)]
            for node, broker in nodes
        })
        codes: Counter[int] = Counter()

        def one_round() -> int:
            results = KINDS[name].flood(flood)
            codes.update(results)
            if all(results):
                time.sleep(BACKOFF_S)
            return counted(codes)

        before = until(one_round, lambda: f"the nodes serve {name}: {codes}", site.WAIT_S)
        began = time.monotonic()
        while codes[0] < enough and time.monotonic() - began < seconds:
            one_round()
        factor = (counted(codes) - before) / (time.monotonic() - began) / WORKLOADS[name].per_second
    accepted = codes.pop(0, 0)
    print(f"{title}: {accepted:,} accepted, errors {dict(codes)}, {factor:,.0f} x the soak's rate")
    failures = [f"{title}: only {factor:.1f} times the soak's rate"] if factor < RATE_FACTOR else []
    if not accepted and not is_restarted:
        failures.append(f"{title}: nothing was accepted")
    for node, broker in nodes:
        budget = site.memory_budget_mib(broker)
        peak = broker.resident_bytes_max() / site.MIB
        usage = f"node {node} peaked at {peak:.0f} MiB of {budget:.0f}"
        print(f"  {usage}; limits over 50%: {fullest_limits(site.metrics(broker))}", flush=True)
        if peak > budget:
            failures.append(f"{title}: {usage}")
    return failures


def fullest_limits(metrics: dict[str, float]) -> str:
    shares = {
        key.partition('bound="')[2].partition('"')[0]: used / limit
        for key, used in metrics.items()
        if "bound_used" in key and (limit := metrics.get(key.replace("bound_used", "bound_limit")))
    }
    return ", ".join(f"{name} {it:.0%}" for name, it in shares.items() if it >= 0.5) or "none"


def run(binary: Path, name: str, seconds: int) -> list[str]:
    """Returns the failures."""
    with site.small_cluster(binary, DISKS_MIB, SETTINGS) as cluster:
        site.insist(cluster, "topic", "create", TOPIC, "--if-not-exists", "--partitions", WIDE)
        failures = phase(cluster, name, seconds, is_restarted=False)

        cluster.kill()
        cluster.start_again(list(cluster.nodes))
        return failures + phase(cluster, name, seconds / 4, is_restarted=True)
