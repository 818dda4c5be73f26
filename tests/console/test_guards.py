"""Who may see and change what, and what invalid requests get."""

import base64
import http.client
import json
import re
import ssl
from argparse import Namespace
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import urlencode, urlsplit

import pytest

from console.test_flows import SETS
from kit import commands, environments, groups, machine
from kit.binary import ROOT
from kit.browser import Console, browse
from kit.checks import running
from kit.secure import PASSWORD, SecureCluster, SecureNode, Site
from kit.token_issuer import TokenIssuer
from kit.waiting import until
from suite import needs

pytestmark = [pytest.mark.middle, pytest.mark.needs(*needs.BROWSER, needs.OPENSSL)]

# A valid value for each field.
VALID: dict[str, Any] = {
    "topic": "secret", "group": "secret-readers", "partition": 0, "partitions": 9, "from": 0,
    "offset": 0, "offsets": [[0, 0]], "part": "value", "settings": {"retention.ms": "9999999"},
    "node": 1, "action": "resume", "user": "admin", "password": "new", "replace": True,
    "principal": "User:guest", "host": "*", "resource_type": "Topic", "name": "*", "limit": 1,
    "pattern_type": "Literal", "operation": "All", "permission": "Allow",
    "role": "Group:a", "member": "User:guest", "json": "1",
    "entity": {"user": "admin"}, "quota": "producer_byte_rate", "before": 0, "id": "secret-writer",
}
ODD: tuple[object, ...] = (
    None, "", -1, 0, 2**31 - 1, 2**63 - 1, 2**64, 1.5, True, "\0<é>", "x" * 3000, [], [[]],
    [[-1, -1]], [["", ""]], {}, {"": None})


def routes() -> list[tuple[str, str, dict[str, Any]]]:
    """All of /v1/cluster, with valid fields."""
    found = []
    described = json.loads((ROOT / "engine/ops/openapi.json").read_text())["paths"]
    for path in (it for it in described if it.startswith("/v1/cluster")):
        for method, it in described[path].items():
            names = [one["name"] for one in it.get("parameters", [])] if method == "get" else (
                it["requestBody"]["content"]["application/json"]["schema"]["properties"])
            found.append((method.upper(), path, {name: VALID.get(name) for name in names}))
    return found


@dataclass
class Api:
    address: str
    headers: dict[str, str] = field(default_factory=dict)
    tls: ssl.SSLContext | None = None
    source: str = "127.0.0.1"

    def __call__(self, method: str, path: str, /, **fields: object) -> tuple[int, str]:
        place = urlsplit(self.address).netloc.replace("0.0.0.0", "127.0.0.1")
        options: Any = {"timeout": 60, "source_address": (self.source, 0)}
        connection = (http.client.HTTPSConnection(place, context=self.tls, **options) if self.tls
                      else http.client.HTTPConnection(place, **options))
        fields = {name: value for name, value in fields.items() if value is not None}
        query, body = (urlencode(fields), None) if method == "GET" else ("", json.dumps(fields))
        headers = {"Content-Type": "application/json", "Connection": "close"} | self.headers
        connection.request(method, f"{path}?{query}", body, headers)
        with connection.getresponse() as response:
            if cookie := response.getheader("Set-Cookie"):
                self.headers["Cookie"] = cookie.partition(";")[0]
            return response.status, response.read().decode(errors="replace")

    def statuses(self, *methods: str) -> set[int]:
        return {self(*it[:2], **it[2])[0] for it in routes() if not methods or it[0] in methods}


def test_other_sites_and_hosts_are_rejected(args: Namespace) -> None:
    with running(args) as node:
        for header in ({"Origin": "http://127.0.0.1:1"}, {"Origin": "null"},
                       {"Sec-Fetch-Site": "same-site"}, {"Host": "other.example"}):
            assert Api(node.operations, node.token | header).statuses() == {403}, header
        assert Api(node.operations, {"Content-Type": "text/plain"}).statuses("POST") == {415}


