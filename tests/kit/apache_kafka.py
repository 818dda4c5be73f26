"""An Apache Kafka to compare with: one node, broker and controller in one process.

`tests/clients/apache-kafka` fetches it, writes the settings of all its nodes, and starts java.
"""

import subprocess
import sys

from kit import kafka, machine
from kit.binary import ROOT
from kit.connection import Connection
from kit.server import Server

SCRIPT = ROOT / "tests" / "clients" / "apache-kafka"
ANSWER_S = 5.0


def fetch():
    """Fetches it, and java and Maven where they are missing."""
    # Standard output may be a document of its own.
    subprocess.run([SCRIPT, "fetch"], check=True, stdout=sys.stderr)


def gives_producer_ids(server):
    """Waits until it answers InitProducerId, for which it needs a coordinator."""

    def ask():
        with Connection.to(server.address, ANSWER_S) as connection:
            kafka.init_producer_id(connection)

    server.attempt(ask, "give a producer id", interval_s=0.2)


class ApacheKafka(Server):
    """One run on a directory, which is made ready the first time; on any free port."""

    NAME = "Apache Kafka"
    # java's own code for a process that SIGTERM ended in good order.
    CODES = (0, 143)

    def __init__(
        self, directory, properties="", environment=None, ready=None, before=None, prefix=(),
        site=None, proxy=None,
    ):
        """`properties` are more lines of its file, `prefix` words in front of its command.
        With a `secure.Site` it also serves TLS at that site's address. `proxy` is the port of
        one more listener, and the address that it advertises."""
        data, file = directory / "data", directory / "server.properties"
        self.port = machine.free_ports()
        directory.mkdir(parents=True, exist_ok=True)
        written = subprocess.run(
            [SCRIPT, "properties", str(self.port), data], check=True, capture_output=True, text=True
        )
        if site:
            written.stdout = written.stdout.replace("listeners=", f"listeners=SSL://{site.address},")
            keys = site.directory / "node-1" / "server.pem"
            properties += f"ssl.keystore.type=PEM\nssl.keystore.location={keys}\n"
            protocols = "SSL:SSL,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT"
            properties += f"listener.security.protocol.map={protocols}\n"
        if proxy:
            for key, address in (("\n", f"127.0.0.1:{proxy[0]}"), ("advertised.", proxy[1])):
                written.stdout = written.stdout.replace(
                    f"{key}listeners=", f"{key}listeners=FAR://{address},")
            protocols = "FAR:PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT"
            properties += f"listener.security.protocol.map={protocols}\n"
        file.write_text(written.stdout + properties)
        if not (data / "meta.properties").exists():
            formatted = subprocess.run(
                [SCRIPT, "format", file], capture_output=True, text=True, check=False,
                env=machine.environment(environment),
            )
            if formatted.returncode != 0:
                said = formatted.stdout + formatted.stderr
                raise self.Failure(f"Apache Kafka cannot format {data}: {said[-2000:]}")
        self.command = [*prefix, SCRIPT, "run", file]
        super().__init__(self.command, environment, ready or gives_producer_ids, before=before)

    def start_again(self):
        """On the same directory and port, when it has ended."""
        self.start(self.command)

    @property
    def address(self):
        return f"127.0.0.1:{self.port}"
