"""Single records to a consumer that waits in an incremental fetch session."""

import time
from collections.abc import Iterable

from kit import kafka, messages
from kit.highwater import Highwater
from kit.protocol import Api
from kit.records import record_batch

from . import counters

FETCH, VERSION = messages.SCHEMAS["Fetch"], 16
WAIT_MS = 120_000


class WaitingConsumer:
    """A consumer of all partitions of a new topic, and a producer on another connection."""

    def __init__(self, broker: Highwater, topic: str, partitions: int) -> None:
        self.topic, self.shards = topic, counters.shards(broker)
        self.producer, self.consumer = broker.connect(120), broker.connect(120)
        self.batch = record_batch([bytes(1024)])
        kafka.create_topic(self.producer, topic, partitions)
        _, self.topic_id = kafka.topic_id(self.producer, topic)
        self.offsets = [0] * partitions
        self.session = self.epoch = 0
        self._fetch(range(partitions), wait_ms=0)
        response = FETCH.parse(VERSION, self.consumer.receive()[0][1])
        self.session = response["session_id"]
        assert self.session and not messages.errors(response), f"no fetch session: {response}"
        self._fetch([])

    def _fetch(self, changed: Iterable[int], wait_ms: int = WAIT_MS) -> None:
        partitions = [
            {"partition": it, "fetch_offset": self.offsets[it], "partition_max_bytes": 1 << 20}
            for it in changed
        ]
        self.consumer.send(Api.FETCH, VERSION, FETCH.body(VERSION, {
            "max_wait_ms": wait_ms, "min_bytes": 1, "max_bytes": 50 << 20,
            "session_id": self.session, "session_epoch": self.epoch,
            "topics": [{"topic_id": self.topic_id, "partitions": partitions}] if partitions else [],
        }))
        self.epoch += 1
        # The next record must find the fetch parked, however slow the machine is.
        counters.wait_until_asleep(self.shards)

    def deliver(self, partition: int) -> float:
        """Produces and consumes one record. Returns the seconds between the two."""
        body = kafka.produce_body(self.topic, partition, self.batch)
        began = time.perf_counter()
        self.producer.send(Api.PRODUCE, kafka.PRODUCE_VERSION, body)
        while True:
            ((_, frame),) = self.consumer.receive()
            seconds = time.perf_counter() - began
            response = FETCH.parse(VERSION, frame)
            if response["responses"] or response["error_code"] or seconds > WAIT_MS / 1000:
                break
            # A broker may end a wait early, for example to move the connection to another core.
            self._fetch([])
        produced = kafka.parse_produce(self.producer.receive()[0][1])
        assert tuple(produced) == (partition, 0, self.offsets[partition]), f"produced {produced}"
        records = b"".join(messages.values(response, "records"))
        assert records[16:] == self.batch[16:], f"the fetch lacks the record: {response}"
        self.offsets[partition] += 1
        self._fetch([partition])
        return seconds

    def close(self) -> None:
        self.producer.close()
        self.consumer.close()
