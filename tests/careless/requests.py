"""The requests that careless clients and the bystander send."""

import functools
import struct
import uuid
from collections.abc import Iterable
from typing import Any

from kit.connection import CLIENT_ID
from kit.messages import SCHEMAS, Message
from kit.records import COVERED_AT, record_batch, with_right_crc
from kit.transactions import TRANSACTIONAL

# A timeout that no scenario reaches.
FOREVER_MS = 600_000
# Nearly the most that an offset may have.
METADATA = "m" * 4000
# The defaults of stock consumers.
RESPONSE_BYTES, PARTITION_BYTES = 50 << 20, 1 << 20


class Request:
    def __init__(self, api: str, version: int, /, **fields: Any) -> None:
        self.api, self.version, self.fields = api, version, fields

    @functools.cached_property
    def frame(self) -> bytes:
        schema = SCHEMAS[self.api]
        header = struct.pack(">hhi", schema.key, self.version, 0) + CLIENT_ID
        body = schema.body(self.version, self.fields)
        return struct.pack(">i", len(header) + len(body)) + header + body


def produce(topic: str, partitions: Iterable[int], batch: bytes, **fields: Any) -> Request:
    data = [{"index": index, "records": batch} for index in partitions]
    return Request("Produce", 8, topic_data=[{"name": topic, "partition_data": data}],
                   **{"acks": -1, "timeout_ms": 30_000} | fields)


def fetch(topic: str, partitions: Iterable[int], offset: int, **fields: Any) -> Request:
    wanted = [{"partition": index, "fetch_offset": offset, "partition_max_bytes": PARTITION_BYTES}
              for index in partitions]
    defaults = {"replica_id": -1, "max_wait_ms": 500, "min_bytes": 1, "max_bytes": RESPONSE_BYTES}
    return Request("Fetch", 11, topics=[{"topic": topic, "partitions": wanted}],
                   **defaults | fields)


def offsets(topic: str, partitions: int = 1, metadata: str = "") -> list[Message]:
    rows = [{"partition_index": index, "committed_offset": 1, "committed_metadata": metadata}
            for index in range(partitions)]
    return [{"name": topic, "partitions": rows}]


def commit(group: str, topics: list[Message]) -> Request:
    return Request("OffsetCommit", 7, group_id=group, topics=topics)


def join(group: str, metadata: bytes = b"", member_id: str = "", version: int = 3) -> Request:
    """From version 4, the first response only assigns a member id."""
    return Request(
        "JoinGroup", version, group_id=group, member_id=member_id, session_timeout_ms=FOREVER_MS,
        rebalance_timeout_ms=FOREVER_MS, protocol_type="test",
        protocols=[{"name": "any", "metadata": metadata}])


def sync(group: str, joined: Message, assignment: bytes = b"") -> Request:
    member = {"member_id": joined["member_id"]}
    return Request("SyncGroup", 3, group_id=group, generation_id=joined["generation_id"],
                   assignments=[member | {"assignment": assignment}], **member)


def new_member(group: str) -> Message:
    return {"group_id": group, "member_id": uuid.uuid4().hex[:21] + "A"}


def consumer_join(member: Message, *topics: str) -> Request:
    return Request("ConsumerGroupHeartbeat", 1, rebalance_timeout_ms=FOREVER_MS,
                   subscribed_topic_names=topics, topic_partitions=[], **member)


def share_join(member: Message, *topics: str) -> Request:
    return Request("ShareGroupHeartbeat", 1, subscribed_topic_names=topics, **member)


def streams_join(member: Message, *topics: str) -> Request:
    topology = {"subtopologies": [{"subtopology_id": "0", "source_topics": topics}]}
    return Request(
        "StreamsGroupHeartbeat", 0, topology=topology, rebalance_timeout_ms=FOREVER_MS,
        process_id="one", active_tasks=[], standby_tasks=[], warmup_tasks=[], client_tags=[],
        **member)


def share_fetch(
    member: Message, epoch: int, topic_id: bytes, partitions: int, wait_ms: int = 500,
) -> Request:
    rows = [{"partition_index": index} for index in range(partitions)]
    return Request(
        "ShareFetch", 1, share_session_epoch=epoch, max_wait_ms=wait_ms, min_bytes=1,
        max_bytes=RESPONSE_BYTES, max_records=500, batch_size=500,
        topics=[{"topic_id": topic_id, "partitions": rows}], **member)


def init_producer(transactional_id: str | None = None) -> Request:
    return Request("InitProducerId", 4, transactional_id=transactional_id,
                   transaction_timeout_ms=FOREVER_MS)


class Producer:
    """The requests of a producer, from the response to its InitProducerId."""

    def __init__(self, response: Message, transactional_id: str | None = None) -> None:
        self.name, self.sequence = transactional_id, 0
        self.id, self.epoch = response["producer_id"], response["producer_epoch"]

    def request(self, api: str, **fields: Any) -> Request:
        return Request(api, 2, transactional_id=self.name, producer_id=self.id,
                       producer_epoch=self.epoch, **fields)

    def add(self, topic: str, partitions: Iterable[int]) -> Request:
        topics = [{"name": topic, "partitions": list(partitions)}]
        return self.request("AddPartitionsToTxn", topics=topics)

    def write(self, topic: str, partitions: Iterable[int]) -> Request:
        """All writes of a producer have to name the same partitions."""
        batch = bytearray(record_batch([b"value"], self.id, self.epoch, self.sequence))
        batch[COVERED_AT + 1] = TRANSACTIONAL if self.name else 0
        self.sequence += 1
        return produce(topic, partitions, with_right_crc(batch), transactional_id=self.name)

    def add_group(self, group: str) -> Request:
        return self.request("AddOffsetsToTxn", group_id=group)

    def commit(self, group: str, topics: list[Message]) -> Request:
        return self.request("TxnOffsetCommit", group_id=group, topics=topics)

    def end(self, commits: bool = True) -> Request:
        return self.request("EndTxn", committed=commits)
