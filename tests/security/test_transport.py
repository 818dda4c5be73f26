"""Certificates, their reloading, incomplete settings, and records under TLS."""

import contextlib
import json
import os
import random
import socket
import ssl
import time
from argparse import Namespace
from pathlib import Path

import pytest

from kit import commands, kafka, logins
from kit.highwater import refused_start
from kit.records import record_batch
from kit.secure import Site
from kit.token_issuer import openssl
from kit.waiting import until
from suite import needs

from .setup import audited, is_served, new_site, serving

pytestmark = [pytest.mark.middle, pytest.mark.needs(needs.OPENSSL)]


def signed(site: Site, subject: str, days: int) -> Path:
    """A client certificate of the site's CA, from OpenSSL."""
    key, own, extensions = (site.directory / it for it in ("ca.key", f"{days}.pem", "extensions"))
    key.write_text(json.loads((site.directory / "authority.json").read_text())["clients"]["key"])
    extensions.write_text("extendedKeyUsage=clientAuth")
    request = openssl("req", "-newkey", "rsa:2048", "-nodes", "-keyout", own, "-subj", subject)
    own.write_bytes(own.read_bytes() + openssl(
        "x509", "-req", "-CA", site.authority, "-CAkey", key, "-days", days, "-extfile", extensions,
        stdin=request))
    return own


def test_bad_certificates_are_rejected_with_a_reason(args: Namespace, path: Path) -> None:
    site, other = new_site(args, path), Site(args.binary, path / "other")
    expired = signed(site, "/CN=old", 0)

    def is_admitted(identity: Path | None, version: ssl.TLSVersion) -> bool:
        context = logins.tls_context(site.authority, identity)
        context.maximum_version = version
        with contextlib.suppress(OSError):
            return is_served(logins.connect(f"127.0.0.1:{site.port + 2}", context))
        return False

    with serving(site, *site.listener("SSL", "client_auth=required")) as node:
        odd = signed(site, "/C=DE/O=A, B/OU= x/CN=a\\+b/emailAddress=a@b", 1)
        time.sleep(1)
        for version in (ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3):
            assert is_admitted(site.certificate("app"), version) and is_admitted(odd, version)
            for identity, reason in (
                (None, "presented no certificate"), (expired, "expired"),
                (other.certificate("app"), "not signed by a trusted CA"),
                (node.files / "peer.pem", "not signed by a trusted CA"),
                (node.files / "server.pem", "client authentication"),
            ):
                assert not is_admitted(identity, version), reason
                audited(site, "login_failed", reason)
        audited(site, "login", '"User:app"')
        as_in_java = "User:1.2.840.113549.1.9.1=#1603614062,CN=a\\+b,OU=\\ x,O=A\\, B,C=DE"
        assert audited(site, "login", "C=DE")["principal"] == as_in_java
        assert "trusted CA" in other.admin("topic", "list", "-b", site.address, code=1)
        plain = commands.output(args.binary, "topic", "list", address=site.address, code=1)
        assert "it uses TLS" in plain, plain
    with serving(site, f"listener.SECURE.address=127.0.0.2:{site.port}"):
        wrong = site.admin("topic", "list", "-b", f"127.0.0.2:{site.port}", code=1)
        assert "not valid for name" in wrong, wrong
    refused_start(args.binary, path / "2", "has expired", sets=[
        *site.listener("SSL"), f"tls_cert_file={expired}", f"tls_key_file={expired}"])


def test_incomplete_settings_refuse_the_start(args: Namespace, path: Path) -> None:
    site = new_site(args, path)
    certificate, key = f"tls_cert_file={site.directory}/node-1/server.pem", site.certificate("app")
    tls = [f"tls_cert_file={key}", f"tls_key_file={key}"]
    for reason, sets in (
        ("protocol", site.listener("")), ("tls_cert_file", site.listener("SASL_SSL")),
        ("tls_key_file", [*site.listener("SSL"), certificate]),
        ("does not match", [*site.listener("SSL"), *tls, certificate]),
        ("tls_ca_file", [*site.listener("SSL", "client_auth=required"), *tls]),
        ("client_auth", site.listener("PLAINTEXT", "client_auth=required")),
        ("sasl_mechanisms", site.listener("SASL_PLAINTEXT", "sasl_mechanisms=OAUTHBEARER")),
        ("not a configuration key", site.listener("SSL", "clientauth=required")),
        ("nothing uses TLS", tls), ("peer_cert_file", ["peer_tls=require"]),
        ("peer_tls", [f"peer_cert_file={key}"]), ("User:NAME", ["super_users=admin"]),
        ("oauth_audience", ["oauth_keys=keys.json", "oauth_issuer=a"]),
        ("https://", ["oauth_keys=ftp://127.0.0.1:1", "oauth_issuer=a", "oauth_audience=b"]),
        ("oauth_proxy", ["oauth_proxy=environment"]),
        ("first_user_file", [f"first_user_file={key}"]),
        ("audit_log_file", [f"audit_log_file={path}/no/such"]),
    ):
        refused_start(args.binary, path / "1", reason, sets=sets)
    variable = {"HIGHWATER_TLS_CERT": "x"}
    refused_start(args.binary, path / "1", "HIGHWATER_TLS_CERT", environment=variable)
    (path / "open.toml").write_text('listen = "0.0.0.0:9092"')
    doctor = commands.run(args.binary, "doctor", "--data-dir", path, "-c", path / "open.toml")
    assert "no credentials are needed for PLAINTEXT" in doctor.stdout, doctor.stdout


