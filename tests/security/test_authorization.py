"""ACLs and quotas on connections that stay open, the audit log, and the operations endpoint."""

import base64
import hmac
import json
import re
import time
import urllib.error
import urllib.request
from argparse import Namespace
from pathlib import Path
from select import select

import pytest

from kit import commands, groups, kafka, logins, operations
from kit.messages import SCHEMAS, Message, call, errors, values
from kit.records import record_batch
from kit.secure import PASSWORD, Site
from kit.waiting import until
from suite import needs

from .requests import populate
from .setup import CLUSTER_DENIED, TOPIC_DENIED, audited, is_served, new_site, serving

pytestmark = [pytest.mark.middle, pytest.mark.needs(needs.OPENSSL)]


def test_a_revocation_reaches_parked_fetches(args: Namespace, path: Path) -> None:
    site = new_site(args, path)
    with serving(site), site.log_in() as admin:
        site.create_user("app")
        site.allow("app", "read,create", "--topic=t", "--prefixed")
        app, fetch = site.log_in("app"), SCHEMAS["Fetch"]
        topics = [{"name": it, "num_partitions": 2, "replication_factor": 1} for it in "atb"]
        created = call(app, "CreateTopics", 5, topics=topics)["topics"]
        assert [(it["error_code"], it["configs"]) for it in created] == [
            (TOPIC_DENIED, []), (0, []), (TOPIC_DENIED, [])]
        listed = call(app, "Metadata", 9, include_topic_authorized_operations=True)["topics"]
        assert list(values(listed, "operations")) == [1 << 3 | 1 << 5 | 1 << 8]
        wanted = [{"topic": "t", "partitions": [{"partition_max_bytes": 999}]}]
        session = call(app, "Fetch", 7, session_epoch=0, topics=wanted)["session_id"]
        parked = {"session_id": session, "session_epoch": 1, "min_bytes": 1, "max_wait_ms": 9000}
        app.send(fetch.key, 7, fetch.body(7, parked))
        question = ("acl", "check", "--user=app", "--operation=describe", "--topic=t")
        assert "this ACL allows it" in site.admin(*question)
        site.admin("acl", "delete", "--user=app", "--yes")
        site.admin(*question, code=1)
        assert kafka.produce(admin, "t", record_batch([b"late"]))[0] == 0
        ((_, response),) = app.receive()
        assert errors(fetch.parse(7, response)) == {TOPIC_DENIED} and b"late" not in response
        audited(site, "change", "User:app", "CreateTopics", '"result":"NONE"')


def test_a_pattern_assigns_only_visible_topics(args: Namespace, path: Path) -> None:
    site = new_site(args, path)
    with serving(site):
        site.create_user("app")
        site.allow("app", "read", "--topic=t1", "--group=g")
        for topic in ("t1", "t2"):
            site.admin("topic", "create", topic)
        app, member = site.log_in("app"), {"group_id": "g", "member_id": "m", "member_epoch": 0}
        until(lambda: not groups.find_coordinator_error(app, "g"), "the coordinator is there")

        def assigned() -> int:
            first = {} if member["member_epoch"] else {
                "subscribed_topic_regex": "t.*", "topic_partitions": [], "rebalance_timeout_ms": 9}
            response = call(app, "ConsumerGroupHeartbeat", 1, **member, **first)
            member["member_epoch"] = response["member_epoch"]
            return len(list(values(response, "topic_id")))

        assert until(assigned, "an assignment") == 1
        assert "t2" not in str(call(app, "ConsumerGroupDescribe", 0, group_ids=["g"]))
        site.allow("app", "read", "--topic=t2")
        assert assigned() == 2


