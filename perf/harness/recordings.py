"""Records the Produce requests of stock clients, and replays them with `highwater-floor`."""

import contextlib
import socket
import socketserver
import threading
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from kit import apache_kafka, commands, environments, kafka, machine
from kit.connection import Connection
from kit.highwater import Highwater

from .bench import Bench
from .kafka import fetch
from .machine import say
from .processes import run_tool
from .stock_producer import LZ4, ZSTD, write_payloads
from .volumes import MIB

TOPIC, PARTITIONS, CONNECTIONS = "replay", 16, 4
RECORD_BYTES = 1024
# The middle of the stream is kept: a client's first and last requests are not full.
SENT_BYTES, KEPT_BYTES = 48 * MIB, range(16 * MIB, 32 * MIB)
LIBRDKAFKA = f"""
import os, sys, confluent_kafka
producer = confluent_kafka.Producer(dict(it.split("=") for it in sys.argv[1:]))
producer.list_topics("{TOPIC}")
for _ in range({SENT_BYTES // RECORD_BYTES}):
    producer.produce("{TOPIC}", os.urandom({RECORD_BYTES}))
sys.exit(producer.flush(120) > 0)
"""
CLIENTS = {
    "java": ("acks=all",),
    "java-128k": ("acks=all", "linger.ms=5", "batch.size=131072"),
    "java-lz4": ("acks=all", *LZ4.settings),
    "java-zstd": ("acks=all", *ZSTD.settings),
    "librdkafka": ("enable.idempotence=true",),
}


@contextlib.contextmanager
def recording_proxy(port: int, broker_port: int) -> Iterator[list[bytes]]:
    """Yields the list that the Produce requests are appended to."""
    requests: list[bytes] = []

    class Handler(socketserver.StreamRequestHandler):
        def handle(self) -> None:
            broker = socket.create_connection(("127.0.0.1", broker_port))
            with broker, broker.makefile("rb") as responses, contextlib.suppress(ConnectionError):
                while length := self.rfile.read(4):
                    request = length + self.rfile.read(int.from_bytes(length, "big"))
                    if request[4:6] == bytes(2):
                        requests.append(request)
                    broker.sendall(request)
                    length = responses.read(4)
                    self.wfile.write(length + responses.read(int.from_bytes(length, "big")))

    with socketserver.ThreadingTCPServer(("127.0.0.1", port), Handler) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield requests
        finally:
            server.shutdown()


def java_records(client: str, work: Path) -> list[object]:
    """Random bytes, or for a codec so much JSON that it compresses to more than is kept."""
    count, path = SENT_BYTES // RECORD_BYTES, work / "payloads"
    if not CLIENTS[client][-1].startswith("compression"):
        return ["--num-records", count, "--record-size", RECORD_BYTES]
    write_payloads(path)
    text = path.read_text().replace("\n", " ")
    ends = range(RECORD_BYTES, len(text), RECORD_BYTES)
    path.write_text("\n".join(text[it - RECORD_BYTES:it] for it in ends))
    return ["--num-records", 4 * count, "--payload-file", path]


def run_client(client: str, address: str, work: Path) -> None:
    if client == "librdkafka":
        words = [environments.TESTS.install(), "-c", LIBRDKAFKA, f"bootstrap.servers={address}"]
    else:
        fetch()
        words = [
            apache_kafka.SCRIPT, "java", "org.apache.kafka.tools.ProducerPerformance",
            "--topic", TOPIC, *java_records(client, work), "--throughput=-1",
            "--bootstrap-server", address, "--command-property",
        ]
    commands.output(*words, *CLIENTS[client], limit_s=180)


def record(bench: Bench, client: str) -> Path:
    """The file of a client's requests, which is recorded once in a run."""
    path, port = Path(f"{bench.work}/{client}.requests"), machine.free_port()
    if path.exists():
        return path
    say(f"recording {client}")
    address = f"127.0.0.1:{port}"
    with (
        machine.directory("recording", bench.work) as data,
        Highwater(bench.broker, data, cores=1, sets=[f"advertised={address}"]) as broker,
        recording_proxy(port, broker.port) as requests,
    ):
        bench.create_topic(broker, TOPIC, PARTITIONS)
        run_client(client, address, path.parent)
    position = 0
    with path.open("wb") as file:
        for request in requests:
            if position in KEPT_BYTES:
                file.write(request)
            position += len(request)
    return path


@dataclass(frozen=True)
class Replay:
    """One run of the generator. The default ids are for a server that only responds."""

    bench: Bench
    recording: Path
    address: str
    topic_id: int = 0
    producer_ids: tuple[int, ...] = tuple(range(CONNECTIONS))

    @classmethod
    def to_broker(cls, bench: Bench, recording: Path, address: str) -> "Replay":
        with Connection.to(address) as connection:
            topic_id = int.from_bytes(kafka.topic_id(connection, TOPIC)[1], "big")
            producers = tuple(kafka.init_producer_id(connection)[0] for _ in range(CONNECTIONS))
        return cls(bench, recording, address, topic_id, producers)

    def run(self, seconds: float, total_bytes: int) -> dict[str, Any]:
        return run_tool(
            self.bench.floor, "replay", "--connect", self.address, "--recording", self.recording,
            "--core", self.bench.cores.client, "--topic-id", self.topic_id, "--seconds", seconds,
            "--total-bytes", total_bytes, "--producer-ids", *self.producer_ids)

    def stored_records(self) -> int:
        with Connection.to(self.address) as connection:
            return sum(kafka.list_offset(connection, TOPIC, it, kafka.LATEST)
                       for it in range(PARTITIONS))