def test_only_a_whole_pair_replaces_the_certificate(args: Namespace, path: Path) -> None:
    site = new_site(args, path)

    def served() -> str:
        return ssl.get_server_certificate(("127.0.0.1", site.port))

    with serving(site) as node, site.log_in() as earlier:
        first, foreign = served(), site.certificate("app").read_text()
        (node.files / "server.pem").write_text(first + foreign[foreign.index("-----BEGIN PRIV"):])
        node.line(lambda it: "does not match" in it, 15, "report the pair")
        assert served() == first
        site.issue("node", "1=127.0.0.1")
        until(lambda: served() != first, "the new certificate is in use")
        assert is_served(earlier) and is_served(site.log_in())


def test_records_survive_steering_and_both_drivers(args: Namespace, path: Path) -> None:
    site, chance = new_site(args, path), random.Random(args.seed)
    sizes = [chance.choice((1, 900, 8_191, 33_000, 400_000)) for _ in range(120)]
    text, batch = "".join(chance.randbytes(it).hex() + "\n" for it in sizes), record_batch()
    for topic in ("auto", "epoll"):
        with serving(site, f"io_driver={topic}", "log_level=debug") as node:
            site.admin("topic", "create", topic, "-p", 3)
            site.admin("produce", topic, "--partition", 2, stdin=text)
            with site.log_in() as admin:
                for partition in (0, 1, 0):
                    body, answered = kafka.produce_body(topic, partition, batch), 0
                    frames = (admin.frame(0, kafka.PRODUCE_VERSION, body)[1] for _ in range(300))
                    admin.socket.sendall(b"".join(frames))
                    while answered < 300:
                        answered += len(admin.receive())
                assert kafka.fetch(admin, topic, 0, 0)[:2] == (0, 600)
            node.line(lambda it: "connection moves" in it, 5, "steer a connection")
            for source in ("memory", "files"):
                words = ("consume", topic, "--partition", 2, "--from-beginning", "--exit-at-end")
                assert site.admin(*words) == text, f"from {source}"
                with site.log_in() as slow:
                    slow.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65_536)
                    assert text.split()[9].encode() in kafka.fetch(slow, topic, 2, 0, 30 << 20)[3]
                node.stop()
                node.start_again()


def test_a_closing_notice_is_returned(args: Namespace, path: Path) -> None:
    """Python's asyncio waits for it before it closes the socket."""
    site = new_site(args, path)
    with serving(site):
        for connection in (site.connect(), site.log_in()):
            assert isinstance(connection.socket, ssl.SSLSocket)
            connection.socket.settimeout(5)
            assert connection.socket.unwrap().recv(1) == b""


def test_files_are_private_in_a_public_directory(args: Namespace, path: Path) -> None:
    site, data = new_site(args, path), path / "1"
    data.mkdir(0o755)
    with serving(site) as node:
        site.admin("topic", "create", "t")
        site.admin("produce", "t", stdin="a\n")
        node.stop()
        assert (data / "lock").exists()
        for file in data.rglob("*"):
            assert not file.stat().st_mode & 0o077, file
            # As an earlier release left it.
            file.chmod(0o755 if file.is_dir() else 0o644)
        node.start_again()
        assert not [it for it in data.iterdir() if it.stat().st_mode & 0o077]


@pytest.mark.needs(needs.ROOT_ALREADY)
def test_a_renewed_certificate_keeps_its_owner(args: Namespace, path: Path) -> None:
    site, service = new_site(args, path), 65_532
    file = site.directory / "node-1" / "server.pem"
    os.chown(file, service, service)
    site.issue("node", "1=127.0.0.1")
    assert (file.stat().st_uid, file.stat().st_mode & 0o777) == (service, 0o600)
