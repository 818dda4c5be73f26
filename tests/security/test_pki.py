"""Key stores, alternative names, revocation lists, versions and cipher suites."""

import re
import ssl
import time
from argparse import Namespace
from pathlib import Path

import pytest

from kit import commands, logins, machine, operations
from kit.connection import Connection
from kit.secure import PASSWORD, SecureCluster, SecureNode, Site
from kit.token_issuer import openssl
from kit.waiting import until
from suite import needs

from .authority import CA, LEAF, is_admitted, issue, revocation_list, store, trust_file
from .test_authorization import http
from .setup import audited, is_served, new_site, serving

pytestmark = [pytest.mark.middle, pytest.mark.needs(needs.OPENSSL)]

TLS_1_2, TLS_1_3 = ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3
MANUAL = Path(__file__).parents[2] / "docs" / "pki.md"


def certified(site: Site, identity: Path) -> Connection:
    context = logins.tls_context(site.authority, identity)
    assert is_served(connection := logins.connect(f"127.0.0.1:{site.port + 2}", context))
    return connection


def metrics_of(site: Site, node: SecureNode) -> dict[str, float]:
    login = f"admin:{site.settings['sasl.password']}"
    return dict(operations.samples(http(site, f"{node.operations}/metrics", login)[1])[0])


def replace(file: Path, contents: bytes) -> None:
    """A node never sees a part of the contents."""
    (draft := file.with_suffix(".new")).write_bytes(contents)
    draft.rename(file)


def await_alert(site: Site, node: SecureNode, *, is_firing: bool) -> None:
    until(lambda: bool(metrics_of(site, node)["highwater_key_reloads_failing"]) == is_firing,
          f"the alert's state is {is_firing}")


def test_stores_and_encrypted_keys_are_read_or_explained(args: Namespace, path: Path) -> None:
    site, password = new_site(args, path), path / "password"
    password.write_bytes(f"\ufeff{PASSWORD}\r\n".encode())
    trusted, identity = store(site.authority, "-nokeys"), site.certificate("admin")
    server = store(site.directory / "node-1" / "server.pem")

    def attempt(keys: Path, *lines: str, code: int = 0) -> str:
        site.properties.write_text("\n".join([
            "security.protocol=SSL", f"ssl.truststore.location={trusted}",
            f"ssl.truststore.password={PASSWORD}", f"ssl.keystore.location={keys}", *lines]))
        return site.admin("user", "list", "-b", f"127.0.0.1:{site.port + 2}", code=code)

    def encrypted(*flags: str) -> Path:
        key = openssl("pkey", "-in", identity, "-aes256", "-passout", f"pass:{PASSWORD}", *flags)
        (path / "key").write_bytes(openssl("x509", "-in", identity) + key)
        return path / "key"

    with serving(site, *site.listener("SSL", "client_auth=required"), f"tls_ca_file={trusted}",
                 f"tls_cert_file={server}", f"tls_key_file={server}",
                 f"tls_key_password_file={password}", f"tls_ca_password_file={password}"):
        for make in (lambda: store(identity), lambda: store(identity, "-legacy"), encrypted,
                     lambda: encrypted("-traditional")):
            assert "admin" in attempt(keys := make(), f"ssl.keystore.password.file={password}")
            assert "set ssl.key.password" in attempt(keys, code=2)
            assert "check ssl.key.password" in attempt(keys, "ssl.key.password=wrong", code=2)
        (path / "old").write_bytes(bytes.fromhex("feedfeed00000002"))
        assert "keytool -importkeystore" in attempt(path / "old", code=2)


def test_alternative_names_give_users_and_groups(args: Namespace, path: Path) -> None:
    site, root = new_site(args, path), issue(path / "root", None, CA)
    names = "subjectAltName=DNS:a.test,URI:spiffe://bank.test/ns/risk/sa/app"
    with serving(site, *site.listener("SSL", "client_auth=required"), f"tls_ca_file={root}",
                 "tls_principal_from=uri,subject", "tls_principal_rules=DEFAULT",
                 r"tls_group_rules=RULE:URI:.*\/ns\/(\w+).*/$1/,RULE:CN=(p.*)/$1/U"):
        certified(site, issue(path / "pod", root, names))
        entry = audited(site, "login", "User:spiffe://bank.test/ns/risk/sa/app")
        assert entry["groups"] == ["Group:POD", "Group:risk"], entry
        certified(site, issue(path / "old", root, LEAF))
        audited(site, "login", "User:CN=old")


