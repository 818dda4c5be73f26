"""Runs the code blocks of docs/security.md, under the load of librdkafka."""

import contextlib
import os
import re
import threading
import time
from argparse import Namespace
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from kit import pages
from kit.guide_hosts import NODES, GuideHosts
from kit.waiting import until
from suite import needs

pytestmark = [pytest.mark.gate, pytest.mark.needs(needs.OPENSSL)]

PAGE = Path(__file__).parents[2] / "docs" / "security.md"
# More than one interval of the reloading.
RELOAD_S = 5


def blocks(heading: str) -> list[tuple[str, str]]:
    return pages.blocks(PAGE, heading)


def properties(file: Path) -> dict[str, str]:
    return dict(line.split("=", 1) for line in file.read_text().splitlines())


class Operator(GuideHosts):
    """Follows the page while a producer runs."""

    def __init__(self, binary: Path, path: Path) -> None:
        super().__init__(binary, path)
        self.acknowledged: list[str] = []

    def restart(self, node: int) -> None:
        self.shell(f"highwater cluster can-stop {node} --wait")
        assert "dropped a datagram" not in self.said(), self.said()
        self.nodes[node].stop()
        self.start(node)
        self.wait()

    def said(self) -> str:
        return "".join(it.output.tail(1000) for it in self.nodes.values())

    def follow(self, language: str, text: str) -> str:
        if language == "toml":
            for node in NODES:
                self.configure(node, text)
                self.restart(node)
            return ""
        here, _, there = text.partition("# On each node:\n")
        return self.shell(here) + "".join(self.shell(there, it) for it in NODES if there)

    @contextlib.contextmanager
    def load(self, settings: dict[str, Any]) -> Iterator[None]:
        """An idempotent producer. No send may fail."""
        from confluent_kafka import Producer

        producer = Producer(settings | {"enable.idempotence": True, "log_level": 0})
        stopping, failures, stored = threading.Event(), list[str](), list[str]()

        def delivered(error: object, record: Any) -> None:
            (failures if error else stored).append(str(error or record.value().decode()))

        def send() -> None:
            while not stopping.wait(0.005):
                producer.produce("shop.orders", os.urandom(8).hex(), on_delivery=delivered)
                producer.poll(0)

        with ThreadPoolExecutor() as pool:
            sending = pool.submit(send)
            try:
                until(lambda: stored or failures, "the first send ends", 60)
                yield
            finally:
                stopping.set()
        sending.result()
        assert producer.flush(60) == 0 and not failures, failures[:3]
        self.acknowledged += stored

    def client(self, printed: str = "") -> dict[str, str]:
        """The settings of the administrator, or of the user whose password was printed."""
        settings = properties(self.path / "secure" / "admin.kcat.conf")
        if printed:
            password = re.findall(r"(?m)(?:^| )([\w-]{20,})$", printed)[0]
            settings |= {"sasl.username": "shop", "sasl.password": password}
        return settings

    def require_stored(self) -> None:
        stored = self.shell("highwater consume shop.orders --from-beginning --exit-at-end").split()
        assert sorted(stored) == sorted(self.acknowledged), (len(stored), len(self.acknowledged))
        print(f"    {len(stored)} sends, none failed")


def test_the_guide_starts_a_node(args: Namespace, path: Path) -> None:
    with Operator(args.binary, path) as operator:
        (_, text), = blocks("Start a secure node")
        init, serve, rest = text.split("\n", 2)
        # Another node of this machine may have the ports of 127.0.0.1.
        operator.shell(f"{init} --node 1=n1")
        (_, listener), = blocks("Listeners")
        with (path / "secure" / "node-1" / "highwater.toml").open("a") as file:
            file.write(operator.localized(listener, 1))
        operator.start(1, *serve.split()[1:-1])
        operator.wait()
        with operator.load(operator.client(operator.shell(rest))):
            (_, text), = pages.blocks(PAGE.with_name("pki.md"), "Certificates of clients")
            # Other checks of `doctor` depend on the machine.
            assert "accepts it as User:billing" in operator.shell(f"{text.strip()} || true")
        operator.require_stored()


