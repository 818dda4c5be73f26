"""Groups of tokens, roles, and several issuers."""

import json
import subprocess
from argparse import Namespace
from pathlib import Path

import pytest

from kit import groups, kafka, logins
from kit.connection import Connection
from kit.highwater import refused_start
from kit.messages import call, errors, values
from kit.records import record_batch
from kit.secure import PASSWORD, Site
from kit.token_issuer import TokenIssuer
from kit.waiting import until
from suite import needs

from .test_authorization import http
from .requests import set_password
from .setup import CLUSTER_DENIED, TOPIC_DENIED, audited, new_site, outcome, serving

pytestmark = [pytest.mark.middle, pytest.mark.needs(needs.OPENSSL)]


def may_write(connection: Connection) -> bool:
    code = kafka.produce(connection, "t", record_batch())[0]
    assert code in (0, TOPIC_DENIED), code
    return not code


def holder(site: Site, token: str) -> Connection:
    assert not errors(logins.bearer(connection := site.connect(), token))
    return connection


def test_roles_apply_to_open_connections(args: Namespace, path: Path) -> None:
    site, question = new_site(args, path), ("acl", "check", "--operation=write", "--topic=t")
    with serving(site, "super_users=User:admin;Group:root") as node:
        site.admin("topic", "create", "t")
        site.create_user("app")
        site.allow("Group:desk", "write", "--topic=t")
        site.allow("Group:banned", "write", "--topic=t", "--deny")
        app = site.log_in("app")
        for change, allows in (
            ("add desk app", True), ("add banned app", False), ("add root app", True),
            ("remove root --all -y", False), ("remove banned app --dry-run", False),
            ("remove banned app -y", True), ("add banned Group:desk", True),
            ("remove desk app -y", False), ("add desk app", True),
        ):
            site.admin("role", *change.split())
            until(lambda wanted=allows: may_write(app) == wanted, change, 3)
            site.admin(*question, "--user=app", code=int(not allows))
        for event, role in (("access", "desk"), ("denied", "banned"), ("access", "root")):
            audited(site, event, "User:app", f'"group":"Group:{role}"')
        assert "through Group:desk" in site.admin(*question, "--user=app")
        assert "through Group:root" in site.admin(*question, "--user=x", "--member-of=root")
        assert "no member" in site.admin("role", "remove", "desk", "app", "typo", "-y", code=3)
        site.admin("role", "add", "root", "boss")
        site.allow("app", "alter", "--cluster")
        node.kill()
        node.start_again()
        assert len(json.loads(site.admin("role", "list", "--json"))) == 3
        assert set_password(site.log_in("app"), "boss", "mine") == {CLUSTER_DENIED}
        with site.properties.open("a") as file:
            print(f"sasl.username=app\nsasl.password={PASSWORD}", file=file)
        assert "only one of super_users" in site.admin("role", "add", "root", "app", code=1)
        assert "limit" in site.admin("role", "add", "all", *range(10_000), code=1)


def test_tokens_bring_groups(args: Namespace, path: Path) -> None:
    site = new_site(args, path)
    with TokenIssuer(path) as issuer, serving(site, *issuer.sets, "oauth_groups_claim=groups"):
        site.admin("topic", "create", "t", "t2")
        site.allow("Group:desk", "read,write", "--topic=t", "--group=g")
        site.admin("role", "add", "desk", "Group:/trading/7")
        ids = [f"{it:036}" for it in range(200)]
        for named, allows in (("desk", True), (["/trading/7", *ids], True), (None, False)):
            assert may_write(holder(site, issuer.token(groups=named))) == allows, named
        for reason, token in (
            ("left the groups out", issuer.token(_claim_names={"groups": "src1"})),
            ("1,024 groups", issuer.token(groups=[str(it) for it in range(1025)])),
            ("32,000 bytes", issuer.token(groups=["a" * 32_000])),
            ("line break", issuer.token(groups="a\nGroup:desk")),
            ("list of texts", issuer.token(groups=[{}])),
        ):
            assert reason in outcome(site, token), reason
        app = holder(site, issuer.token(groups=["a", "desk"]))
        until(lambda: not groups.find_coordinator_error(app, "g"), "the coordinator is there")
        join = {"group_id": "g", "member_id": "m", "subscribed_topic_regex": "t.*",
                "topic_partitions": [], "rebalance_timeout_ms": 9}
        assert len(until(
            lambda: [*values(call(app, "ConsumerGroupHeartbeat", 1, **join), "topic_id")],
            "the pattern matches what the group may see")) == 1
        assert not errors(logins.bearer(app, issuer.token(groups=["desk", "a"]))) and may_write(app)
        site.allow("Group:a", "write", "--topic=t", "--deny")
        until(lambda: not may_write(app), "a group counts once an ACL names it", 3)
        site.admin("acl", "delete", "--user=Group:a", "--deny", "--yes")
        until(lambda: may_write(app), "the denial is gone", 3)
        try:
            logins.bearer(app, issuer.token(groups="a"))
        except ConnectionError:
            return
        assert not may_write(app), "a cached verdict has outlived its group"