def test_an_open_endpoint_needs_a_setting_for_records_and_changes(args: Namespace) -> None:
    wanted = {"auto": [200, 403, 403], "read": [200, 404, 403], "write": [200, 404, 200],
              "off": [404, 404, 404], "describe": [200, 403, 403]}
    for level, statuses in wanted.items():
        with running(args, sets=["ops_listen=0.0.0.0:0", f"ops_console={level}"]) as node:
            api = Api(node.operations, node.token, source="127.0.0.9")
            assert [api("GET", "/v1/cluster")[0], api("GET", "/v1/cluster/records", topic="t")[0],
                    api("POST", "/v1/cluster/topics", topic="t")[0]] == statuses, level
            assert level == "write" or api.statuses("POST", "DELETE") == {statuses[2]}
            assert level == "off" or Api(node.operations)("GET", "/v1/cluster/users")[0] == 403


def test_a_tunnel_with_the_token_may_change_and_others_learn_why_not(args: Namespace) -> None:
    with running(args, sets=["ops_listen=0.0.0.0:0"]) as node:
        for api, cause in (
            (Api(node.operations, source="127.0.0.6"), "comes from 127.0.0.6"),
            (Api(node.operations, {"X-Forwarded-For": "192.0.2.1"}), "through a proxy"),
            (Api(node.operations, {"Host": "192.0.2.1:9644"}), "does not name localhost"),
        ):
            status, text = api("POST", "/v1/cluster/topics", topic="t")
            assert status == 403 and cause in text and "ssh -L" in text, text
        with browse(node.console) as it:
            it.open("topics")
            it.change("Create topic", "Create", topic="t")
            it.open("access/acls")
            create, enable = re.findall("`highwater (.*?)`", it.page.inner_text("main"))
            for words in (create, enable):
                commands.output(args.binary, *words.split(), stdin=PASSWORD, address=node.address)
            it.open("access/acls")
            it.submit("Log in", user="admin", password=PASSWORD)
            it.shows("There are no ACLs")


def test_invalid_fields_get_an_error(args: Namespace) -> None:
    with running(args, sets=["offsets_topic_partitions=1"]) as node, node.connect() as connection:
        api = Api(node.operations, node.token)
        api("POST", "/v1/cluster/topics", topic="secret")
        api("POST", "/v1/cluster/records", topic="secret", value="v")
        until(lambda: not groups.find_coordinator_error(connection, VALID["group"])
              and not groups.commit(connection, VALID["group"], "secret", 0, 0), "a group commits")
        for method, path, fields in routes():
            assert api(method, path, **fields, typo=1)[0] == 400, path
            for name in sorted(fields.keys() - {"key", "value", "header"}):
                for value in ODD:
                    status, text = api(method, path, **fields | {name: value})
                    assert status == 200 or json.loads(text)["error"], (path, name, value)
                    assert status < 500, (path, name, value, text)


def test_a_secure_listener_needs_a_login_even_without_acls(args: Namespace, path: Path) -> None:
    site = Site(args.binary, path / "site")
    sets = ["authorization_mode=off", "ops_login=false"]
    with TokenIssuer(path) as issuer, SecureNode(site, [*sets, *issuer.sets]) as node:
        api = Api(node.operations, tls=site.tls)
        assert api.statuses() == {401} and api("GET", "/metrics")[0] == 200
        assert api("POST", "/v1/session", token=issuer.token(exp=1))[0] == 401
        until(lambda: api("POST", "/v1/session", token=issuer.token())[0] == 200, "a token works")
        copy = Api(node.operations, dict(api.headers), site.tls)
        assert copy("GET", "/v1/cluster")[0] == api("DELETE", "/v1/session")[0] == 200
        assert copy("GET", "/v1/cluster")[0] == 401