def test_the_mode_survives_an_operators_slips(args: Namespace, path: Path) -> None:
    site, mode = new_site(args, path), ("config", "set", "--all-brokers")
    with serving(site, "authorization_mode=off") as node:
        site.create_user("app")
        app = site.log_in("app")

        def configure(**configs: str) -> set[int]:
            pairs = [{"name": key.replace("_", "."), "value": it} for key, it in configs.items()]
            resources = [{"resource_type": 4, "configs": pairs}]
            return errors(call(app, "AlterConfigs", 0, resources=resources))

        assert "no authorizer" in site.admin("acl", "list", code=1)
        site.admin(*mode, "authorization.mode=audit")
        kafka.create_topic(app, "t")
        audited(site, "would_deny", "User:app", "Create")
        assert configure(authorization_mode="enforce") == {40}, "it would lock itself out"
        site.allow("app", "alter-configs", "--cluster")
        site.admin(*mode, "authorization.mode=enforce")
        assert configure(authorization_mode="off") == {CLUSTER_DENIED}
        assert not configure(log_retention_ms="99999")
        node.kill()
        node.start_again()
        assert kafka.create_topic_error(site.log_in("app"), "u") == TOPIC_DENIED


def test_a_node_that_starts_with_a_weakened_mode_warns(args: Namespace, path: Path) -> None:
    site = new_site(args, path)
    with serving(site, "authorization_mode=enforce") as node:
        site.admin("config", "set", "--all-brokers", "authorization.mode=off")
        node.stop()
        node.start_again()
        node.line(lambda it: "is weaker than authorization_mode" in it, 10, "warn")


def test_a_quota_pauses_its_user_until_it_is_removed(args: Namespace, path: Path) -> None:
    site = new_site(args, path)
    with serving(site), site.log_in() as admin:
        site.create_user("app")
        site.allow("app", "all", "--topic=t")
        kafka.create_topic(admin, "t")
        data = [{"name": "t", "partition_data": [{"records": record_batch([bytes(70_000)])}]}]
        wanted = [{"topic": "t", "partitions": [{"partition_max_bytes": 99}]}]
        cases: tuple[tuple[str, str, Message], ...] = (
            ("producer_byte_rate=1kB", "Produce", {"acks": 1, "topic_data": data}),
            ("consumer_byte_rate=1kB", "Fetch", {"topics": wanted}),
        )
        for quota, api, request in cases:
            site.admin("quota", "set", "--user=app", quota)
            first = site.log_in("app")
            assert 50_000 < call(first, api, 8, **request)["throttle_time_ms"] < 61_000
            assert call(admin, api, 8, **request)["throttle_time_ms"] == 0
            time.sleep(0.5)
            # New connections inherit the debt, on both cores.
            paused = [first, site.log_in("app"), site.log_in("app")]
            for it in paused:
                it.send(SCHEMAS[api].key, 8, SCHEMAS[api].body(8, request))
            assert not select([it.socket for it in paused], [], [], 0.3)[0], quota
            site.admin("quota", "unset", "--user=app", quota.partition("=")[0])
            assert all(it.receive() for it in paused)
        for entity in ("--user=app", "--ip=127.0.0.1"):
            site.admin("quota", "set", entity, "connection_creation_rate=1")
            began = time.monotonic()
            # Ten are saved up.
            assert all(is_served(site.log_in("app")) for _ in range(13))
            assert time.monotonic() - began > 2, f"the quota of {entity} delays nothing"
            site.admin("quota", "unset", entity, "connection_creation_rate")
        # This allows a microsecond in ten seconds.
        site.admin("quota", "set", "--client-id=highwater-kit", "request_percentage=0.00001")
        for _ in range(100):
            admin.send(SCHEMAS["Metadata"].key, 9, SCHEMAS["Metadata"].body(9, {}))
            if not select([admin.socket], [], [], 0.3)[0]:
                return
            admin.receive()
        raise AssertionError("request_percentage delays nothing")


def http(site: Site, url: str, login: str = "", **headers: str) -> tuple[int, str]:
    if login:
        headers["Authorization"] = f"Basic {base64.b64encode(login.encode()).decode()}"
    request = urllib.request.Request(url, headers=headers)
    try:
        with urllib.request.urlopen(request, context=site.tls, timeout=10) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()


