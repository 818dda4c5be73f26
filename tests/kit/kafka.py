"""Requests about topics and their records, written by hand.

Shares no code with the broker or its client: an error common to both would go unnoticed otherwise.
Non-flexible versions, but for those that go by topic ids. A function named after a request sends
it; `..._body` is for callers that send it themselves.
"""

import struct
from collections import namedtuple

from kit.encoding import Reader, compact_string, string, unsigned_varint
from kit.protocol import Api, Error

TIMEOUT_MS = 30_000
EARLIEST, LATEST = -2, -1
# Versions that the bodies here are written in.
PRODUCE_VERSION, FETCH_VERSION, LIST_OFFSETS_VERSION = 8, 11, 2
CREATE_TOPICS_VERSION, DELETE_TOPICS_VERSION = 4, 3
NO_SESSION = -1

# Of a partition, by the ids of nodes; the leader is -1 where there is none.
Placement = namedtuple("Placement", "leader replicas in_sync")


def api_versions(connection):
    """What the broker serves: {request: (lowest version, highest)}; ApiVersions 0."""
    answer = Reader(connection.call(Api.API_VERSIONS, 0, b""))
    error, count = answer.numbers("hi")
    assert error == 0, f"ApiVersions: error {error}"
    entries = (answer.numbers("hhh") for _ in range(count))
    return {key: (lowest, highest) for key, lowest, highest in entries}


# Topics.


def create_topic_body(topic, partitions=1):
    body = struct.pack(">i", 1) + string(topic) + struct.pack(">ihii", partitions, 1, 0, 0)
    return body + struct.pack(">i?", TIMEOUT_MS, False)


def create_topic_error(connection, topic, partitions=1):
    body = create_topic_body(topic, partitions)
    answer = Reader(connection.call(Api.CREATE_TOPICS, CREATE_TOPICS_VERSION, body), 8)
    answer.string()
    return answer.number("h")


def create_topic(connection, topic, partitions=1):
    error = create_topic_error(connection, topic, partitions)
    assert error == 0, f"CreateTopics {topic}: error {error}"


def delete_topic_body(topic):
    return struct.pack(">i", 1) + string(topic) + struct.pack(">i", TIMEOUT_MS)


def delete_topic(connection, topic):
    answer = connection.call(Api.DELETE_TOPICS, DELETE_TOPICS_VERSION, delete_topic_body(topic))
    (error,) = struct.unpack_from(">h", answer, len(answer) - 2)
    assert error == 0, f"DeleteTopics {topic}: error {error}"


def _read_brokers(answer):
    """The ids in the list of a Metadata response."""
    brokers = []
    for _ in range(answer.number("i")):
        brokers.append(answer.number("i"))
        # Host, port, rack.
        answer.string()
        answer.numbers("i")
        answer.string()
    return brokers


def brokers_and_controller(connection):
    """Their ids by Metadata 1, about no topic."""
    answer = Reader(connection.call(Api.METADATA, 1, struct.pack(">i", 0)))
    brokers = sorted(_read_brokers(answer))
    return brokers, answer.number("i")


def broker_count(connection):
    return len(brokers_and_controller(connection)[0])


def quorum_leader(connection):
    """Who leads the metadata, by DescribeQuorum 0; as its controller Kafka names any broker."""
    body = b"\0\2" + compact_string("__cluster_metadata") + b"\2" + bytes(4) + b"\0\0\0"
    answer = Reader(connection.call(Api.DESCRIBE_QUORUM, 0, body), 1)
    error = answer.number("hx")
    assert error == 0, f"DescribeQuorum: error {error}"
    answer.compact_binary()
    _, error, leader = answer.numbers("xihi")
    assert error == 0 and leader >= 0, f"DescribeQuorum: error {error}, leader {leader}"
    return leader


def leaders(connection, topic):
    """{partition: id of its leader, -1 for none}"""
    return {partition: one.leader for partition, one in placements(connection, topic).items()}


def placements(connection, topic):
    """{partition: its `Placement`} by Metadata 4; creates no topic."""
    body = struct.pack(">i", 1) + string(topic) + b"\0"
    answer = Reader(connection.call(Api.METADATA, 4, body), 4)
    _read_brokers(answer)
    # The cluster's id, the controller's, and the number of topics.
    answer.string()
    answer.numbers("ii")
    # The topic's error, name, and whether it is internal; of each partition its error first.
    answer.number("h")
    answer.string()
    found = {}
    for _ in range(answer.numbers("xi")[0]):
        _, partition, leader = answer.numbers("hii")
        replicas = answer.numbers("i" * answer.number("i"))
        found[partition] = Placement(leader, replicas, answer.numbers("i" * answer.number("i")))
    return found


def partition_count(connection, topic):
    """0 where there is no such topic."""
    return len(leaders(connection, topic))


def topic_id(connection, topic):
    """(error, id) by Metadata 10, the first version with topic ids."""
    body = b"\0" + unsigned_varint(2) + bytes(16) + compact_string(topic) + b"\0"
    answer = Reader(connection.call(Api.METADATA, 10, body + b"\0\0\0\0"), 5)
    for _ in range(answer.compact_count()):
        # Id, host, port, rack, tags.
        answer.numbers("i")
        answer.compact_binary()
        answer.numbers("i")
        answer.compact_binary()
        answer.numbers("x")
    answer.compact_binary()
    answer.numbers("i")
    topics = answer.compact_count()
    assert topics == 1, f"{topics} topics for the one that was asked for"
    error = answer.number("h")
    answer.compact_binary()
    return error, answer.take(16)


# Producing.


def init_producer_id(connection):
    """(producer id, epoch)"""
    answer = Reader(connection.call(Api.INIT_PRODUCER_ID, 1, struct.pack(">hi", -1, 60_000)), 4)
    error, producer_id, epoch = answer.numbers("hqh")
    assert error == 0, f"InitProducerId: error {error}"
    return producer_id, epoch


