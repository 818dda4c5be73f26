"""Valid requests of every API, and the resources that they name."""

import hashlib
from typing import Any

from kit.connection import Connection
from kit.messages import Field, Message, Schema, call, errors
from kit.records import record_batch
from kit.secure import Site

from .setup import DENIALS

BEFORE_LOGIN = ("ApiVersions", "SaslHandshake", "SaslAuthenticate")
NEVER_DENIED = ("DescribeCluster", "DescribeHealth", "ListGroups", "ListTransactions")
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


def probe(nobody: Connection, api: Schema, version: int, topic_id: bytes) -> None:
    def send(request: Message) -> bytes:
        response: bytes = nobody.call(api.key, version, api.body(version, request))
        assert b"hidden" not in response, f"{api.name} {version} leaks: {response!r}"
        # The node's clock differs between any two responses.
        if now_ms := api.parse(version, response).get("now_ms"):
            return response.replace(now_ms.to_bytes(8, "big"), bytes(8))
        return response

    send({"acks": 1})
    codes = errors(api.parse(version, send(filled(api.request, version, "exists", topic_id))))
    # These versions of DescribeLogDirs have no error code, and list nothing.
    is_silent = api.name in NEVER_DENIED or (api.name == "DescribeLogDirs" and version < 3)
    assert codes <= {*DENIALS} and (codes or is_silent), f"{api.name} {version}: errors {codes}"
    # This request names nothing, and its response changes with time.
    if api.name == "DescribeHealth":
        return
    exists, absent = (send(filled(api.request, version, it, b"")) for it in ("exists", "absent"))
    assert exists.replace(b"exists", b"absent") == absent, f"{api.name} {version} tells what exists"


def set_password(connection: Connection, user: str, password: str, bits: int = 512) -> set[int]:
    """For one mechanism, as kafka-configs does it."""
    salted = hashlib.pbkdf2_hmac(f"sha{bits}", password.encode(), b"salt", 4096)
    row = {"name": user, "mechanism": bits // 256, "iterations": 4096, "salt": b"salt",
           "salted_password": salted}
    return errors(call(connection, "AlterUserScramCredentials", 0, upsertions=[row]))
