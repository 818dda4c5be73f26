"""A tagged field of Highwater's that cannot be decoded is an error, and never a default value."""

import pytest

from kit import kafka
from kit.checks import running
from kit.encoding import unsigned_varint
from kit.messages import SCHEMAS, errors, values
from kit.procedures import command

pytestmark = pytest.mark.middle

INVALID_REQUEST = 42
FIRST_TAG = 10000
EARLIEST = -2


def compact(text):
    return unsigned_varint(len(text) + 1) + text


def call_with_tag(connection, api, version, content):
    schema = SCHEMAS[api]
    # The body ends with the number of its tagged fields.
    body = schema.body(version, {})[:-1]
    tag = b"\1" + unsigned_varint(FIRST_TAG) + unsigned_varint(len(content)) + content
    return schema.parse(version, connection.call(schema.key, version, body + tag))


def test_an_undecodable_tag_is_rejected_with_its_name(args):
    with running(args, cores=1) as node, node.connect() as connection:
        for api, version, content, words in [
            ("CreateTopics", 7, compact(b'{"FromTheFuture":1}'), "step of the restore cannot be"),
            ("CreateTopics", 7, compact(b'{"Records":'), "step of the restore cannot be"),
            ("DescribeQuorum", 2, compact(b"[7]"), "balancer_query cannot be decoded"),
            ("AlterPartitionReassignments", 0, b"\3", "pinning is 3"),
        ]:
            response = call_with_tag(connection, api, version, content)
            assert errors(response) == {INVALID_REQUEST}, response
            assert words in next(values(response, "error_message")), response


def test_a_restore_that_has_checked_no_settings_is_rejected(args):
    step = b'{"Begin":{"next_producer_id":1,"last_number":1,"first_epoch":1}}'
    with running(args, cores=1) as node, node.connect() as connection:
        response = call_with_tag(connection, "CreateTopics", 7, compact(step))
    assert "does not check" in next(values(response, "error_message")), response


def test_an_undecodable_compact_tag_deletes_nothing(args):
    def delete_records(connection, content):
        """Names offset 1 of partition 0, which the request would delete without its tag."""
        tag = b"\1" + unsigned_varint(FIRST_TAG) + unsigned_varint(len(content)) + content
        partition = bytes(4) + (1).to_bytes(8) + tag
        topics = b"\2" + compact(b"jobs") + b"\2" + partition + b"\0"
        # The first byte ends the header, which has no tagged fields.
        body = b"\0" + topics + (9000).to_bytes(4) + b"\0"
        return errors(schema.parse(2, connection.call(schema.key, 2, body)))

    def log_start():
        with node.connect() as connection:
            return kafka.list_offset(connection, "jobs", 0, EARLIEST)

    schema = SCHEMAS["DeleteRecords"]
    with running(args, cores=1) as node:
        command(node, "topic", "create", "jobs", "-p1")
        command(node, "produce", "jobs", "--message=kept")
        for unknown in (b"\3", b"\xff"):
            with node.connect() as connection:
                assert delete_records(connection, unknown) == {INVALID_REQUEST}

        # A field of another size makes the request malformed, which ends the connection.
        for malformed in (b"", (1).to_bytes(4)):
            with node.connect() as connection, pytest.raises(ConnectionError):
                delete_records(connection, malformed)
        assert log_start() == 0

        with node.connect() as connection:
            assert not delete_records(connection, b"\0") and log_start() == 1
