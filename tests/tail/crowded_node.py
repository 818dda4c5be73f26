"""A node with many topics, groups and transactional ids, and the clients of its large groups."""

import contextlib
import struct
from collections.abc import Iterable, Sequence
from functools import cached_property

from kit import messages
from kit.connection import Connection
from kit.encoding import string
from kit.highwater import Highwater
from kit.messages import SCHEMAS, Message
from kit.waiting import until
from tail import many_topics

TOPICS, GROUPS, TRANSACTIONAL_IDS, MEMBERS = 2000, 10_000, 10_000, 1000
# The topics of a large group. Each of its members gets one partition.
SUBSCRIBED = MEMBERS // many_topics.PARTITIONS
NUMBERS = list(range(many_topics.PARTITIONS))
TIMEOUT_MS, PIPELINED = 900_000, 50
# The last versions that name topics, and that let a member join with one request.
VERSIONS = {"Fetch": 12, "Produce": 12, "OffsetCommit": 9, "OffsetFetch": 9, "JoinGroup": 3}
SETTINGS = [
    *(f"group_{it}_session_timeout_ms={TIMEOUT_MS}" for it in ("consumer", "share", "streams")),
    # All members of a new Streams group join within this time, so that one step assigns them.
    "group_streams_initial_rebalance_delay_ms=8000",
    # This leaves one client room to subscribe to all partitions.
    "tail_cache_mb=512",
]


def version_of(api: str) -> int:
    return VERSIONS.get(api, SCHEMAS[api].versions[-1])


def receive(connection: Connection, api: str, count: int) -> list[Message]:
    frames: list[tuple[int, bytes]] = []
    while len(frames) < count:
        frames += connection.receive()
    return [SCHEMAS[api].parse(version_of(api), body) for _, body in frames]


def offsets(topics: Iterable[str]) -> list[Message]:
    partitions = [{"partition_index": it, "committed_offset": 0} for it in NUMBERS]
    return [{"name": it, "partitions": partitions} for it in topics]


