"""The largest requests of an API, generated from its schema, and large objects for them."""

import contextlib
import struct
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from kit.connection import Connection
from kit.encoding import unsigned_varint
from kit.messages import LAYOUTS, SCHEMAS, Field, Message, Schema, call, errors, values
from kit.records import record_batch
from kit.waiting import until

# The name of a topic, a classic group and a transactional id. Other groups have a prefix.
LARGE = "large"
GROUP_KINDS = ("Consumer", "Share", "Streams")
PARTITIONS, PRODUCERS, MEMBERS, TIMEOUT_MS = 500, 2000, 20, 600_000
TEXT_BYTES = 32_000
# A distinct entry has its number in the place of these.
NUMBERED_TEXT, NUMBERED_INT = "#######", 0x23232323
TOPIC = 2
NUMBERS = {
    "resource_type": TOPIC, "acks": -1, "num_partitions": 1, "replication_factor": 1,
    "timeout_ms": 20_000, "session_timeout_ms": 10_000, "rebalance_timeout_ms": 1000,
    "max_bytes": 2**31 - 1, "partition_max_bytes": 2**31 - 1, "response_partition_limit": 2**31 - 1,
    "max_records": 500, "batch_size": 500, "generation_id": -1, "generation_id_or_member_epoch": -1,
    "include_synonyms": True, "include_documentation": True, "validate_only": False,
    "pattern_type": 3, "operation": 3, "permission_type": 3,
}
SHAPES = ("repeated", "distinct", "huge")


@dataclass(frozen=True)
class Filling:
    """One array of a request, and what its entries are like."""

    schema: Schema
    version: int
    path: tuple[str, ...]
    shape: str

    def __str__(self) -> str:
        return f"{self.schema.name} {self.version} with {self.shape} {'.'.join(self.path)}"


def fillings(schema: Schema) -> Iterator[Filling]:
    """The first version names topics, and the last one has all fields."""

    def arrays(field: Field, version: int, path: tuple[str, ...]) -> Iterator[tuple[str, ...]]:
        for child in field.children(version):
            if child.kind.startswith("[]"):
                yield (*path, child.name)
            yield from arrays(child, version, (*path, child.name))

    for version in sorted({schema.versions[0], schema.versions[-1]}):
        for path in arrays(schema.request, version, ()):
            yield from (Filling(schema, version, path, shape) for shape in SHAPES)


class Request:
    """The bytes of a filling, for any number of entries."""

    def __init__(self, filling: Filling, topic_id: bytes, producer: Message) -> None:
        self.filling, self.topic_id, self.producer = filling, topic_id, producer
        schema, version = filling.schema, filling.version
        self.is_flexible = version in schema.flexible

        requests = (self.value(schema.request, "", (), count) for count in (0, 1))
        empty, single = (schema.body(version, it) for it in requests)
        count_end = next(at for at, byte in enumerate(empty) if byte != single[at]) + 1
        self.head = empty[:count_end - (1 if self.is_flexible else 4)]
        self.tail = empty[count_end:]
        self.entry = single[count_end:len(single) - len(self.tail)]

    def value(self, field: Field, kind: str, path: tuple[str, ...], count: int) -> Any:
        """The filled array has `count` entries. Any other has one, which names a large object."""
        filling = self.filling
        is_filled = path[:len(filling.path)] == filling.path
        is_own = is_filled and len(path) <= len(filling.path) + 1 and filling.shape != "repeated"
        if kind.startswith("[]"):
            is_on_path = path == filling.path[:len(path)]
            # Null asks for everything.
            if filling.version in field.nullable and not is_on_path:
                return None
            length = count if path == filling.path else 1
            return [self.value(field, kind[2:], path, count)] * length

        if kind in ("string", "bytes") and is_own:
            return NUMBERED_TEXT.ljust(TEXT_BYTES if filling.shape == "huge" else 0, "x")
        if kind in ("string", "bytes"):
            api = filling.schema.name
            group_kind = next((it for it in GROUP_KINDS if it in api and "group" in field.name), "")
            return record_batch() if field.name == "records" else group_kind + LARGE
        if kind == "uuid":
            return NUMBERED_TEXT.encode() if is_own else self.topic_id
        if kind in LAYOUTS:
            is_index = kind == "int32" and (field.kind.startswith("[]") or "index" in field.name
                                            or field.name == "partition")
            usual = (NUMBERS | self.producer).get(field.name)
            return NUMBERED_INT if is_own and is_index else usual
        children = field.children(filling.version)
        return {it.name: self.value(it, it.kind, (*path, it.name), count) for it in children}

    def body(self, count: int) -> bytes:
        length = unsigned_varint(count + 1) if self.is_flexible else struct.pack(">i", count)
        text, number = NUMBERED_TEXT.encode(), struct.pack(">i", NUMBERED_INT)
        if text in self.entry:
            entries = b"".join(self.entry.replace(text, b"%07x" % it) for it in range(count))
        elif number in self.entry:
            entries = b"".join(self.entry.replace(number, it.to_bytes(4)) for it in range(count))
        else:
            entries = self.entry * count
        return self.head + length + entries + self.tail


