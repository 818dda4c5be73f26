"""Requests about consumer groups, written by hand like those of `kafka`; members are
`group_member`'s."""

import struct

from kit.encoding import Reader, string
from kit.protocol import COORDINATOR_NOT_READY, Api
from kit.waiting import until

COMMIT_VERSION, OFFSET_FETCH_VERSION = 2, 5


def find_coordinator_error(connection, group):
    answer = connection.call(Api.FIND_COORDINATOR, 0, string(group))
    return struct.unpack_from(">h", answer)[0]


def list_groups(connection):
    """Names of all groups."""
    answer = Reader(connection.call(Api.LIST_GROUPS, 2, b""), 4)
    error, count = answer.numbers("hi")
    assert error == 0, f"ListGroups: error {error}"
    names = set()
    for _ in range(count):
        names.add(answer.string())
        answer.string()
    return names


def describe_group(connection, group):
    """(error, state, number of members)"""
    body = struct.pack(">i", 1) + string(group)
    answer = Reader(connection.call(Api.DESCRIBE_GROUPS, 0, body), 4)
    error = answer.number("h")
    answer.string()
    state, _, _ = answer.string(), answer.string(), answer.string()
    return error, state, answer.number("i")


# Committed offsets.


def commit_body(group, topic, partition, offset):
    body = string(group) + struct.pack(">i", -1) + string("") + struct.pack(">qi", -1, 1)
    return body + string(topic) + struct.pack(">iiq", 1, partition, offset) + string("")


def commit_error(answer):
    """The error of an answer with one partition."""
    fields = Reader(answer, 4)
    fields.string()
    return fields.numbers("iih")[2]


def commit(connection, group, topic, partition, offset):
    """The error."""
    body = commit_body(group, topic, partition, offset)
    return commit_error(connection.call(Api.OFFSET_COMMIT, COMMIT_VERSION, body))


def offset_fetch_body(group, topic, partitions):
    body = string(group) + struct.pack(">i", 1) + string(topic)
    return body + struct.pack(f">i{len(partitions)}i", len(partitions), *partitions)


def parse_offset_fetch(answer):
    """(error, {partition: committed offset, -1 for none})"""
    fields = Reader(answer, 4)
    offsets, first_error = {}, 0
    for _ in range(fields.number("i")):
        fields.string()
        for _ in range(fields.number("i")):
            partition, offset, _ = fields.numbers("iqi")
            fields.string()
            error = fields.number("h")
            first_error = first_error or error
            offsets[partition] = offset
    return fields.number("h") or first_error, offsets


def offset_fetch(connection, group, topic, partitions):
    """(error, {partition: committed offset, -1 for none})"""
    body = offset_fetch_body(group, topic, partitions)
    return parse_offset_fetch(connection.call(Api.OFFSET_FETCH, OFFSET_FETCH_VERSION, body))


def offset_fetch_when_loaded(connection, group, topic, partitions):
    """`offset_fetch`, retried as by a stock client: a coordinator loads its log after a startup,
    an election or a restore. The connection has to lead to the coordinator's node."""

    def response():
        error, offsets = offset_fetch(connection, group, topic, partitions)
        return None if error in COORDINATOR_NOT_READY else (error, offsets)

    return until(response, f"the coordinator of {group} has loaded")
