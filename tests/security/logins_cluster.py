"""A seeded cluster whose nodes get a listener with logins, one by one."""

from argparse import Namespace
from pathlib import Path

from clusters.seeded_topics import seeded
from kit import machine
from kit.cluster import host_of
from kit.seeded import JOIN_S
from kit.waiting import until

NODES = (1, 2, 3)
OPEN_ON_PURPOSE = "--set=peer_tls=off"


class LoginsCluster:
    """Each node keeps its open listener, through which the tests administer the cluster."""

    def __init__(self, args: Namespace, directory: Path) -> None:
        self.nodes = seeded(args, directory, cores=1)
        self.port = machine.free_port()

    def logins(self, node: int) -> list[str]:
        address = f"{host_of(node)}:{self.port}"
        return [f"--set=listener.A.address={address}", "--set=listener.A.protocol=SASL_PLAINTEXT"]

    def start(self, *words: str, with_logins: bool) -> None:
        for node in NODES:
            self.nodes.begin(node, *(self.logins(node) if with_logins else ()), *words)
        for node in NODES:
            self.nodes[node].logs("ready on")

    def restart(self, node: int, *words: str) -> None:
        self.nodes[node].stop()
        self.nodes.begin(node, *words).logs("ready on")

    def critical(self) -> dict[str, list[int]]:
        """The nodes that report each critical condition, by its name."""
        found = self.nodes.json("cluster", "status")["conditions"]
        return {it["name"]: it["nodes"] for it in found if it["severity"] == "critical"}

    def wait_until_all_report(self, condition: str) -> None:
        until(
            lambda: self.critical().get(condition) == list(NODES),
            lambda: f"all nodes report {condition}, in {self.critical()}", JOIN_S, 0.2,
        )

    def members(self) -> list[int]:
        return sorted(it["id"] for it in self.nodes.json("cluster", "describe")["brokers"])