def test_a_revocation_list_ends_open_connections(args: Namespace, path: Path) -> None:
    site, root, file = new_site(args, path), issue(path / "root", None, CA), path / "lists"
    middle, kept = issue(path / "middle", root, CA), issue(path / "kept", root)
    stolen, deep = issue(path / "stolen", root), issue(path / "deep", middle, LEAF)
    deep.write_bytes(openssl("pkey", "-in", deep) + openssl("x509", "-in", deep))
    file.write_bytes(revocation_list(root) + revocation_list(middle))
    second = site.listener("SSL", "client_auth=required", f"tls_crl_file={file}")
    with serving(site, *second, f"tls_ca_file={trust_file(root, middle)}") as node:
        held = {it: certified(site, it) for it in (kept, stolen, deep)}
        file.write_bytes(
            openssl("crl", "-outform=DER", stdin=revocation_list(root, stolen, middle)))
        until(lambda: not is_served(held[stolen]) and not is_served(held[deep]), "both end", 10)
        forger = issue(site.directory / "root", None, CA)
        for reason, text in (("no CA in", revocation_list(forger)), ("no intact", b"")):
            file.write_bytes(text)
            node.line(lambda it, wanted=reason: wanted in it, 10, "reject the list")
        for version in (TLS_1_2, TLS_1_3):
            assert [is_admitted(site, it, version) for it in held] == [True, False, False]
        assert is_served(held[kept])
        audited(site, "login_failed", "CN=stolen", "is revoked")
        metrics = metrics_of(site, node)
        for name, listener, days in (("certificate", ":ca", 30), ("revocation_list", "", 1)):
            seconds = metrics[f'highwater_{name}_expiry_seconds{{listener="SECOND{listener}"}}']
            assert round(seconds / 86_400) == days, name


def test_an_incomplete_file_keeps_revocations(args: Namespace, path: Path) -> None:
    site, root, file = new_site(args, path), issue(path / "root", None, CA), path / "lists"
    clients = [issue(path / name, root) for name in ("early", "late", "kept")]
    full = revocation_list(root, clients[0], number=2)
    delta = revocation_list(root, clients[1], number=3, base=2)
    file.write_bytes(full + delta)

    second = site.listener("SSL", "client_auth=required", f"tls_crl_file={file}")
    with serving(site, *second, f"tls_ca_file={root}") as node:
        for reason, text in (("without the full", delta), ("lacks a list", full),
                             ("cannot read", None)):
            if text:
                replace(file, text)
            else:
                file.unlink()
            node.line(lambda it, wanted=reason: wanted in it, 15, "report the file")
            await_alert(site, node, is_firing=True)
            assert [is_admitted(site, it, TLS_1_3) for it in clients] == [False, False, True]

        replace(file, revocation_list(root, clients[1], number=4))
        await_alert(site, node, is_firing=False)
        assert [is_admitted(site, it, TLS_1_3) for it in clients] == [True, False, True]


def test_a_removed_ca_loses_connections_and_sessions(args: Namespace, path: Path) -> None:
    site, file = new_site(args, path), path / "lists"
    root, partner = (issue(path / name, None, CA) for name in ("root", "partner"))
    clients = [issue(path / "ours", root), issue(path / "theirs", partner)]
    file.write_bytes(revocation_list(root) + revocation_list(partner))

    for lists in ([], [f"tls_crl_file={file}"]):
        trusted = trust_file(root, partner)
        second = site.listener("SSL", "client_auth=required", f"tls_ca_file={trusted}", *lists)
        with serving(site, *second) as node:
            ours, theirs = (certified(site, it) for it in clients)
            for version in (TLS_1_2, TLS_1_3):
                context = logins.tls_context(site.authority, clients[1])
                context.maximum_version = version
                assert is_served(served := logins.connect(f"127.0.0.1:{site.port + 2}", context))
                assert isinstance(served.socket, ssl.SSLSocket)
                session = served.socket.session
                assert not (session and (session.has_ticket or session.id)), "it can be resumed"

            # Neither a broken key nor the list that is left over delays the removal.
            if lists:
                replace(node.files / "server.pem", b"")
            replace(trusted, openssl("x509", "-in", root))
            until(lambda it=theirs: not is_served(it), "the partner's connection ends", 15)
            assert [is_admitted(site, it, TLS_1_3) for it in clients] == [True, False]
            assert is_served(ours)
            await_alert(site, node, is_firing=bool(lists))

            # Nor does a broken trust file delay a revocation.
            if lists:
                replace(trusted, b"")
                replace(file, revocation_list(root, clients[0]))
                until(lambda it=ours: not is_served(it), "the revocation applies", 15)


