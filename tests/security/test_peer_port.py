"""If clients need credentials, so do peers, and so do the clients of a node that joins."""

import json
import re
from argparse import Namespace
from pathlib import Path

import pytest

from kit import commands, machine
from kit.cluster import Place, format_nodes, host_of
from kit.highwater import Highwater, refused_start
from kit.messages import call
from kit.waiting import until
from security.logins_cluster import NODES, OPEN_ON_PURPOSE, LoginsCluster


def logins() -> list[str]:
    address = f"127.0.0.1:{machine.free_port()}"
    return [f"listener.A.address={address}", "listener.A.protocol=SASL_PLAINTEXT"]


@pytest.mark.middle
def test_a_new_cluster_with_logins_is_refused(args: Namespace, path: Path) -> None:
    cluster = LoginsCluster(args, path)
    with cluster.nodes:
        for node in NODES:
            assert "peer_tls" in cluster.nodes.begin(node, *cluster.logins(node)).refusal()
            assert not (cluster.nodes.data_dir(node) / "superblock").exists()

    peer_address = f"127.0.0.1:{machine.free_port()}"
    format_nodes(args.binary, [path / "formatted"], [Place("127.0.0.1", 0, peer_address)])
    refused_start(args.binary, path / "formatted", "peer_tls", sets=logins())


@pytest.mark.middle
def test_a_standalone_node_with_logins_becomes_no_open_member(args: Namespace, path: Path) -> None:
    sets, data_dir = logins(), path / "data"
    with Highwater(args.binary, data_dir, cores=1, sets=sets) as node:
        with node.connect() as connection:
            cluster_id = call(connection, "DescribeCluster", 0)["cluster_id"]

    place = Place("127.0.0.1", 0, f"127.0.0.1:{machine.free_port()}")
    format_nodes(args.binary, [data_dir], [place], cluster_id)
    refused_start(args.binary, data_dir, "peer_tls", sets=sets)
    with Highwater(args.binary, data_dir, cores=1, sets=[*sets, "peer_tls=off"]) as node:
        commands.output(args.binary, "topic", "create", "t", address=node.address)


@pytest.mark.middle
def test_a_running_cluster_that_gets_logins_admits_no_node(args: Namespace, path: Path) -> None:
    cluster = LoginsCluster(args, path)
    with cluster.nodes as nodes:
        cluster.start(with_logins=False)
        nodes.run("topic", "create", "t")
        cluster.restart(1, *cluster.logins(1))
        # Logins at one node close the cluster, whichever node is the controller.
        cluster.wait_until_all_report("peer-port-open")

        nodes.begin(4).logs("the cluster admits no node")
        nodes[4].kill()
        assert not (nodes.data_dir(4) / "superblock").exists()

        address = f"{host_of(5)}:{int(nodes[1].address.rpartition(':')[2]) + 1}"
        words = ("--data-dir", nodes.data_dir(5), "--node-id", 5, "--address", address)
        nodes.run("cluster", "join", *words)
        joiner = nodes.begin(5)
        for node in NODES:
            nodes[node].logs("node 5 is no member")
        assert not joiner.has_joined() and cluster.members() == [1, 2, 3]
        joiner.kill()

        # Members come back, and a node with a lost disk does not.
        cluster.restart(2)
        nodes.run("produce", "t", "-m", "still served")
        nodes.lose_disk(3)
        nodes.begin(3).logs("the cluster admits no node")
        assert not (nodes.data_dir(3) / "superblock").exists()


@pytest.mark.middle
def test_a_node_joins_only_with_the_protections_of_the_others(args: Namespace, path: Path) -> None:
    cluster, audit = LoginsCluster(args, path), f"--set=audit_log_file={path}/audit"
    with cluster.nodes as nodes:
        cluster.start(OPEN_ON_PURPOSE, audit, with_logins=True)
        # A node publishes its settings before it forwards any other change.
        for node in NODES:
            commands.output(args.binary, "topic", "create", f"t{node}", address=nodes[node].address)
        assert "peer-port-open" not in cluster.critical()

        assert "allow_anonymous" in nodes.begin(4, audit).refusal(has_started=True)
        without_audit = nodes.begin(4, *cluster.logins(4), OPEN_ON_PURPOSE)
        assert "audit_log_file" in without_audit.refusal()
        nodes.begin(4, *cluster.logins(4), OPEN_ON_PURPOSE, "--set=audit_log_file=")
        nodes[4].logs("ready on")
        assert cluster.members() == [1, 2, 3, 4]


@pytest.mark.middle
@pytest.mark.parametrize("founder", [1, 3])
def test_a_founder_without_logins_never_serves(args: Namespace, path: Path, founder: int) -> None:
    cluster = LoginsCluster(args, path)
    with cluster.nodes as nodes:
        for node in NODES:
            nodes.begin(node, OPEN_ON_PURPOSE, *(() if node == founder else cluster.logins(node)))
        assert "allow_anonymous" in nodes[founder].refusal(has_started=True)
        for node in set(NODES) - {founder}:
            nodes[node].logs("ready on")

        # The founder may have registered and published its settings, but has not served.
        assert "allow_anonymous" in nodes.begin(founder, OPEN_ON_PURPOSE).refusal(has_started=True)
        nodes.begin(founder, OPEN_ON_PURPOSE, *cluster.logins(founder)).logs("ready on")


@pytest.mark.gate
def test_a_member_without_logins_is_critical(args: Namespace, path: Path) -> None:
    cluster = LoginsCluster(args, path)
    with cluster.nodes as nodes:
        cluster.start(OPEN_ON_PURPOSE, with_logins=False)
        nodes.run("topic", "create", "t", "-p", 3)
        created = nodes.run("user", "create", "bob", "--generate")
        (password,) = re.findall(r"Password: (\S+)", created)
        (path / "bob").write_text(
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\n"
            f"sasl.username=bob\nsasl.password={password}\n"
        )
        cluster.restart(1, *cluster.logins(1), OPEN_ON_PURPOSE, "--set=listen=")

        def status(address: str, *words: object) -> str:
            command = ("cluster", "status", "--json", *words)
            return commands.run(args.binary, *command, address=address).stdout

        plain = nodes[2].address
        until(lambda: "listeners-open" in status(plain), lambda: status(plain))

        # The secure listener leads only to node 1, which has to report the other nodes.
        secure = (f"{host_of(1)}:{cluster.port}", "--command-config", path / "bob")
        until(lambda: "listeners-open" in status(*secure), lambda: status(*secure))
        report = status(*secure)
        causes = {it["name"]: it["cause"] for it in json.loads(report)["conditions"]}
        assert "2, 3" in causes["listeners-open"] and "listener-missing" in causes, causes
        assert "never joined" not in report and "partition recover" not in report, report