def is_answered(connection: Connection, filling: Filling, body: bytes) -> bool:
    """False if the node closes the connection instead."""
    with connection, contextlib.suppress(ConnectionError):
        connection.call(filling.schema.key, filling.version, body)
        return True
    return False


def succeed(connection: Connection, api: str, version: int, /, **request: Any) -> Message:
    def attempt() -> Message | None:
        response = call(connection, api, version, **request)
        return None if errors(response) else response

    return dict(until(attempt, f"{api} without errors"))


def create_large_objects(connection: Connection) -> tuple[bytes, Message]:
    """Returns the topic's id, and the fields that identify the producer of the open transaction."""
    topic = {"name": LARGE, "num_partitions": PARTITIONS, "replication_factor": 1}
    topic_id = next(values(succeed(connection, "CreateTopics", 7, topics=[topic]), "topic_id"))
    for key_type in (0, 1):
        succeed(connection, "FindCoordinator", 4, key_type=key_type, coordinator_keys=[LARGE])

    batches = [record_batch([bytes(500_000)])]
    batches += [record_batch([b""], 10**6 + it, 0, 0) for it in range(PRODUCERS)]
    for batch in batches:
        data = [{"name": LARGE, "partition_data": [{"index": 0, "records": batch}]}]
        body = SCHEMAS["Produce"].body(9, {"acks": 0, "timeout_ms": TIMEOUT_MS, "topic_data": data})
        connection.send(SCHEMAS["Produce"].key, 9, body)

    new = succeed(connection, "InitProducerId", 4, transactional_id=LARGE,
                  transaction_timeout_ms=TIMEOUT_MS)
    producer = {it: new[it] for it in ("producer_id", "producer_epoch")}
    topics = [{"name": LARGE, "partitions": list(range(PARTITIONS))}]
    succeed(connection, "AddPartitionsToTxn", 3, transactional_id=LARGE, topics=topics, **producer)

    create_large_groups(connection)
    return topic_id, producer


def create_large_groups(connection: Connection) -> None:
    offsets = [{"partition_index": it, "committed_metadata": "m" * 4000} for it in range(200)]
    succeed(connection, "OffsetCommit", 8, group_id=LARGE, generation_id_or_member_epoch=-1,
            topics=[{"name": LARGE, "partitions": offsets}])
    joined = succeed(connection, "JoinGroup", 3, group_id=LARGE, session_timeout_ms=TIMEOUT_MS,
                     rebalance_timeout_ms=1000, protocol_type="large",
                     protocols=[{"name": LARGE, "metadata": bytes(900_000)}])
    succeed(connection, "SyncGroup", 2, group_id=LARGE, generation_id=joined["generation_id"],
            member_id=joined["member_id"])

    names = [LARGE, *(f"{it:0200}" for it in range(100))]
    request = {
        "rebalance_timeout_ms": TIMEOUT_MS, "subscribed_topic_names": names, "topic_partitions": [],
        "topology": {"subtopologies": [{"subtopology_id": "0", "source_topics": names}]},
        "client_tags": [], "active_tasks": [], "standby_tasks": [], "warmup_tasks": [],
    }
    for kind in GROUP_KINDS:
        api = f"{kind}GroupHeartbeat"
        for number in range(MEMBERS):
            succeed(connection, api, SCHEMAS[api].versions[-1], group_id=kind + LARGE,
                    member_id=f"{number:021}A", process_id=f"process-{number}", **request)
