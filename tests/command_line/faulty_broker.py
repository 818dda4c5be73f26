"""A mock of a Kafka broker with one topic, which delays, loses, repeats and reorders records."""

import math
import socket
import socketserver
import struct
import threading
import time
from dataclasses import dataclass
from queue import SimpleQueue
from typing import Any

from kit import records
from kit.encoding import Reader
from kit.messages import SCHEMAS, Message

TOPIC = "t"
# The one version of each request that it speaks. Only ApiVersions has tagged fields in it.
VERSIONS = {
    "ApiVersions": 3, "Metadata": 7, "InitProducerId": 1, "Produce": 7, "ListOffsets": 4,
    "Fetch": 11,
}
UNSUPPORTED_VERSION, INVALID_RECORD = 35, 87


@dataclass(frozen=True)
class Faults:
    """Records are numbered from 0 as they arrive. Number 0 is the one that opens the connection."""

    delay_s: float = 0.0
    lost: range = range(0)
    repeated: range = range(0)
    # Each of these is stored after its successor.
    overtaken: range = range(0)
    # At this record, the broker hangs for `stall_s`.
    stalls_at: int = -1
    stall_s: float = 0.0
    # At this record, the log loses its last `forgotten` ones.
    forgets_at: int = -1
    forgotten: int = 0
    # A batch that begins with one of these gets an error.
    rejected: range = range(0)
    # A batch that begins with this record or a later one gets no response.
    ignores_from: float = math.inf


class FaultyBroker(socketserver.ThreadingTCPServer):
    daemon_threads = True

    def __init__(self, faults: Faults) -> None:
        super().__init__(("127.0.0.1", 0), socketserver.BaseRequestHandler)
        self.faults, self.address = faults, f"127.0.0.1:{self.server_address[1]}"
        # Its lock guards the log, and `changed` is notified of each append.
        self.changed = threading.Condition()
        self.log: list[bytes] = []
        self.arrived = 0
        self.closed = threading.Event()
        self.held: list[bytes] = []
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def server_close(self) -> None:
        self.closed.set()
        self.shutdown()
        super().server_close()

    def finish_request(self, client: Any, _: object) -> None:
        """Responses wait in a queue, so that a delay does not hold up the next request."""
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        responses = SimpleQueue[tuple[float, bytes]]()

        def respond() -> None:
            for due, response in iter(responses.get, (0, b"")):
                time.sleep(max(0, due - time.monotonic()))
                if client.fileno() < 0 or not self._sends(client, response):
                    return

        threading.Thread(target=respond, daemon=True).start()
        try:
            while size := int.from_bytes(client.recv(4, socket.MSG_WAITALL)):
                responses.put(self._handle(client.recv(size, socket.MSG_WAITALL)))
        except ConnectionError:
            pass
        finally:
            responses.put((0, b""))

    @staticmethod
    def _sends(client: socket.socket, response: bytes) -> bool:
        try:
            client.sendall(struct.pack(">i", len(response)) + response)
        except OSError:
            return False
        return True

    def _handle(self, frame: bytes) -> tuple[float, bytes]:
        """When the response is due, and its bytes."""
        key, version, _, name_bytes = struct.unpack_from(">hhih", frame)
        schema = next(it for it in SCHEMAS.values() if it.key == key)
        if version != VERSIONS[schema.name]:
            offer = struct.pack(">hihhh", UNSUPPORTED_VERSION, 1, key, 0, VERSIONS[schema.name])
            return time.monotonic(), frame[4:8] + offer

        body = Reader(frame, 10 + name_bytes + (version in schema.flexible))
        request = schema.decode(version, schema.request, "", body)
        response = getattr(self, f"on_{schema.name.lower()}")(request)
        delay_s = self.faults.delay_s * (schema.name == "Produce")
        return time.monotonic() + delay_s, frame[4:8] + schema.encode(
            version, schema.response, "", response
        )

    def on_apiversions(self, _: Message) -> Message:
        return {"api_keys": [
            {"api_key": SCHEMAS[name].key, "min_version": version, "max_version": version}
            for name, version in VERSIONS.items()
        ]}

    def on_metadata(self, _: Message) -> Message:
        partition = {"leader_id": 1, "leader_epoch": 0, "replica_nodes": [1], "isr_nodes": [1]}
        return {
            "brokers": [{"node_id": 1, "host": "127.0.0.1", "port": self.server_address[1]}],
            "cluster_id": "mock", "controller_id": 1,
            "topics": [{"name": TOPIC, "partitions": [partition]}],
        }

    def on_initproducerid(self, _: Message) -> Message:
        return {"producer_id": 1, "producer_epoch": 0}

    def on_listoffsets(self, request: Message) -> Message:
        is_end = request["topics"][0]["partitions"][0]["timestamp"] == -1
        partition = {"offset": len(self.log) * is_end, "leader_epoch": 0}
        return {"topics": [{"name": TOPIC, "partitions": [partition]}]}

    def on_produce(self, request: Message) -> Message:
        data = request["topic_data"][0]["partition_data"][0]["records"]
        if self.arrived >= self.faults.ignores_from:
            self.closed.wait()
        if self.arrived in self.faults.rejected:
            self.arrived += 1
            rejection = {"error_code": INVALID_RECORD}
            return {"responses": [{"name": TOPIC, "partition_responses": [rejection]}]}

        with self.changed:
            first = len(self.log)
            for _, values in records.batches(data):
                for value in values:
                    self._store(value)
            self.changed.notify_all()
        return {"responses": [{"name": TOPIC, "partition_responses": [{"base_offset": first}]}]}

    def _store(self, value: bytes) -> None:
        number, faults = self.arrived, self.faults
        self.arrived += 1
        if number == faults.stalls_at:
            time.sleep(faults.stall_s)
        if number == faults.forgets_at:
            del self.log[-faults.forgotten :]

        if number in faults.overtaken:
            self.held.append(value)
        elif number not in faults.lost:
            self.log += [value] * (1 + (number in faults.repeated)) + self.held
            self.held = []

    def on_fetch(self, request: Message) -> Message:
        offset = request["topics"][0]["partitions"][0]["fetch_offset"]
        with self.changed:
            self.changed.wait_for(lambda: len(self.log) > offset, request["max_wait_ms"] / 1000)
            values, end = self.log[offset:], len(self.log)

        batch = struct.pack(">q", offset) + records.record_batch(values)[8:] if values else b""
        partition = {
            "high_watermark": end, "last_stable_offset": end, "preferred_read_replica": -1,
            "records": batch,
        }
        return {"responses": [{"topic": TOPIC, "partitions": [partition]}]}
