"""Every API in every version, before a login and as a user without rights."""

from argparse import Namespace
from pathlib import Path
from typing import Any

from kit import kafka
from kit.checks import in_directory
from kit.connection import Connection
from kit.messages import SCHEMAS, Field, Message, Schema, call, errors, values
from kit.records import record_batch
from kit.secure import Site

from .setup import DENIALS, audited, new_site, serving

BEFORE_LOGIN = ("ApiVersions", "SaslHandshake", "SaslAuthenticate")
NEVER_DENIED = ("DescribeCluster", "ListGroups", "ListTransactions")
# Values that make a request valid, so that only its authorization can fail.
NUMBERS = {
    "acks": -1, "num_partitions": 1, "replication_factor": 1, "count": 9, "offset": -1,
    "resource_type": 2, "resource_type_filter": 2, "pattern_type": 3, "pattern_type_filter": 3,
    "operation": 3, "permission_type": 3, "mechanism": 1, "iterations": 4096, "replica_id": -1,
    "session_timeout_ms": 10_000, "timeout_ms": 10_000, "transaction_timeout_ms": 10_000,
    "partition_max_bytes": 9999,
}


def filled(field: Field, version: int, name: str, topic_id: bytes) -> Any:
    """Every text is `name`, and every array has one element."""
    kind, children = field.kind.removeprefix("[]"), field.children(version)
    constants = {"string": name, "uuid": topic_id, "records": record_batch(), "bytes": bytes(32)}
    value = constants.get(kind, NUMBERS.get(field.name))
    if children and field.name != "cursor":
        value = {it.name: filled(it, version, name, topic_id) for it in children}
        if "topic_id" in value and any(topic_id):
            value["name"] = None
    return [value] if field.kind.startswith("[]") else value


def populate(site: Site, name: str) -> None:
    """A topic, a group, a transactional id, a user, a quota and an ACL with this name."""
    site.admin("topic", "create", name)
    site.admin("produce", name, "-X", f"transactional.id={name}", stdin="hidden")
    site.admin("group", "reset-offsets", name, "--topic", name, "--to-earliest", "--execute")
    site.create_user(name)
    site.allow(name, "read", "--topic", name)
    site.admin("quota", "set", "--user", name, "producer_byte_rate=1GB")


def state(admin: Connection) -> object:
    """The end of the metadata log, and the size of every other log."""
    ends = values(call(admin, "DescribeQuorum", 0), "high_watermark")
    listed = call(admin, "ListGroups", 4)
    return [*ends, *values(call(admin, "DescribeLogDirs", 1), "partition_size"), listed]


def probe(nobody: Connection, api: Schema, version: int, topic_id: bytes) -> None:
    def send(request: Message) -> bytes:
        response: bytes = nobody.call(api.key, version, api.body(version, request))
        assert b"hidden" not in response, f"{api.name} {version} leaks: {response!r}"
        return response

    send({"acks": 1})
    codes = errors(api.parse(version, send(filled(api.request, version, "exists", topic_id))))
    # These versions of DescribeLogDirs have no error code, and list nothing.
    is_silent = api.name in NEVER_DENIED or (api.name == "DescribeLogDirs" and version < 3)
    assert codes <= {*DENIALS} and (codes or is_silent), f"{api.name} {version}: errors {codes}"
    exists, absent = (send(filled(api.request, version, it, b"")) for it in ("exists", "absent"))
    assert exists.replace(b"exists", b"absent") == absent, f"{api.name} {version} tells what exists"


@in_directory
def every_api_changes_and_tells_nothing(args: Namespace, path: Path) -> None:
    site = new_site(args, path)
    with serving(site, "auto_create_topics=true"), site.log_in() as admin:
        populate(site, "hidden")
        populate(site, "exists")
        site.create_user("nobody")
        assert set(kafka.api_versions(admin)) == {it.key for it in SCHEMAS.values()}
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
    "DeleteGroups": "delete:group", "DeleteTopics": "delete:topic", "CreateTopics": "create:topic",
}


@in_directory
def each_right_is_necessary_and_sufficient(args: Namespace, path: Path) -> None:
    site = new_site(args, path)

    def acl(verb: str, need: str, *more: str) -> None:
        operation, kind = need.split(":")
        resource = "--cluster" if kind == "cluster" else f"--{kind}=exists"
        site.admin("acl", verb, "--user=app", "--operation", operation, resource, *more)

    with serving(site):
        populate(site, "exists")
        site.create_user("app")
        app = site.log_in("app")
        for name, text in NEEDS.items():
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