def test_name_constraints_apply_to_both_ends(args: Namespace, path: Path) -> None:
    site, root = new_site(args, path), issue(path / "root", None, CA)
    upn = "otherName:1.3.6.1.4.1.311.20.2.3;UTF8:"
    spire = issue(path / "spire", root, f"{CA}\nnameConstraints=critical,permitted;URI:bank.test,"
                  f"excluded;email:other.test,excluded;dirName:banned,permitted;{upn}@bank.test\n"
                  "[banned]\nCN=banned")
    cases = {
        "inside": ("URI:spiffe://bank.test/a,email:a@bank.test", ""),
        "foreign": ("URI:spiffe://other.test/a", "outside the name constraints"),
        "mail": ("email:a@other.test", "outside the name constraints"),
        "banned": ("URI:spiffe://bank.test/a", "outside the name constraints"),
        "windows": (f"{upn}a@bank.test", "cannot evaluate"),
    }
    with serving(site, *site.listener("SSL", "client_auth=required"), f"tls_ca_file={root}"):
        for name, (names, reason) in cases.items():
            identity = issue(path / name, spire, f"subjectAltName=IP:127.0.0.1,{names}")
            assert is_admitted(site, identity, TLS_1_3) != bool(reason), name
            audited(site, "login_failed" if reason else "login", name, reason)

    for name, code in (("inside", 0), ("foreign", 1)):
        keys = (f"tls_cert_file={path / name}", f"tls_key_file={path / name}")
        (settings := path / "client").write_text(f"security.protocol=SSL\nssl.ca.location={root}")
        with serving(site, *site.listener("SSL", "client_auth=none", *keys)):
            done = commands.run(args.binary, "topic", "list", "-b", f"127.0.0.1:{site.port + 2}",
                                "--command-config", settings)
            assert done.returncode == code and cases[name][1] in done.stderr, done


def test_stores_need_no_mac(args: Namespace, path: Path) -> None:
    site = new_site(args, path)
    trusted = store(site.authority, "-nokeys", "-nomac", "-certpbe=NONE")
    keys = store(site.certificate("admin"), "-nomac")

    def attempt(*lines: str, code: int = 0) -> str:
        site.properties.write_text("\n".join([
            "security.protocol=SSL", f"ssl.truststore.location={trusted}",
            f"ssl.keystore.location={keys}", f"ssl.key.password={PASSWORD}", *lines]))
        return site.admin("user", "list", "-b", f"127.0.0.1:{site.port + 2}", code=code)

    with serving(site, *site.listener("SSL", "client_auth=required"), f"tls_ca_file={trusted}"):
        assert "admin" in attempt()
        assert "admin" in attempt("ssl.truststore.password=changeit")
        assert "check ssl.key.password" in attempt("ssl.key.password=wrong", code=2)
        trusted.write_bytes(trusted.read_bytes()[:-1])
        assert "truncated" in attempt(code=2)


def test_the_rule_of_the_manual_merges_nobody(args: Namespace, path: Path) -> None:
    site, root = new_site(args, path), issue(path / "root", None, CA)
    rule = re.findall(r"tls_principal_rules = '(.*)'", MANUAL.read_text())[0]
    users = {
        "/O=Bank/OU=traders/CN=pricing": "User:pricing",
        "/O=Bank/OU=interns/CN=pricing": "User:CN=pricing,OU=interns,O=Bank",
        "/O=Bank/OU=traders/CN=Smith, John": r"User:Smith\, John",
        "/O=Bank/OU=traders/CN=Smith, Jane": r"User:Smith\, Jane",
    }
    with serving(site, *site.listener("SSL", "client_auth=required"), f"tls_ca_file={root}",
                 f"tls_principal_rules={rule}"):
        for subject, user in users.items():
            certified(site, issue(path / "user", root, LEAF, "-subj", subject))
            assert audited(site, "login", user.split()[-1])["principal"] == user


