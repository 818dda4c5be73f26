"""Every API in every version, before a login and as a user without rights."""

from argparse import Namespace
from pathlib import Path

import pytest

from kit import kafka
from kit.connection import Connection
from kit.messages import SCHEMAS, call, errors, values
from suite import needs

from .requests import BEFORE_LOGIN, filled, populate, probe
from .setup import DENIALS, audited, new_site, serving

pytestmark = [pytest.mark.middle, pytest.mark.needs(needs.OPENSSL)]

# Private APIs are listed only for Highwater's own tools, but anyone can send them.
FIRST_PRIVATE_KEY = 10_000


def state(admin: Connection) -> object:
    """The end of the metadata log, and the size of every other log."""
    ends = values(call(admin, "DescribeQuorum", 0), "high_watermark")
    listed = call(admin, "ListGroups", 4)
    return [*ends, *values(call(admin, "DescribeLogDirs", 1), "partition_size"), listed]


def test_every_api_changes_and_tells_nothing(args: Namespace, path: Path) -> None:
    site = new_site(args, path)
    with serving(site, "auto_create_topics=true"), site.log_in() as admin:
        populate(site, "hidden")
        populate(site, "exists")
        site.create_user("nobody")
        public = {it.key for it in SCHEMAS.values() if it.key < FIRST_PRIVATE_KEY}
        assert set(kafka.api_versions(admin)) == public
        (topic_id,) = values(call(admin, "Metadata", 12, topics=[{"name": "hidden"}]), "topic_id")
        before, nobody = state(admin), site.log_in("nobody")
        for api in (it for it in SCHEMAS.values() if it.name not in BEFORE_LOGIN):
            for version in api.versions:
                probe(nobody, api, version, topic_id)
                with site.connect() as stranger:
                    request = filled(api.request, version, "exists", topic_id)
                    stranger.send(api.key, version, api.body(version, request))
                    assert stranger.is_closed(), f"{api.name} {version} is served before a login"
        assert state(admin) == before, f"{state(admin)} was {before}"
        audited(site, "denied", "User:nobody", "Write", "exists")


# The least that a request needs, by the flags of `acl create`.
NEEDS = {
    "Produce": "write:topic write:transactional-id", "Fetch": "read:topic",
    "ListOffsets": "describe:topic", "Metadata": "describe:topic",
    "CreatePartitions": "alter:topic", "DeleteRecords": "delete:topic",
    "DescribeProducers": "read:topic", "DescribeConfigs": "describe-configs:topic",
    "IncrementalAlterConfigs": "alter-configs:topic", "Heartbeat": "read:group",
    "OffsetCommit": "read:group read:topic", "OffsetFetch": "describe:group describe:topic",
    "OffsetDelete": "delete:group read:topic", "DescribeGroups": "describe:group",
    "ConsumerGroupHeartbeat": "read:group describe:topic", "EndTxn": "write:transactional-id",
    "AddPartitionsToTxn": "write:transactional-id write:topic",
    "AddOffsetsToTxn": "write:transactional-id read:group",
    "TxnOffsetCommit": "write:transactional-id read:group read:topic",
    "DescribeTransactions": "describe:transactional-id", "DescribeAcls": "describe:cluster",
    "CreateAcls": "alter:cluster", "AlterClientQuotas": "alter-configs:cluster",
    "ShareGroupHeartbeat": "read:group describe:topic",
    "ShareGroupDescribe": "describe:group describe:topic",
    "StreamsGroupDescribe": "describe:group", "AlterShareGroupOffsets": "read:group",
    "DescribeShareGroupOffsets": "describe:group describe:topic",
    "DeleteShareGroupOffsets": "delete:group",
    "DeleteGroups": "delete:group", "DeleteTopics": "delete:topic", "CreateTopics": "create:topic",
    "OffsetForLeaderEpoch": "describe:topic", "WriteTxnMarkers": "alter:cluster",
}
# Kafka accepts these instead.
ALTERNATIVES = (
    ("DeleteTopics", "delete:cluster"), ("CreateTopics", "create:cluster"),
    ("OffsetForLeaderEpoch", "cluster-action:cluster"),
    ("WriteTxnMarkers", "cluster-action:cluster"),
)


def test_each_right_is_necessary_and_sufficient(args: Namespace, path: Path) -> None:
    site = new_site(args, path)

    def acl(verb: str, need: str, *more: str) -> None:
        operation, kind = need.split(":")
        resource = "--cluster" if kind == "cluster" else f"--{kind}=exists"
        site.admin("acl", verb, "--user=app", "--operation", operation, resource, *more)

    with serving(site):
        populate(site, "exists")
        site.create_user("app")
        app = site.log_in("app")
        for name, text in (*NEEDS.items(), *ALTERNATIVES):
            version, needs = SCHEMAS[name].versions[0], text.split()
            request = filled(SCHEMAS[name].request, version, "exists", b"")
            for need in needs:
                acl("create", need)
            for need in needs:
                acl("create", need, "--deny")
                assert errors(call(app, name, version, **request)) & {*DENIALS}, (name, need)
                acl("delete", need, "--deny", "--yes")
            assert not errors(call(app, name, version, **request)) & {*DENIALS}, name
            site.admin("acl", "delete", "--user=app", "--yes")
