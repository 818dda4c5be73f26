"""What the audit log and the mode `audit` report, and who may change credentials."""

import json
from argparse import Namespace
from pathlib import Path
from typing import Any

import pytest

from kit import kafka, logins, operations
from kit.connection import Connection
from kit.messages import SCHEMAS, call, errors
from kit.records import record_batch
from kit.secure import PASSWORD, Site
from kit.waiting import until
from suite import needs

from .test_authorization import http
from .requests import filled, populate, set_password
from .setup import CLUSTER_DENIED, LOGIN_FAILED, audited, new_site, serving

pytestmark = [pytest.mark.middle, pytest.mark.needs(needs.OPENSSL)]

CHANGES = (
    "CreateTopics", "CreatePartitions", "AlterConfigs", "IncrementalAlterConfigs", "DeleteRecords",
    "CreateAcls", "DeleteAcls", "AlterUserScramCredentials", "AlterClientQuotas", "ElectLeaders",
    "AlterPartitionReassignments", "UnregisterBroker", "UpdateFeatures", "WriteTxnMarkers",
    "OffsetDelete", "DeleteGroups", "DeleteTopics",
)
ACL = {"resource_type": 2, "pattern_type": 3, "operation": 3, "permission_type": 3,
       "resource_name": "t", "principal": "User:a", "host": "*"}
INVALID_REQUEST = 42


def entries(site: Site, **wanted: object) -> list[dict[str, Any]]:
    *lines, _ = (site.directory / "audit").read_text().split("\n")
    return [it for it in map(json.loads, lines) if all(it.get(k) == v for k, v in wanted.items())]


def test_every_change_is_logged_each_time_with_its_object(args: Namespace, path: Path) -> None:
    site = new_site(args, path)
    with serving(site) as node, site.log_in() as admin:
        populate(site, "exists")
        site.create_user("nobody")
        nobody = site.log_in("nobody")
        for name in CHANGES * 2:
            version = SCHEMAS[name].versions[0]
            request = filled(SCHEMAS[name].request, version, "exists", b"") | {"deletions": []}
            call(nobody, name, version, **request)
        # Closing the connection does not keep a deletion out of the log.
        with site.log_in() as hasty:
            api = SCHEMAS["DeleteRecords"]
            rows = [{"name": "exists", "partitions": [{"offset": 1}]}]
            hasty.send(api.key, 0, api.body(0, {"topics": rows}))
        deletion = audited(site, "change", "User:admin", "DeleteRecords")
        assert deletion["object"] == {"topic": "exists", "partition": 0, "offset": 1}
        denied = entries(site, event="change", principal="User:nobody", client="highwater-kit")
        assert [it["request"] for it in denied] == [*CHANGES] * 2, denied
        for it in denied:
            assert it["result"].endswith("AUTHORIZATION_FAILED") and it["listener"] == "SECURE", it
            assert "exists" in it["change"] or {*it["object"]} & {"broker", "version"}, it
        assert audited(site, "change", "OffsetCommit")["object"]["group"] == "exists"
        site.admin("acl", "delete", "--user=exists", "--yes")
        acl = audited(site, "change", "User:admin", "DeleteAcls")["object"]["acl"]
        assert (acl["operation"], acl["name"]) == ("Read", "exists")
        secret = [{"name": "ssl.key.password", "value": PASSWORD}]
        call(admin, "AlterConfigs", 0, resources=[{"resource_type": 4, "configs": secret}])
        login = f"admin:{site.settings['sasl.password']}"
        for route in ("config", "connections", "cluster/settings?topic=exists",
                      "cluster/records?topic=exists&partition=0&from=1"):
            assert http(site, f"{node.operations}/v1/{route}", login)[0] == 200, route
            read = audited(site, "http", "User:admin", "urllib", route.partition("?")[0])
            assert (read["status"], read["listener"]) == (200, "ops"), read
        assert read["object"]["topic"] == "exists"
        assert {it["node"] for it in entries(site)} == {1} and PASSWORD not in str(entries(site))


def test_the_audit_log_is_bounded(args: Namespace, path: Path) -> None:
    site = new_site(args, path)
    files = [site.directory / "audit", site.directory / "audit.old"]
    with serving(site, "audit_log_mb=1"), site.log_in() as admin:
        site.create_user("nobody")
        call(site.log_in("nobody"), "CreateAcls", 1, creations=[ACL] * 5000)
        audited(site, "change", '"further_entries":4900')
        for _ in range(15):
            call(admin, "CreateAcls", 1, creations=[ACL] * 500)
        call(admin, "DeleteGroups", 0, groups_names=["g" * 30_000])
    assert len(str(audited(site, "change", "DeleteGroups", '"truncated":true'))) < 3000
    assert all(0 < it.stat().st_size <= 1 << 20 for it in files)


