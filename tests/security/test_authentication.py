"""Passwords, tokens, and what a connection may do before its login."""

import struct
import time
from argparse import Namespace
from pathlib import Path

import pytest

from kit import kafka, logins
from kit.connection import Connection
from kit.messages import call, errors, values
from kit.secure import PASSWORD
from kit.token_issuer import TokenIssuer
from suite import needs

from .setup import LOGIN_FAILED, TOPIC_DENIED, audited, is_served, new_site, outcome, serving

pytestmark = [pytest.mark.middle, pytest.mark.needs(needs.OPENSSL)]


def test_wrong_logins_fail_alike(args: Namespace, path: Path) -> None:
    site = new_site(args, path)
    with serving(site) as node:
        site.create_user("app")
        replayed, repeating = (logins.Scram(site.connect(), "app") for _ in range(2))
        replayed.nonce, repeating.nonce = repeating.nonce, f"again{repeating.nonce}"
        assert not errors(repeating.finish(PASSWORD)), "older librdkafka repeats its nonce"
        failures = [
            replayed.finish(PASSWORD),
            logins.Scram(site.connect(), "app").finish("wrong"),
            logins.Scram(site.connect(), "app").finish(PASSWORD, binding="eSws"),
            logins.Scram(site.connect(), "nobody").finish(PASSWORD),
            logins.Scram(site.log_in(), "app").finish(PASSWORD),
            logins.begin(site.connect(), "SCRAM-SHA-256", "n,a=admin,n=app,r=x"),
            logins.begin(site.connect(), "PLAIN", f"admin\0app\0{PASSWORD}"),
            logins.plain(site.connect(), "app", "wrong"),
            logins.plain(site.connect(), "nobody", PASSWORD),
        ]
        overtaken = logins.Scram(site.connect(), "app")
        site.admin("user", "password", "app", "--generate")
        assert all(it == failures[0] for it in [*failures, overtaken.finish(PASSWORD)]), failures
        assert errors(failures[0]) == {LOGIN_FAILED} and not is_served(replayed.connection)
        assert errors(logins.begin(site.connect(), "GSSAPI", "")) == {33}
        assert errors(logins.authenticate(site.connect(), "")) == {34}
        salt = logins.Scram(site.connect(), "nobody").salt
        node.kill()
        node.start_again()
        assert logins.Scram(site.connect(), "nobody").salt == salt
        audited(site, "login_failed", "User:nobody", "PLAIN")


def test_a_deleted_first_user_is_gone_for_good(args: Namespace, path: Path) -> None:
    site = new_site(args, path)
    with serving(site, "super_users=User:admin;User:root") as node:
        site.create_user("root")
        admins = [site.log_in(), site.log_in()]
        assert "logged in as" in site.admin("user", "delete", "admin", "--yes", code=1)
        deletions = [{"name": "admin", "mechanism": it} for it in (1, 2)]
        root = site.log_in("root")
        assert not errors(call(root, "AlterUserScramCredentials", 0, deletions=deletions))
        assert all(it.is_closed() for it in admins)
        # So many records cause a snapshot, from which the restart reads.
        acl = {"resource_type": 2, "pattern_type": 3, "operation": 3, "permission_type": 3}
        rows = [acl | {"resource_name": f"t{it}", "principal": "User:a", "host": "*"}
                for it in range(12_000)]
        assert not errors(call(root, "CreateAcls", 1, creations=rows))
        node.line(lambda it: "snapshot of the metadata" in it, 30, "write a snapshot")
        node.stop()
        node.start_again()
        assert "authentication failed" in site.admin("user", "list", code=1)
        anything = dict.fromkeys([*acl, "resource_type_filter", "pattern_type_filter"], 1)
        assert len(call(site.log_in("root"), "DescribeAcls", 1, **anything)["resources"]) == 12_000


def test_sessions_expire_unless_they_are_renewed(args: Namespace, path: Path) -> None:
    site = new_site(args, path)
    with serving(site, "connections_max_reauth_ms=1000"):
        expired, renewed = site.log_in(), site.log_in()
        site.admin("bench", "produce", "--rate=200", "--seconds=2", "--warm-up-seconds=0", cwd=path)
        audit = (site.directory / "audit").read_text()
        assert "login_failed" not in audit and audit.count('"login"') > 6
        response = logins.Scram(renewed, "admin").finish(site.settings["sasl.password"])
        assert response["session_lifetime_ms"] == 1000
        assert is_served(renewed) and not is_served(expired)


