"""Apache Kafka 2.8 with ZooKeeper, TLS and ACLs."""

import contextlib
import shutil
import socket
from collections.abc import Iterator
from pathlib import Path

from . import packages
from .apache_kafka import ApacheKafka, gives_producer_ids
from .binary import ROOT
from .machine import free_ports
from .secure import Site
from .server import Server

POM = ROOT / "tests" / "clients" / "java" / "broker-2.8-pom.xml"
JARS = packages.CACHE / "apache-kafka-2.8"
JAVA = ("java", "-Xmx512m", "-XX:TieredStopAtLevel=1", "-cp", JARS / "*")


def fetch() -> None:
    def download() -> None:
        shutil.rmtree(JARS, ignore_errors=True)
        packages.run(["mvn", "-B", "-q", "-f", POM, "dependency:copy-dependencies",
                      "-DincludeScope=runtime", f"-DoutputDirectory={JARS}"])

    packages.stamped(JARS.name, packages.digest_of(POM.read_text()), download)


class ZooKeeper(Server):
    NAME, CODES = "ZooKeeper", ApacheKafka.CODES

    def __init__(self, directory: Path) -> None:
        self.port = free_ports()
        file = directory / "zookeeper.properties"
        file.write_text(f"dataDir={directory}/zookeeper\nclientPort={self.port}\n"
                        "clientPortAddress=127.0.0.1\nadmin.enableServer=false\nforceSync=no\n")

        def accepts(_: Server) -> None:
            address = ("127.0.0.1", self.port)
            self.attempt(lambda: socket.create_connection(address).close(), "listen")

        program = "org.apache.zookeeper.server.ZooKeeperServerMain"
        super().__init__([*JAVA, program, file], ready=accepts)


class OldKafka(Server):
    """At `address` everybody is a super user. At the site's, certificates name the users."""

    NAME, CODES = "Apache Kafka 2.8", ApacheKafka.CODES

    def __init__(self, directory: Path, zookeeper: ZooKeeper, site: Site) -> None:
        self.address = f"127.0.0.1:{free_ports()}"
        settings = {
            "broker.id": 1,
            "log.dirs": directory / "data",
            "zookeeper.connect": f"127.0.0.1:{zookeeper.port}",
            "listeners": f"PLAINTEXT://{self.address},SSL://{site.address}",
            "ssl.keystore.type": "PEM",
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": site.authority,
            "ssl.client.auth": "required",
            "ssl.principal.mapping.rules": "RULE:^CN=([^,]*).*$/$1/",
            "authorizer.class.name": "kafka.security.authorizer.AclAuthorizer",
            "super.users": "User:ANONYMOUS",
            "offsets.topic.num.partitions": 3,
            "offsets.topic.replication.factor": 1,
            "transaction.state.log.num.partitions": 1,
            "transaction.state.log.replication.factor": 1,
            "transaction.state.log.min.isr": 1,
            "group.initial.rebalance.delay.ms": 0,
        }
        # This version reads a key from a file only if it is encrypted.
        pem = (site.directory / "node-1" / "server.pem").read_text().replace("\n", "\\n")
        settings |= {"ssl.keystore.key": pem, "ssl.keystore.certificate.chain": pem}

        file = directory / "server.properties"
        file.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
        super().__init__([*JAVA, "kafka.Kafka", file], ready=gives_producer_ids)


@contextlib.contextmanager
def old_kafka(directory: Path, site: Site) -> Iterator[OldKafka]:
    fetch()
    directory.mkdir(parents=True, exist_ok=True)
    with ZooKeeper(directory) as zookeeper, OldKafka(directory, zookeeper, site) as broker:
        yield broker
