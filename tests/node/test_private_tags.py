"""A tagged field of Highwater's that cannot be decoded is an error, and never a default value."""

import pytest

from kit.checks import running
from kit.encoding import unsigned_varint
from kit.messages import SCHEMAS, errors, values

pytestmark = pytest.mark.middle

INVALID_REQUEST = 42
FIRST_TAG = 10000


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