def test_the_largest_revocation_lists_fit_the_budget(args: Namespace, path: Path) -> None:
    site, root, file = new_site(args, path), issue(path / "root", None, CA), path / "lists"
    file.write_bytes(revocation_list(root))
    second = site.listener("SSL", "client_auth=required", f"tls_crl_file={file}")
    with serving(site, *second, f"tls_ca_file={root}") as node:
        budget = metrics_of(site, node)['highwater_memory_budget_bytes{pool="revocation_lists"}']
        before = machine.process_bytes(node.process.pid, "VmRSS")
        for name in ("first", "second", "third"):
            held = certified(site, stolen := issue(path / name, root))
            text = revocation_list(root, stolen, padding=116_000)
            assert file.write_bytes(openssl("crl", "-outform=DER", stdin=text)) > 4_150_000
            until(lambda it=held: not is_served(it), "the new list applies", 60)
        grown = machine.process_bytes(node.process.pid, "VmHWM") - before
        assert grown <= budget, f"the lists took {grown} bytes of {budget}"


def test_a_revoked_node_is_excluded(args: Namespace, path: Path) -> None:
    root, file = issue(path / "root", None, CA), path / "lists"
    file.write_bytes(revocation_list(root))

    def certify(node: int) -> Path:
        return issue(path / f"peer-{node}", root, "subjectAltName=DNS:node.highwater.invalid",
                     "-subj", f"/O=bank/CN=node-{node}")

    with SecureCluster(args.binary, path) as cluster:
        cluster.site.admin("topic", "create", "t", "-p3")
        cluster.stop()
        for node, it in cluster.nodes.items():
            keys = certify(node)
            it.sets += [f"peer_cert_file={keys}", f"peer_key_file={keys}", f"peer_ca_file={root}"]
            it.sets += [f"peer_crl_file={file}"] if node != 1 else []
        cluster.start_again([1, 2, 3])

        def is_whole() -> bool:
            return not commands.run(args.binary, "cluster", "status", "-b", cluster[2].address,
                                    "--command-config", cluster.site.properties).returncode

        until(is_whole, "all nodes are in sync")
        file.write_bytes(revocation_list(root, path / "peer-1"))
        for node in (2, 3):
            cluster[node].line(lambda it: "is revoked" in it, 15, "exclude node 1")
        until(lambda: not is_whole(), "node 1 is missing")
        for partition in range(3):
            cluster.site.admin("produce", "t", "-p", partition, "-b", cluster[2].address, stdin="a")

        def controller() -> list[int]:
            metrics = {node: metrics_of(cluster.site, cluster[node]) for node in (2, 3)}
            return [node for node in metrics if metrics[node]["highwater_active_controller"]]

        # A controller that yields to node 1 would do so within two seconds.
        elected = until(controller, "node 2 or 3 is the controller")
        for _ in range(50):
            time.sleep(0.1)
            assert controller() == elected, "the controller has resigned"
        certify(1)
        until(is_whole, "node 1 is back with a new certificate", 60)


def test_versions_and_suites_can_be_restricted(args: Namespace, path: Path) -> None:
    site, suite = new_site(args, path), "TLS_AES_256_GCM_SHA384"
    identity, second = site.certificate("app"), site.listener("SSL", "client_auth=required")
    with serving(site, *second, "tls_min_version=TLSv1.3"):
        assert is_admitted(site, identity, TLS_1_3) and not is_admitted(site, identity, TLS_1_2)
        audited(site, "login_failed", "TLS version")
    suites = f"tls_cipher_suites={suite},ECDHE-ECDSA-CHACHA20-POLY1305"
    with serving(site, *second, "tls_min_version=TLSv1.2", suites):
        assert is_admitted(site, identity, TLS_1_2)
        assert isinstance(it := site.connect().socket, ssl.SSLSocket) and suite in str(it.cipher())
        for name, code in ((suite, 0), ("TLS_AES_128_GCM_SHA256", 1), ("RC4", 2)):
            with site.properties.open("a") as file:
                print(f"ssl.cipher.suites={name}", file=file)
            site.admin("topic", "list", code=code)