def produce_body(topic, partition, batch, acks=-1):
    return produce_many_body(topic, {partition: batch}, acks)


def produce_many_body(topic, batches, acks=-1):
    """A batch for each of several partitions, or None: {partition: batch}."""
    body = [struct.pack(">hhii", -1, acks, TIMEOUT_MS, 1), string(topic)]
    body.append(struct.pack(">i", len(batches)))
    for partition, batch in batches.items():
        size = -1 if batch is None else len(batch)
        body += [struct.pack(">ii", partition, size), batch or b""]
    return b"".join(body)


def parse_produce(answer):
    """(partition, error, base offset) of the first partition."""
    (length,) = struct.unpack_from(">h", answer, 4)
    return struct.unpack_from(">ihq", answer, 4 + 2 + length + 4)


def produce(connection, topic, batch, partition=0):
    """(error, base offset)"""
    body = produce_body(topic, partition, batch)
    return parse_produce(connection.call(Api.PRODUCE, PRODUCE_VERSION, body))[1:]


def produce_errors(connection, topic, batches):
    """{partition: error} for {partition: batch}"""
    body = produce_many_body(topic, batches)
    answer = Reader(connection.call(Api.PRODUCE, PRODUCE_VERSION, body), 4)
    answer.string()
    errors = {}
    for _ in range(answer.number("i")):
        partition, error, *_, refused_records = answer.numbers("ihqqqi")
        assert refused_records == 0, f"records of partition {partition} are refused: error {error}"
        answer.string()
        errors[partition] = error
    return errors


# Reading.


def fetch_body(topic, partition, offset, bytes_max=8 << 20, wait_ms=0, session_epoch=NO_SESSION):
    """One partition; epoch 0 requests a session."""
    body = struct.pack(">iiiibii", -1, wait_ms, 1, bytes_max, 0, 0, session_epoch)
    body += struct.pack(">i", 1) + string(topic)
    body += struct.pack(">iiiqqi", 1, partition, -1, offset, -1, bytes_max)
    return body + struct.pack(">i", 0) + string("")


def fetch(connection, topic, partition, offset, bytes_max=8 << 20, wait_ms=0):
    """(error, high-water mark, log start, record bytes)"""
    body = fetch_body(topic, partition, offset, bytes_max, wait_ms)
    answer = Reader(connection.call(Api.FETCH, FETCH_VERSION, body), 4)
    error, _, topics = answer.numbers("hii")
    assert error == 0 and topics == 1, f"fetch: error {error}, {topics} topics"
    answer.string()
    _, _, error, high_watermark, _, log_start, aborted = answer.numbers("iihqqqi")
    # Aborted transactions, and the replica to read from.
    answer.take(max(aborted, 0) * 16 + 4)
    return error, high_watermark, log_start, answer.binary()


def fetch_session(connection, topic):
    """The session that a fetch of the first partition opens, 0 for none."""
    body = fetch_body(topic, 0, 0, 1 << 20, session_epoch=0)
    answer = Reader(connection.call(Api.FETCH, FETCH_VERSION, body), 4)
    error, session, topics = answer.numbers("hii")
    assert error == 0 and topics == 1, f"fetch: error {error}, {topics} topics"
    return session


def fetch_by_id(connection, topic_id, partition, offset, wait_ms):
    """(error, record bytes) of one partition; Fetch 13, the first version that goes by ids."""
    body = b"\0" + struct.pack(">iiiibii", -1, wait_ms, 1, 1 << 20, 0, 0, NO_SESSION)
    body += unsigned_varint(2) + topic_id + unsigned_varint(2)
    body += struct.pack(">iiqiqi", partition, -1, offset, -1, -1, 1 << 20) + b"\0\0"
    # No partitions to forget, no rack, no tags.
    answer = Reader(connection.call(Api.FETCH, 13, body + b"\1\1\0"), 5)
    error = answer.numbers("hi")[0]
    if answer.compact_count() < 1 or error:
        return error or Error.UNKNOWN_TOPIC_ID, b""
    answer.take(16)
    partitions = answer.compact_count()
    assert partitions == 1, f"{partitions} partitions for the one that was asked for"
    _, error = answer.numbers("ih")
    answer.numbers("qqq")
    aborted = answer.compact_count()
    assert aborted <= 0, "aborted transactions without transactions"
    answer.numbers("i")
    return error, answer.compact_binary()


def list_offsets_body(topic, partitions, timestamp):
    """By version 2, which has a byte more than version 1: the isolation level."""
    body = struct.pack(">ibi", -1, 0, 1) + string(topic) + struct.pack(">i", len(partitions))
    return body + b"".join(struct.pack(">iq", one, timestamp) for one in partitions)


def list_offsets_errors(connection, topic, partitions):
    """{partition: error} to the question where they end."""
    body = list_offsets_body(topic, partitions, LATEST)
    answer = Reader(connection.call(Api.LIST_OFFSETS, LIST_OFFSETS_VERSION, body), 8)
    answer.string()
    return dict(answer.numbers("ihqq")[:2] for _ in range(answer.number("i")))


def list_offset_answer(connection, topic, partition, timestamp):
    """(error, offset)"""
    body = list_offsets_body(topic, [partition], timestamp)
    answer = Reader(connection.call(Api.LIST_OFFSETS, LIST_OFFSETS_VERSION, body), 8)
    answer.string()
    _, _, error, _, offset = answer.numbers("iihqq")
    return error, offset


def list_offset(connection, topic, partition, timestamp):
    error, offset = list_offset_answer(connection, topic, partition, timestamp)
    assert error == 0, f"ListOffsets: error {error}"
    return offset