def test_one_issuer_cannot_speak_for_another(args: Namespace, path: Path) -> None:
    site, roles = new_site(args, path), {"roles": ["desk"]}
    with TokenIssuer(path) as own, TokenIssuer(site.directory) as partner:
        table = (*partner.sets, "oauth_groups_claim=realm_access.roles")
        with serving(site, *own.sets, *(f"issuer.partner.{it}" for it in table)):
            assert outcome(site, own.token(realm_access=roles)) == "accepted"
            assert "groups" not in audited(site, "login", "User:oauth:app")
            assert outcome(site, partner.token(realm_access=roles)) == "accepted"
            assert audited(site, "login", "User:partner:app")["groups"] == ["Group:partner:desk"]
            assert "oauth_keys" in outcome(site, partner.token(iss=own.url))
            assert "oauth_issuer" in outcome(site, partner.token(iss="third"))


def test_unknown_groups_keep_their_denials(args: Namespace, path: Path) -> None:
    site = new_site(args, path)
    sets = ("oauth_groups_claim=$.access.kafka.prod", "oauth_groups_prefix=idp:")
    with TokenIssuer(path) as issuer, serving(site, *issuer.sets, *sets) as node:
        site.admin("topic", "create", "t", "t2")
        site.allow("*", "read,write", "--topic=*", "--group=g")
        site.allow("Group:banned", "all", "--topic=t", "--deny")
        unknown = holder(site, issuer.token())
        assert may_write(unknown), "no group of this issuer is denied"
        assert audited(site, "login", "oauth:app")["groups_unknown"]
        node.line(lambda it: "oauth_groups_claim" in it and "never matched" in it, 30, "warn")

        site.admin("role", "add", "banned", "Group:idp:desk")
        until(lambda: not may_write(unknown), "the denial of a possible role applies")
        question = ("acl", "check", "--user=oauth:app", "--operation=write", "--topic=t")
        site.admin(*question, "--unknown-groups=idp:", code=1)
        site.admin(*question, "--unknown-groups=other:")
        for named, allows in (
            (["risk"], True), ("risk", True), ([], True), (["desk"], False), (None, False),
            ("risk,desk", False), ("risk desk", False), ('["desk"]', False),
        ):
            token = issuer.token(access={"kafka.prod": named})
            assert may_write(holder(site, token)) == allows, named

        until(lambda: not groups.find_coordinator_error(unknown, "g"), "the coordinator is there")
        join = {"group_id": "g", "member_id": "m", "subscribed_topic_regex": "t.*",
                "topic_partitions": [], "rebalance_timeout_ms": 9}
        assert len(until(
            lambda: [*values(call(unknown, "ConsumerGroupHeartbeat", 1, **join), "topic_id")],
            "the pattern matches only the other topic")) == 1
        refused_start(args.binary, path / "2", "JSONPath",
                      sets=[*issuer.sets, "oauth_groups_claim=$.groups[*]"])


def test_nested_roles_get_a_warning(args: Namespace, path: Path) -> None:
    with serving(site := new_site(args, path)):
        for role, member, warns in (
            ("outer", "Group:inner", False), ("inner", "app", True), ("top", "Group:inner", True),
            ("apart", "app", False),
        ):
            words = [args.binary, "role", "add", role, member, "--command-config", site.properties]
            said = subprocess.run(words, capture_output=True, text=True, check=True).stderr
            assert ("roles do not nest" in said) == warns, (role, said)


def test_a_large_token_with_300_groups_works_everywhere(args: Namespace, path: Path) -> None:
    site = new_site(args, path)
    names = [f"CN={it:071},OU=Groups,DC=bank,DC=org" for it in range(300)]
    sets = ("oauth_groups_claim=groups", "oauth_principal_claim=kubernetes.io.account.name")
    with TokenIssuer(path) as issuer, serving(site, *issuer.sets, *sets) as node:
        site.admin("topic", "create", "t")
        site.admin("role", "add", "desk", f"Group:{names[-1]}")
        site.allow("Group:desk", "all", "--topic=t", "--cluster")
        claims = {"kubernetes.io": {"account": {"name": "pod"}}}
        token = issuer.token(None, groups=names, padding="a" * 17_000, **claims)
        assert len(token) > 64_000 and may_write(holder(site, token)), len(token)
        audited(site, "login", "User:oauth:pod")
        for route in ("/metrics", "/v1/cluster/topics"):
            status, text = http(site, node.operations + route, Authorization=f"Bearer {token}")
            assert status == 200, text