def test_the_mode_audit_repeats_itself_and_covers_listings(args: Namespace, path: Path) -> None:
    site = new_site(args, path)
    with serving(site, "authorization_mode=audit") as node:
        populate(site, "hidden")
        site.admin("topic", "create", "idle", "own")
        site.create_user("app")
        site.allow("app", "write", "--topic=own")
        app = site.log_in("app")
        # A connection begins to remember verdicts with its first granted right.
        assert kafka.produce(app, "own", record_batch())[0] == 0

        def denials() -> float:
            metrics, _ = operations.samples(
                http(site, f"{node.operations}/metrics", f"app:{PASSWORD}")[1])
            return sum(it for name, it in metrics.items() if "authorization_denials" in name)

        def logged(request: str, **more: object) -> int:
            return len(entries(site, event="would_deny", request=request, **more))

        def both_are_repeated() -> bool:
            assert kafka.produce(app, "hidden", record_batch())[0] == 0
            wanted = [{"topic": "idle", "partitions": [{"partition_max_bytes": 99}]}]
            call(app, "Fetch", 6, topics=wanted, min_bytes=1, max_wait_ms=100)
            return min(logged("Produce"), logged("Fetch")) > 1

        for name in ("Metadata", "ListGroups", "ListTransactions"):
            assert "hidden" in str(call(app, name, 1))
        before = denials()
        assert not any(kafka.produce(app, "hidden", record_batch())[0] for _ in range(9))
        assert denials() == before + 10, "nine sends and one scrape"
        until(both_are_repeated, "a producer and an idle consumer are logged again", 60)
        for request in ("Metadata", "ListGroups", "ListTransactions", "/metrics"):
            assert logged(request, resource="hidden", filtered=True), request


def test_only_a_super_user_changes_a_super_user(args: Namespace, path: Path) -> None:
    site = new_site(args, path)
    with serving(site, "super_users=User:admin;User:future"), site.log_in() as admin:
        site.create_user("app")
        site.allow("app", "all", "--cluster")
        app, deletions = site.log_in("app"), [{"name": "admin", "mechanism": 1}]
        for mode in ("off", "audit", "enforce"):
            site.admin("config", "set", "--all-brokers", f"authorization.mode={mode}")
            for user in ("admin", "future"):
                assert set_password(app, user, "mine") == {CLUSTER_DENIED}, (mode, user)
            deleted = call(app, "AlterUserScramCredentials", 0, deletions=deletions)
            assert errors(deleted) == {CLUSTER_DENIED} and not set_password(app, "other", "x")
        assert not set_password(admin, "future", "x")


def test_a_new_password_ends_the_old_one(args: Namespace, path: Path) -> None:
    site = new_site(args, path)
    with serving(site) as node, site.log_in() as admin:
        site.create_user("app")
        for bits, old, new in ((512, PASSWORD, "second"), (256, "second", "third")):
            assert not set_password(admin, "app", new, bits)
            for password, codes, status in ((old, {LOGIN_FAILED}, 401), (new, set(), 200)):
                assert errors(logins.plain(site.connect(), "app", password)) == codes
                assert http(site, f"{node.operations}/v1/session", f"app:{password}")[0] == status


def test_a_late_first_user_file_is_ignored(args: Namespace, path: Path) -> None:
    site = new_site(args, path)
    with serving(site, "first_user_file=", "authorization_mode=off", *site.listener("PLAINTEXT")):
        assert not set_password(Connection("127.0.0.1", site.port + 2), "app", "x")
    with serving(site) as node:
        node.line(lambda it: "first_user_file is ignored" in it, 10, "warn")
        login = logins.plain(site.connect(), "admin", site.settings["sasl.password"])
        assert errors(login) == {LOGIN_FAILED}


def test_an_acl_needs_a_host_that_can_match(args: Namespace, path: Path) -> None:
    site = new_site(args, path)
    with serving(site), site.log_in() as admin:
        for hosts, codes in (
            ("a.example 10.0.0.0/8 10.0.0.* 10.0.0.1:9 0.0.0.0 ::ffff:1.2.3.4", {INVALID_REQUEST}),
            ("* 10.0.0.1 ::1 0:0:0:0:0:0:0:1", set()),
        ):
            for host in hosts.split():
                created = call(admin, "CreateAcls", 1, creations=[ACL | {"host": host}])
                assert errors(created) == codes, host
