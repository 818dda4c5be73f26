"""Nodes that the last release has secured: they upgrade one by one, and no startup opens them."""

from argparse import Namespace
from pathlib import Path

import pytest

from compatibility.releases import LAST
from kit.highwater import Highwater, refused_start
from kit.secure import SecureCluster, SecureNode, Site
from security.logins_cluster import NODES, LoginsCluster

pytestmark = [pytest.mark.gate, pytest.mark.needs(LAST)]

READ = ("consume", "t", "--from-beginning", "--exit-at-end")


def test_a_standalone_node_is_not_opened_by_its_upgrade(args: Namespace, path: Path) -> None:
    site = Site(LAST.binary, path / "site")
    with SecureNode(site, cores=1) as node:
        site.admin("topic", "create", "t")
        site.admin("produce", "t", "-m", "secret")
        node.stop()
        refused_start(args.binary, node.data_dir, "has users or ACLs", "allow_anonymous")

        node.binary = args.binary
        node.start_again()
        assert site.admin(*READ) == "secret\n"


def test_a_node_that_was_secured_during_a_downgrade(args: Namespace, path: Path) -> None:
    site = Site(LAST.binary, path / "site")
    Highwater(args.binary, path / "1", cores=1).stop()
    with SecureNode(site, cores=1):
        site.admin("topic", "create", "t")
    refused_start(args.binary, path / "1", "has users or ACLs")


def test_a_secure_cluster_upgrades_and_goes_back(args: Namespace, path: Path) -> None:
    with SecureCluster(LAST.binary, path) as cluster:
        site, written = cluster.site, list[str]()
        site.admin("topic", "create", "t", "-p", 1)

        def restart(node: int, binary: Path) -> None:
            cluster[node].binary = binary
            cluster.start_again([node])
            cluster[node].attempt(lambda: site.admin("cluster", "status"), "be healthy", 60, 0.2)
            written.append(str(len(written)))
            site.admin("produce", "t", "-m", written[-1])

        cluster[1].attempt(lambda: site.admin("cluster", "status"), "be healthy", 60, 0.2)
        for node, server in cluster.nodes.items():
            server.stop()
            wanted = ("allow_anonymous", 'authorization_mode = "enforce"', 'peer_tls = "require"')
            refused_start(args.binary, server.data_dir, *wanted)
            restart(node, args.binary)
        for binary in (LAST.binary, args.binary):
            cluster[3].stop()
            restart(3, binary)
        assert site.admin(*READ).split() == written


def test_a_cluster_with_logins_and_an_open_peer_port_upgrades(args: Namespace, path: Path) -> None:
    release = Namespace(binary=LAST.binary)
    cluster = LoginsCluster(release, path)
    with cluster.nodes as nodes:
        cluster.start(with_logins=True)
        nodes.run("topic", "create", "t", "-p", 1)

        release.binary = args.binary
        for node in NODES:
            nodes.run("cluster", "can-stop", node, "--wait")
            cluster.restart(node, *cluster.logins(node))
            nodes.run("produce", "t", "-m", node)
        assert nodes.run(*READ).split() == ["1", "2", "3"]

        cluster.wait_until_all_report("peer-port-open")
        nodes.begin(4).logs("the cluster admits no node")
        assert cluster.members() == [1, 2, 3]