# The query and the status for a user who may describe the cluster and read the topic `app`.
ROUTES = {
    "/v1/config": ("", 403),
    "/v1/sso": ("", 405),
    "/v1/cluster/nodes": ("", 405),
    "/v1/cluster/elections": ("", 405),
    "/v1/cluster/encoded": ("", 405),
    "/v1/cluster/previews": ("", 405),
    "/v1/cluster/partitions": ("topic=app", 200),
    "/v1/cluster/settings": ("topic=app", 403),
    "/v1/cluster/broker-settings": ("", 403),
    "/v1/cluster/offsets": ("topic=app&time=0", 200),
    "/v1/cluster/records": ("topic=hidden", 404),
    "/v1/cluster/download": ("topic=hidden&partition=0&offset=0&part=value", 404),
    "/v1/cluster/group": ("group=hidden", 404),
    "/v1/cluster/mirror": ("mirror=other", 404),
    "/v1/cluster/copy": ("topic=hidden", 404),
    "/v1/cluster/quotas": ("", 403),
}
# As in Kafka, Describe on the cluster allows these listings in full.
LIST_ALL = {"/v1/cluster/users", "/v1/cluster/acls"}


def test_the_endpoint_has_the_same_users(args: Namespace, path: Path) -> None:
    site, app = new_site(args, path), f"app:{PASSWORD}"
    with serving(site) as node:
        url = node.operations
        populate(site, "hidden")
        populate(site, "app")
        assert http(site, f"{url}/health") == http(site, f"{url}/ready") == (200, "{}")
        statuses = [http(site, f"{url}/metrics", it)[0] for it in ("", "app:x", "x:x", app)]
        assert statuses == [401, 401, 401, 403], statuses
        site.allow("app", "describe", "--cluster")
        assert http(site, f"{url}/metrics", app, Host="other.example")[0] == 403
        for route in json.loads(http(site, f"{url}/v1/openapi.json", app)[1])["paths"]:
            query, expected = ROUTES.get(route, ("", 404 if "{" in route else 200))
            status, text = http(site, f"{url}{re.sub('{.*', 'hidden', route)}?{query}", app)
            assert status == expected, f"{route}: {status} {text}"
            assert "hidden" not in text or status == 404 or route in LIST_ALL, f"{route}: {text}"
        metrics, _ = operations.samples(http(site, f"{url}/metrics", app)[1])
        assert any('topic="app"' in name for name in metrics)
        assert metrics['highwater_certificate_expiry_seconds{listener="SECURE"}'] > 360 * 86_400
        assert not json.loads(site.admin("top", "--json", "-d", "200ms"))["problems"]
        site.admin("user", "password", "app", "--generate")
        assert http(site, f"{url}/metrics", app)[0] == 401


def test_no_output_has_a_secret(args: Namespace, path: Path) -> None:
    site = new_site(args, path)
    with serving(site, "log_level=trace") as node:
        site.create_user("app")
        logins.plain(site.connect(), "app", PASSWORD)
        logins.plain(site.connect(), "nobody", PASSWORD)
        salted = logins.Scram(site.connect(), "app").salted(PASSWORD)
        login = f"admin:{site.settings['sasl.password']}"
        shown = http(site, f"{node.operations}/v1/config", login)[1]
        shown += site.admin("produce", "t", "-X", f"sasl.password={PASSWORD}", code=2)
        shown += Path(f"/proc/{node.process.pid}/cmdline").read_text()
    shown += "".join(node.log) + (site.directory / "audit").read_text()
    (segment,) = Path(node.data_dir).glob("topics/__cluster_metadata/*/0/0*.log")
    for flags in ([], ["--records"]):
        shown += commands.output(args.binary, "log", "dump", segment, "--bytes", "--json", *flags)
    server_key = hmac.digest(salted, b"Server Key", "sha256")
    assert '"credential"' in shown and server_key in segment.read_bytes()
    assert salted not in segment.read_bytes()
    for secret in (PASSWORD.encode(), site.settings["sasl.password"].encode(), salted, server_key):
        forms = (secret.decode("latin-1"), secret.hex(), str(list(secret))[1:-1])
        assert not any(form in shown for form in forms), secret
    private = [Path(node.data_dir), site.directory, *site.directory.rglob("*")]
    assert not [it for it in private if it.stat().st_mode & 0o77]