def test_generated_files_start_on_one_host(args: Namespace, path: Path) -> None:
    with Operator(args.binary, path) as operator:
        operator.shell("highwater security init 'sé cure' --node 1=n1 --node 2=n1 --node 3=n1")
        operator.shell("highwater security node 'sé cure' 4=n1")
        for node in (*NODES, 4):
            operator.start(node, "serve", "--config", f"sé cure/node-{node}/highwater.toml")
        operator.wait()
        create = "highwater topic create t -r 4 --profile highwater"
        operator.nodes[4].attempt(lambda: operator.shell(create), "get a replica", 60)


def test_the_guide_secures_an_open_cluster(args: Namespace, path: Path) -> None:
    with Operator(args.binary, path) as operator, contextlib.ExitStack() as moved:
        for node in NODES:
            operator.configure(node, (
                'node_id = $ID\ndata_dir = "data-$ID"\nops_listen = "n$ID:9644"\n'
                'cluster_name = "open"\nseeds = ["n1", "n2", "n3"]\npeer_address = "n$ID"\n'))
            operator.start(node)
        operator.wait()
        operator.shell("export HIGHWATER_BOOTSTRAP_SERVER=n1:9092")
        operator.shell("highwater topic create shop.orders -p 6")
        steps = iter(blocks("Secure a running cluster"))
        with operator.load({"bootstrap.servers": f"{operator.network}1:9092"}):
            for language, text in steps:
                settings = operator.config(3).read_text()
                if "first_user_file" in text:
                    assert 'peer_tls = "require"' in settings and "ops_tls = true" in text
                printed = operator.follow(language, text)
                if "user create" in text:
                    break
            moved.enter_context(operator.load(operator.client(printed)))
            until(lambda: "User:ANONYMOUS" in operator.said(), "the open client is in the log")
        operator.follow(*next(steps))
        stranger = "env -u HIGHWATER_COMMAND_CONFIG highwater topic create u -b n1:9092"
        assert "authori" in operator.shell(f"! {stranger} 2>&1")
        for step in steps:
            operator.follow(*step)
        for node in NODES:
            assert 'authorization_mode = "enforce"' in operator.config(node).read_text()
        assert "User:shop" in operator.shell("highwater acl list")
        for step in blocks("Stop enforcing"):
            operator.follow(*step)
        assert "authorization.mode" in operator.shell("! highwater acl list 2>&1")
        moved.close()
        operator.require_stored()


def test_the_guide_rotates_certificates(args: Namespace, path: Path) -> None:
    with Operator(args.binary, path) as operator:
        for step in blocks("Start a secure cluster"):
            operator.follow(*step)
        for node in NODES:
            operator.start(node)
        operator.wait()
        operator.shell("highwater topic create shop.orders -p 6")
        retired = [(path / "etc-1" / it).read_text() for it in ("ca.pem", "peer.secret")]
        renewal, trust, *rest = blocks("Rotate certificates")
        # The producer restarts once, to read the new CA. The last renewal must use that CA.
        for steps in ([renewal, trust], [*rest, renewal]):
            with operator.load(operator.client()):
                for node, step in enumerate(steps, 1):
                    operator.follow(*step)
                    time.sleep(RELOAD_S)
                    # Only new connections use the new certificates.
                    operator.restart(node)
        operator.require_stored()
        for file in (*path.glob("etc-*/*"), *path.glob("secure/node-*/*"), path / "secure/ca.pem"):
            assert not any(it in file.read_text() for it in retired), file


def test_the_guide_certifies_nodes_with_another_ca(args: Namespace, path: Path) -> None:
    with Operator(args.binary, path) as operator:
        for step in blocks("Start a secure cluster"):
            operator.follow(*step)
        operator.shell("openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=c -keyout key -out ca")
        (_, request), = pages.blocks(PAGE.with_name("pki.md"), "Certificates of nodes")
        for node in NODES:
            operator.shell(request + (
                "openssl x509 -req -in peer.csr -CA ca -CAkey key -copy_extensions copy -out crt\n"
                "cat crt peer.key > etc-$ID/peer.pem; cp ca etc-$ID/peer-ca.pem"), node)
            operator.start(node)
        operator.wait()
        operator.shell("highwater topic create t -r 3")
