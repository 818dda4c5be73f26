"""Security between nodes, and the procedures of docs/security.md under the load of librdkafka."""

from argparse import Namespace
from pathlib import Path
from signal import SIGCONT, SIGSTOP
from typing import Any

import pytest

from kit import commands, kafka, logins, procedures
from kit.cluster import Cluster, host_of
from kit.connection import Connection
from kit.messages import call, errors, values
from kit.secure import SecureCluster, SecureNode, Site
from kit.token_issuer import TokenIssuer
from kit.waiting import until
from security.setup import outcome
from suite import needs

pytestmark = [pytest.mark.gate, pytest.mark.needs(needs.OPENSSL)]

MODE = ("config", "set", "--all-brokers")
PEER_FILES = {"cert": "peer.pem", "key": "peer.pem", "ca": "peer-ca.pem", "secret": "peer.secret"}


def peer_files(files: Path) -> list[str]:
    return [f"peer_{key}_file={files / name}" for key, name in PEER_FILES.items()]


def restart(cluster: Any, node: int) -> None:
    cluster[node].stop()
    cluster.start_again([node])
    procedures.wait_until_whole_except(cluster, {"peer-port-open"})


def add_listener(cluster: Any, site: Site, node: int) -> None:
    files = site.directory / f"node-{node}"
    cluster[node].sets += [
        f"listener.SECURE.address={host_of(node)}:{site.port}", "listener.SECURE.protocol=SASL_SSL",
        f"tls_cert_file={files}/server.pem", f"tls_key_file={files}/server.pem",
        f"first_user_file={files}/first-user.json", "super_users=User:admin",
    ]
    restart(cluster, node)


def test_a_half_secured_cluster_cannot_enforce(args: Namespace, path: Path) -> None:
    with Cluster(args.binary, path, cores=2) as cluster:
        site = Site(args.binary, path / "site", 3)
        procedures.command(cluster, "topic", "create", "t", "-p", 6)
        for node in cluster.nodes:
            add_listener(cluster, site, node)
            if node == 1:
                seen = call(site.log_in(), "Metadata", 9)
                assert errors(seen) == {72} and list(values(seen, "port")) == [site.port]
        for step in ("accept", "dial", "require"):
            assert "peer_tls" in site.admin(*MODE, "authorization.mode=enforce", code=1)
            for node, it in cluster.nodes.items():
                it.sets += [f"peer_tls={step}", *peer_files(site.directory / f"node-{node}")]
                restart(cluster, node)
        procedures.wait_until_whole(cluster)
        site.admin(*MODE, "authorization.mode=enforce")


def test_a_node_needs_its_own_certificate(args: Namespace, path: Path) -> None:
    with SecureCluster(args.binary, path) as cluster:
        site, third, other = cluster.site, cluster[3], Site(args.binary, path / "other", 3)
        third.stop()
        # The same CA, for another cluster.
        state = (site.directory / "authority.json").read_text().replace('"highwater"', '"test"')
        (path / "authority.json").write_text(state)
        commands.output(args.binary, "security", "node", path, "3=127.0.0.3")
        own, third.ready = [*third.sets, "authorization_mode=off"], lambda _: None
        for sets, reasons in (
            (["peer_tls=off"], ["does not use TLS", "it is not sealed"]),
            (peer_files(other.directory / "node-3"), ["trusted CA"]),
            (peer_files(path / "node-3"), ["is for the cluster"]),
            (peer_files(site.directory / "node-2"), ["is for node 2, but this is node 3"]),
            (["peer_tls=dial"], ["the cluster enforces ACLs"]),
        ):
            site.admin(*MODE, "authorization.mode=enforce")
            third.sets = own + sets
            third.start_again()
            for reason in reasons:
                until(lambda it=reason: it in cluster.said(1000), f"a log says {reason!r}")
            third.kill()
            assert "ready on" not in third.output.tail(1000), sets
        third.sets, third.ready = own, None
        third.start_again()
        third.attempt(lambda: site.admin("cluster", "status"), "be in sync", 60)


def test_the_watchdog_closes_every_listener(args: Namespace, path: Path) -> None:
    with SecureCluster(args.binary, path, second=["PLAINTEXT"]) as cluster:
        if "without a watchdog" in cluster.said(1000):
            pytest.skip("the kernel allows no watchdog")
        connections = [cluster.site.log_in(), Connection("127.0.0.1", cluster.site.port + 2)]
        kafka.api_versions(connections[1])
        cluster[1].process.send_signal(SIGSTOP)
        assert all(it.is_closed() for it in connections)
        cluster[1].process.send_signal(SIGCONT)
        cluster[1].attempt(cluster.site.log_in, "accept again", 30)


def test_the_issuers_keys_rotate(args: Namespace, path: Path) -> None:
    site = Site(args.binary, path / "site")
    with TokenIssuer(path) as issuer, SecureNode(site, issuer.sets) as node:
        def is_accepted(token: str) -> bool:
            return not errors(logins.bearer(site.connect(), token))

        old, key, issuer.published = issuer.token(), issuer.new_key(), []
        assert outcome(site, issuer.token()) == "closed"
        node.line(lambda it: "previous ones stay" in it, 30, "report the empty set")
        assert is_accepted(old)
        issuer.published = [key]
        until(lambda: is_accepted(issuer.token()), "the new key is known", interval_s=1)
        assert not is_accepted(old)