class CrowdedNode:
    def __init__(self, broker: Highwater, stack: contextlib.ExitStack) -> None:
        self.broker, self.stack = broker, stack
        self.connection = stack.enter_context(broker.connect())
        self.topics = many_topics.create(self.connection, TOPICS)
        self.large_groups: set[str] = set()
        self.groups = [f"group-{it * 7919 % GROUPS:05}" for it in range(GROUPS)]
        self.ids = [f"writer-{it * 7919 % TRANSACTIONAL_IDS:05}" for it in range(TRANSACTIONAL_IDS)]

        for key_type, listing in enumerate(["ListGroups", "ListTransactions"]):
            self.retry("FindCoordinator", key_type=key_type, coordinator_keys=["any"])
            self.retry(listing)
        self.commit(self.groups)
        # A commit of all partitions would exceed the size of a batch.
        for half in (self.topics[::2], self.topics[1::2]):
            self.call("OffsetCommit", group_id="wide", topics=offsets(half))

        self.producer("first")
        ids = [{"transactional_id": it, "transaction_timeout_ms": TIMEOUT_MS} for it in self.ids]
        self.call_each("InitProducerId", ids)

    def call(self, api: str, /, **request: object) -> Message:
        return self.call_each(api, [request])[0]

    def call_each(self, api: str, requests: Sequence[Message]) -> list[Message]:
        """Makes requests that have to succeed."""
        responses = []
        for at in range(0, len(requests), PIPELINED):
            some = requests[at:at + PIPELINED]
            for request in some:
                many_topics.send(self.connection, api, version_of(api), **request)
            responses += receive(self.connection, api, len(some))
        assert not (errors := messages.errors({api: responses})), f"{api} failed with {errors}"
        return responses

    def retry(self, api: str, /, **request: object) -> Message:
        def attempt() -> Message | None:
            response = messages.call(self.connection, api, version_of(api), **request)
            return None if messages.errors(response) else response

        return dict(until(attempt, f"{api} without errors"))

    def commit(self, groups: Iterable[str]) -> None:
        """Each group commits the offsets of one topic."""
        self.call_each("OffsetCommit", [
            {"group_id": group, "topics": offsets([self.topics[at % TOPICS]])}
            for at, group in enumerate(groups)
        ])

    def producer(self, name: str) -> Message:
        """The fields that identify a new transactional producer in its requests."""
        new = self.retry("InitProducerId", transactional_id=name, transaction_timeout_ms=TIMEOUT_MS)
        identity = {it: new[it] for it in ("producer_id", "producer_epoch")}
        return identity | {"transactional_id": name}

    @cached_property
    def classic(self) -> "ClassicGroup":
        return ClassicGroup(self)

    def join(self, kind: str, numbers: Iterable[int], suffix: str = "") -> None:
        """Members join a group "Consumer", "Share" or "Streams", which the broker assigns."""
        topics = self.topics[:SUBSCRIBED]
        parts = [{"subtopology_id": it, "source_topics": [it]} for it in topics]
        request = {
            "group_id": kind + suffix, "rebalance_timeout_ms": TIMEOUT_MS,
            "subscribed_topic_names": topics,
            "topic_partitions": [], "topology": {"subtopologies": parts}, "client_tags": [],
            "active_tasks": [], "standby_tasks": [], "warmup_tasks": [],
        }
        self.call_each(f"{kind}GroupHeartbeat", [
            request | {"member_id": f"{it:021}A", "process_id": f"process-{it // 4}"}
            for it in numbers
        ])

    def large_group(self, kind: str) -> str:
        if kind not in self.large_groups:
            self.large_groups.add(kind)
            self.join(kind, range(MEMBERS))
            # During its initial delay, no change of the group would run the assignor.
            if kind == "Streams":
                self.await_tasks(kind)
        return kind

    def await_tasks(self, streams_group: str) -> None:
        def is_assigned() -> bool:
            (group,) = self.call("StreamsGroupDescribe", group_ids=[streams_group])["groups"]
            return bool(group["assignment_epoch"] == group["group_epoch"])

        until(is_assigned, f"{streams_group} is assigned", 60, 1)


class ClassicGroup:
    """Each member has its own connection."""

    NAME = "classic"

    def __init__(self, node: CrowdedNode) -> None:
        self.connections = [node.stack.enter_context(node.broker.connect()) for _ in range(MEMBERS)]
        self.members, self.leader, self.generation = [""] * MEMBERS, 0, 0
        names = b"".join(map(string, node.topics[:SUBSCRIBED]))
        self.subscription = struct.pack(">hi", 0, SUBSCRIBED) + names + struct.pack(">i", -1)
        self.join()
        self.sync()

    def call_all(
        self, api: str, of_leader: Message | None = None, **fields: object,
    ) -> list[Message]:
        """The leader sends last."""
        fields |= {"group_id": self.NAME, "generation_id": self.generation}
        for at in sorted(range(MEMBERS), key=lambda it: it == self.leader):
            own = fields | (of_leader or {}) if at == self.leader else fields
            many_topics.send(self.connections[at], api, version_of(api), member_id=self.members[at],
                             **own)

        responses = [receive(it, api, 1)[0] for it in self.connections]
        assert not (errors := messages.errors({api: responses})), f"{api} failed with {errors}"
        return responses

    def join(self) -> None:
        # A changed subscription starts a rebalance.
        metadata = self.subscription + struct.pack(">i", self.generation)
        joined = self.call_all(
            "JoinGroup", session_timeout_ms=TIMEOUT_MS, rebalance_timeout_ms=TIMEOUT_MS,
            protocol_type="consumer", protocols=[{"name": "range", "metadata": metadata}],
        )
        self.members = [it["member_id"] for it in joined]
        self.leader = self.members.index(joined[0]["leader"])
        (self.generation,) = {it["generation_id"] for it in joined}

    def sync(self) -> None:
        assignments = [{"member_id": it, "assignment": bytes(30)} for it in self.members]
        self.call_all("SyncGroup", {"assignments": assignments}, protocol_type="consumer",
                      protocol_name="range")
