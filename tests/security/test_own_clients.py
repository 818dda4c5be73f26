"""Tickets and client credentials on one node, with raw connections and our own client."""

import os
import random
from argparse import Namespace
from pathlib import Path

import pytest

from kit import kerberos
from kit.highwater import refused_start
from kit.kerberos import REALM, Kdc, Ticket
from kit.openid_provider import Provider
from kit.secure import Site
from kit.waiting import until
from suite import needs

from .endpoint import metric
from .setup import audited, conditions, new_site, serving, verdict

pytestmark = [pytest.mark.middle, pytest.mark.needs(needs.KERBEROS, needs.NPM)]

LOAD = ("bench", "produce", "--rate=200", "--seconds=3", "--warm-up-seconds=0")


def outcome(site: Site, messages: list[bytes]) -> str:
    told = "the Kerberos credentials are invalid"
    return verdict(site, lambda it: kerberos.log_in(it, messages), told)


def configure(site: Site, *lines: str) -> None:
    site.properties.write_text("\n".join([
        f"bootstrap.servers={site.address}", "security.protocol=SASL_SSL",
        f"ssl.ca.location={site.authority}", *lines]))


def test_one_node_explains_bad_tickets_only_in_its_log(args: Namespace, path: Path) -> None:
    site, rules = new_site(args, path), rf"RULE:[1:$1@$0](.*@{REALM})s/@.*///L"
    with Kdc(path) as kdc, serving(site, *kdc.sets, f"kerberos_principal_rules={rules}"):
        kdc.keytab("nodes", "HTTP/127.0.0.1")
        users = kdc.kinit("App")
        assert outcome(site, good := Ticket().messages(b"\1\0\0\0admin")) == "accepted"
        assert audited(site, "login", "GSSAPI")["principal"] == "User:app"
        for reason, messages in (
            ("replay", good), ("HTTP/", Ticket("HTTP/127.0.0.1").messages()),
            ("security layer", Ticket().messages(b"\4\1\0\0")), ("MIC", [Ticket().token, good[1]]),
        ):
            assert reason in (found := outcome(site, messages)), found
        for length in (0, *random.Random(args.seed).sample(range(len(good[0])), 10)):
            assert outcome(site, [Ticket().token[:length]]) not in ("accepted", "closed")
        for keytab, expected in (("elsewhere", "closed"), ("nodes", "accepted")):
            kdc.keytab(keytab, "kafka/127.0.0.1")
            kdc.kinit("App")
            assert expected in outcome(site, Ticket().messages()), keytab
        kdc.kinit("admin/host")
        assert "kerberos_principal_rules" in outcome(site, Ticket().messages())
        for file in (users, path / "missing"):
            refused_start(args.binary, path / "2", "no key", sets=[f"kerberos_keytab={file}"])


def test_one_node_names_no_user_of_another_realm(args: Namespace, path: Path) -> None:
    site = new_site(args, path)
    with Kdc(path) as kdc:
        kdc.kinit("admin")
        messages = Ticket().messages()
        kdc.settings.write_text(kdc.settings.read_text().replace(REALM, "OTHER.TEST", 1))
        with serving(site, *kdc.sets):
            assert "default_realm" in outcome(site, messages)


def test_one_node_keeps_tickets_from_naming_local_users(args: Namespace, path: Path) -> None:
    site = new_site(args, path)
    with Kdc(path) as kdc, serving(site, *kdc.sets):
        for user, expected in (
            ("app", "accepted"), ("admin", "has a password"), ("ANONYMOUS", "reserved"),
        ):
            kdc.kinit(user)
            assert expected in outcome(site, Ticket().messages()), user


def test_one_node_blames_no_ticket_for_its_own_files(args: Namespace, path: Path) -> None:
    site, replays = new_site(args, path), path / "replays"
    with Kdc(path) as kdc:
        kdc.kinit("app")
        os.environ["KRB5RCACHEDIR"] = str(replays)
        refused_start(args.binary, path / "2", "replay cache", sets=kdc.sets)
        replays.mkdir()

        with serving(site, *kdc.sets) as node:
            for needed in (replays, path / "nodes.keytab"):
                moved = needed.rename(path / "moved")
                assert outcome(site, Ticket().messages()) == "closed", needed
                until(lambda: metric(site, node, "login_methods_failing"), "the alert begins")
                assert "logins-failing" in conditions(site)
                moved.rename(needed)
                assert outcome(site, Ticket().messages()) == "accepted", needed
                until(lambda: not metric(site, node, "login_methods_failing"), "the alert ends")
                assert "logins-failing" not in conditions(site)
            kdc.keytab("elsewhere", "kafka/127.0.0.4")
            assert outcome(site, Ticket("kafka/127.0.0.4").messages()) == "closed"
            assert metric(site, node, "logins_unchecked_total") == 3

        settings = kdc.settings.read_text()
        for replacement, reason in (
            ("#", "default_realm"), (f"default_rcache_name = file2:{path}/no/file\n#", "no/file"),
        ):
            kdc.settings.write_text(settings.replace("default_realm", replacement))
            refused_start(args.binary, path / "2", reason, sets=kdc.sets)


def test_one_node_serves_our_client_with_kerberos(args: Namespace, path: Path) -> None:
    site = new_site(args, path)
    with serving(site) as node:
        assert "gssapi" not in Path(f"/proc/{node.process.pid}/maps").read_text()
    sets = ("kerberos_principal_rules=DEFAULT", "connections_max_reauth_ms=1000")
    with Kdc(path) as kdc, serving(site, *kdc.sets, *sets):
        configure(site, "sasl.mechanism=GSSAPI")
        assert "kinit" in site.admin("user", "list", code=1)
        kdc.kinit("admin")
        site.allow("app", "all", "--topic=*")
        keytab = kdc.keytab("app", "app/host")
        configure(site, f'sasl.jaas.config=Krb5LoginModule required keyTab="{keytab}";')
        site.admin(*LOAD, cwd=path)
        assert audited(site, "access", "Produce")["principal"] == "User:app"
        assert (site.directory / "audit").read_text().count('"GSSAPI"') > 4


def test_one_node_serves_our_client_with_client_credentials(args: Namespace, path: Path) -> None:
    site, key = new_site(args, path), "sasl.oauthbearer"
    with Provider(path) as provider, serving(site, *provider.sets, "connections_max_reauth_ms=700"):
        provider.change(groups={"tool": ["load"]}, seconds=3)
        site.allow("Group:load", "all", "--topic=*")
        common = ("sasl.mechanism=OAUTHBEARER", f"{key}.token.endpoint.url={provider.url}/token")
        configure(site, *common, f"{key}.client.id=tool",
                  f"{key}.client.secret.file={provider.secret_file}")
        site.admin(*LOAD, cwd=path)
        logins = (site.directory / "audit").read_text().count('"OAUTHBEARER"')
        assert 2 <= sum("granted" in it for it in provider.log) < logins, "it renews and shares"
        configure(site, *common, 'sasl.jaas.config=M required clientId=app clientSecret="wrong";')
        assert "invalid_client" in site.admin("topic", "list", code=1)