def test_bad_tokens_are_rejected_with_a_reason(args: Namespace, path: Path) -> None:
    site, now = new_site(args, path), int(time.time())
    with TokenIssuer(path) as issuer, serving(site, *issuer.sets):
        good, first_id = issuer.token(sub="admin", aud=["x", "highwater"]), issuer.key_id
        tokens = [
            ("has expired", issuer.token(exp=now - 99)), ("no expiry", issuer.token(exp=None)),
            ("not valid yet", issuer.token(nbf=now + 99)), ("claim", issuer.token(sub=None)),
            ("issuer", issuer.token(iss="other")), ("issuer", issuer.token(iss=None)),
            ("audience", issuer.token(aud="other")), ("audience", issuer.token(aud=None)),
            ("not a signed", issuer.token({"alg": "none"}).rpartition(".")[0] + "."),
            ("signature", issuer.token({"alg": "HS256"})),
        ]
        issuer.new_key()
        tokens += [("signature", issuer.token({"kid": first_id})), ("oauth_keys", issuer.token())]
        for reason, token in tokens:
            assert reason in (found := outcome(site, token)), f"{reason}: {found}"
        with site.connect() as connection:
            assert 3_000_000 < logins.bearer(connection, good)["session_lifetime_ms"] < 3_700_000
            assert kafka.create_topic_error(connection, "t") == TOPIC_DENIED, "it is not User:admin"
        (path / "token").write_text(good + "\n")
        with site.properties.open("a") as file:
            print("sasl.mechanism=OAUTHBEARER", file=file)
            print(f"sasl.oauthbearer.token.endpoint.url=file:{path}/token", file=file)
        site.admin("cluster", "describe")


def test_strangers_are_limited_in_size_time_and_number(args: Namespace, path: Path) -> None:
    site = new_site(args, path)
    sets = ("logins_pending_per_address_max=3", *site.listener("PLAINTEXT"))
    with serving(site, *sets) as node, site.log_in() as admin:
        with Connection("127.0.0.1", site.port + 2) as open_one:
            assert errors(logins.begin(open_one, "PLAIN", "")) == {34} and is_served(open_one)
            assert list(values(call(open_one, "Metadata", 1), "port")) == [site.port + 2]
        with site.connect() as old:
            call(old, "SaslHandshake", 0, mechanism="PLAIN")
            token = f"\0admin\0{site.settings['sasl.password']}".encode()
            old.socket.sendall(struct.pack(">i", len(token)) + token)
            assert old.socket.recv(4) == bytes(4) and is_served(old)
        with site.connect() as large:
            kafka.api_versions(large)
            large.socket.sendall(struct.pack(">i", 65_536))
            node.line(lambda it: "frame length 65536" in it, 5, "reject the frame")
            assert large.is_closed()
        time.sleep(0.2)
        waiting = [Connection.to(site.address), site.connect(), site.connect()]
        waiting[1].socket.sendall(struct.pack(">i", 60_000) + bytes(50_000))
        assert Connection.to(site.address, 5).is_closed()
        node.line(lambda it: "logins_pending_per_address_max" in it, 5, "name the limit")
        assert all(it.is_closed() for it in waiting)
        node.line(lambda it: "no login within 10000 ms" in it, 5, "name the timeout")
        assert is_served(admin) and is_served(site.log_in())


def test_plain_without_tls_has_to_be_named(args: Namespace, path: Path) -> None:
    site, unsupported = new_site(args, path), 33

    def log_in(password: str) -> set[int]:
        return errors(logins.plain(Connection("127.0.0.1", site.port + 2), "admin", password))

    with serving(site, *site.listener("SASL_PLAINTEXT")):
        assert log_in(site.settings["sasl.password"]) == {unsupported}
    with serving(site, *site.listener("SASL_PLAINTEXT", "sasl_mechanisms=PLAIN")) as node:
        assert not log_in(site.settings["sasl.password"]) and log_in("wrong") == {LOGIN_FAILED}
        node.line(lambda it: "PLAIN without TLS" in it and "SECOND" in it, 5, "warn")
