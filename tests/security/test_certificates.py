"""Certificates as the usual recipes for OpenSSL make them."""

import json
import ssl
import time
from argparse import Namespace
from pathlib import Path

import pytest

from kit import commands
from kit.secure import Site
from kit.token_issuer import openssl
from suite import needs

from .authority import CA, LEAF, is_admitted, issue
from .setup import audited, new_site, serving

pytestmark = [pytest.mark.middle, pytest.mark.needs(needs.OPENSSL)]


def renamed(source: Path, file: Path) -> Path:
    """Alters the subject, and keeps the signature."""
    der = openssl("x509", "-in", source, "-outform", "DER")
    altered = ssl.DER_cert_to_PEM_cert(der.replace(source.name.encode(), file.name.encode()))
    file.write_bytes(openssl("pkey", "-in", source) + altered.encode())
    return file


def diagnosis(site: Site, identity: Path) -> dict[str, str]:
    config = site.directory / "node-1" / "highwater.toml"
    words = ("--json", "--data-dir", site.directory, "-c", config, "--client-cert", identity)
    checks = json.loads(commands.run(site.binary, "doctor", *words).stdout)["checks"]
    return next(it for it in checks if it["check"] == "client certificate")


def test_usual_certificates_are_accepted_or_explained(args: Namespace, path: Path) -> None:
    site, root = new_site(args, path), issue(path / "root", None, CA, key=("rsa:2048",))
    first, old_root = issue(path / "first", root, key=("rsa:2048",)), issue(path / "old-root", None)
    leaf, expired = issue(path / "leaf", None, LEAF), issue(path / "expired", None, CA, "-days=0")
    reasons = {
        first: "", root: "", leaf: "", old_root: "", issue(path / "of-old-root", old_root): "",
        issue(path / "deep", issue(path / "middle", root, CA)): "",
        expired: "has expired",
        renamed(first, path / "admin"): "not signed by a trusted CA",
        issue(path / "stranger", None): "not signed by a trusted CA",
        issue(path / "of-leaf", leaf, LEAF): "CA:TRUE",
        issue(path / "of-first", first): "version 1",
        issue(path / "marked", root, CA): "CA:FALSE",
        issue(path / "sha-1", root, LEAF, "-sha1"): "SHA-256",
        issue(path / "short", root, key=("rsa:1024",)): "2048 bits",
    }
    files = site.directory / "node-1"
    trusted = (openssl("x509", "-in", it) for it in (root, old_root, leaf, expired))
    (files / "ca.pem").write_bytes(b"".join(trusted))
    with (files / "highwater.toml").open("a") as file:
        print(f'[listener.SECOND]\naddress = "127.0.0.1:{site.port + 2}"', file=file)
        print('protocol = "SSL"\nclient_auth = "required"', file=file)
    time.sleep(1)
    with serving(site):
        for identity, reason in reasons.items():
            name, check = identity.name, diagnosis(site, identity)
            assert check["verdict"] == ("problem" if reason else "ok"), check
            assert (reason or f"User:{name}") in check["found"], check
            for version in (ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3):
                assert is_admitted(site, identity, version) != bool(reason), name
            audited(site, "login_failed" if reason else "login", name, reason)
        site.properties = site.tls_properties()
        with site.properties.open("a") as file:
            print(f"ssl.keystore.type=PEM\nssl.keystore.location={first}", file=file)
        site.admin("topic", "list", "-b", f"127.0.0.1:{site.port + 2}")
    with serving(site, f"tls_cert_file={first}", f"tls_key_file={first}"):
        assert ssl.get_server_certificate(("127.0.0.1", site.port)) in first.read_text()