def administer(it: Console, password: str) -> None:
    it.open("access")
    it.submit("Log in", user="admin", password="wrong")
    it.page.get_by_role("alert").wait_for()
    it.audit("login")
    it.submit("Log in", password=password)
    it.change("Create user", "Save", user="guest", password=PASSWORD)
    it.row("Users", "guest")
    it.audit("users")
    (cookie,) = it.page.context.cookies()
    assert cookie["httpOnly"] and cookie["secure"] and cookie["sameSite"] == "Strict", cookie
    it.press("Quotas", "link")
    it.change("Set quota", "Set", user="<default>", value=10**6)
    it.row("Quotas", "user <default>", "1 MB/s")
    it.audit("quotas")
    it.change("Delete producer_byte_rate of user <default>", "Delete")
    it.shows("There are no quotas")
    it.press("ACLs", "link")


def check_rights(it: Console, guest: Api, site: Site) -> None:
    assert guest.statuses() == {403}
    it.change("Create ACL", "Create", principal="User:guest", operation="Describe",
              resource_type="Cluster")
    it.row("ACLs", "User:guest", "kafka-cluster")
    it.audit("acls")
    for method, path, fields in routes():
        status, text = guest(method, path, **fields)
        is_open = method == "GET" and not fields.keys() & {"topic", "group", "node"}
        assert is_open or status in {403, 404}, (method, path, text)
        assert method != "GET" or "secret" not in guest(method, path)[1], path
    site.allow("guest", "describe", "--topic=secret", "--group=secret-readers",
               "--transactional-id=secret-writer")
    until(lambda: "secret-readers" in guest("GET", "/v1/cluster/groups")[1], "the ACLs apply")
    assert guest.statuses("POST", "DELETE") == {403}
    # The leaders on other nodes also see the browser's address.
    site.allow("guest", "read", "--topic=secret", "--host=127.0.0.9")

    def reads() -> set[int]:
        return {guest("GET", "/v1/cluster/records", topic="secret", partition=partition, limit=1,
                      **{"from": 0})[0] for partition in range(3)}

    guest.source = "127.0.0.9"
    until(lambda: reads() == {200}, "the guest reads")
    guest.source = "127.0.0.1"
    assert reads() == {403}


def test_a_user_has_only_that_users_rights(args: Namespace) -> None:
    with (machine.directory("console") as path,
          SecureCluster(args.binary, path, SETS) as cluster,
          browse(cluster[1].operations) as it):
        site, password = cluster.site, cluster.site.settings["sasl.password"]
        site.admin("topic", "create", "secret", "-p", 3)
        site.admin("group", "reset-offsets", VALID["group"], "--topic=secret", "--to-earliest",
                   "--execute")
        basic = base64.b64encode(f"admin:{password}".encode()).decode()
        admin = Api(it.address, {"Authorization": f"Basic {basic}"}, site.tls)
        for n in range(3):
            assert admin("POST", "/v1/cluster/records", topic="secret", partition=n)[0] == 200
        administer(it, password)
        writer = environments.TESTS.load("confluent_kafka").Producer(site.settings | {
            "transactional.id": VALID["id"], "transaction.timeout.ms": 600_000, "log_level": 0})
        writer.init_transactions(30)
        writer.begin_transaction()
        writer.produce("secret", "pending")
        assert not writer.flush(30)
        guest = Api(it.address, tls=site.tls)
        assert guest.statuses() == {401}
        assert guest("POST", "/v1/session", user="guest", password=PASSWORD)[0] == 200
        check_rights(it, guest, site)
        writer.commit_transaction(30)
        it.change("Delete Allow Describe on kafka-cluster for User:guest", "Delete")
        assert guest("GET", "/v1/cluster")[0] == 403
        it.press("Users", "link")
        it.change("Change password of guest", "Save", password="another")
        assert guest("GET", "/v1/cluster")[0] == 401
        it.change("Delete guest", "Delete")
        assert guest("POST", "/v1/session", user="guest", password="another")[0] == 401
        it.press("Log out")
        it.shows("Log in")
