"""Key stores, alternative names, revocation lists, versions and cipher suites."""

import ssl
from argparse import Namespace
from pathlib import Path

from kit import commands, logins, machine, operations
from kit.checks import in_directory
from kit.connection import Connection
from kit.secure import PASSWORD, SecureCluster, SecureNode, Site
from kit.token_issuer import openssl
from kit.waiting import until

from .authority import CA, LEAF, is_admitted, issue, revocation_list, store, trust_file
from .authorization import http
from .setup import audited, is_served, new_site, serving

TLS_1_2, TLS_1_3 = ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3


def certified(site: Site, identity: Path) -> Connection:
    context = logins.tls_context(site.authority, identity)
    assert is_served(connection := logins.connect(f"127.0.0.1:{site.port + 2}", context))
    return connection


def metrics_of(site: Site, node: SecureNode) -> dict[str, float]:
    login = f"admin:{site.settings['sasl.password']}"
    return dict(operations.samples(http(site, f"{node.operations}/metrics", login)[1])[0])


@in_directory
def stores_and_encrypted_keys_are_read_or_explained(args: Namespace, path: Path) -> None:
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


@in_directory
def alternative_names_give_users_and_groups(args: Namespace, path: Path) -> None:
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


@in_directory
def a_revocation_list_ends_open_connections(args: Namespace, path: Path) -> None:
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


@in_directory
def the_largest_revocation_lists_fit_the_budget(args: Namespace, path: Path) -> None:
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


@in_directory
def a_revoked_node_is_excluded(args: Namespace, path: Path) -> None:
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
        certify(1)
        until(is_whole, "node 1 is back with a new certificate", 60)


@in_directory
def versions_and_suites_can_be_restricted(args: Namespace, path: Path) -> None:
    site, suite = new_site(args, path), "TLS_AES_256_GCM_SHA384"
    identity, second = site.certificate("app"), site.listener("SSL", "client_auth=required")
    with serving(site, *second, "tls_min_version=TLSv1.3"):
        assert is_admitted(site, identity, TLS_1_3) and not is_admitted(site, identity, TLS_1_2)
        audited(site, "login_failed", "TLS version")
    with serving(site, *second, f"tls_cipher_suites={suite},ECDHE-ECDSA-CHACHA20-POLY1305"):
        assert is_admitted(site, identity, TLS_1_2)
        assert isinstance(it := site.connect().socket, ssl.SSLSocket) and suite in str(it.cipher())
        for name, code in ((suite, 0), ("TLS_AES_128_GCM_SHA256", 1), ("RC4", 2)):
            with site.properties.open("a") as file:
                print(f"ssl.cipher.suites={name}", file=file)
            site.admin("topic", "list", code=code)
