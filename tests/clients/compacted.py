"""Writes the topic of the check `compacted`, and waits until the broker has compacted it.

The record at offset N has the value `value N`. Of the batches of each codec, compaction leaves
some records, none, only the first, only the last, and all.
"""

import time

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic

from kit.secure_clients import properties
from kit.waiting import until

CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
BATCH_RECORDS = 10
KEPT_OF_BATCHES = ((3, 4, 7), (), (0,), (9,), tuple(range(BATCH_RECORDS)))
SETTINGS = {
    "cleanup.policy": "compact",
    "segment.ms": "100",
    "min.cleanable.dirty.ratio": "0",
    "max.compaction.lag.ms": "300",
}
# Kafka's cleaner looks every 15 s.
LIMIT_S = 90


def reach(bootstrap: str) -> dict[str, str]:
    return {"bootstrap.servers": bootstrap, **properties("KCAT_CONFIG")}


def listed(client: AdminClient | Producer, topic: str | None = None) -> set[str]:
    try:
        return set(client.list_topics(topic, timeout=10).topics)
    except KafkaException:
        # Some setups stop nodes meanwhile.
        return set()


def is_created(bootstrap: str, topic: str) -> bool:
    admin = AdminClient(reach(bootstrap))
    try:
        admin.create_topics([NewTopic(topic, 1, config=SETTINGS)])[topic].result(10)
    except (KafkaException, TimeoutError):
        time.sleep(0.5)
    return topic in listed(admin)


def write(bootstrap: str, topic: str, codec: str, batches: list[list[tuple[int, str]]]) -> None:
    """Each batch is a list of offsets and keys."""
    settings = {"compression.type": codec, "enable.idempotence": "true", "linger.ms": "1000"}
    producer = Producer({**reach(bootstrap), **settings})
    until(lambda: listed(producer, topic), f"the producer finds {topic}", LIMIT_S)
    for batch in batches:
        for offset, key in batch:
            # librdkafka compresses only what gets smaller.
            producer.produce(topic, f"value {offset}", key, 0, headers={"padding": b"-" * 100})
        assert producer.flush(LIMIT_S) == 0


def stored(bootstrap: str, topic: str) -> list[int]:
    settings = {"group.id": topic, "enable.partition.eof": "true", "enable.auto.commit": "false"}
    consumer = Consumer({**reach(bootstrap), "fetch.wait.max.ms": "10", **settings})
    consumer.assign([TopicPartition(topic, 0, 0)])
    offsets: list[int] = []
    while (message := consumer.poll(10)) and not message.error():
        offsets.append(message.offset() or 0)
    consumer.close()
    return offsets


def create(bootstrap: str, topic: str) -> dict[str, str]:
    """Returns the environment variables that describe the topic to the clients' programs."""
    until(lambda: is_created(bootstrap, topic), f"{topic} is created", LIMIT_S)
    end, kept = 0, []
    for codec in CODECS:
        batches = []
        for survivors in KEPT_OF_BATCHES:
            kept += [end + at for at in survivors]
            offsets = range(end, end + BATCH_RECORDS)
            batches.append([(it, f"key {it}" if it in kept else "replaced") for it in offsets])
            end += BATCH_RECORDS
        write(bootstrap, topic, codec, batches)
    # Kafka compacts a segment only when another one follows.
    for key in ("replaced", "last"):
        write(bootstrap, topic, "none", [[(end, key)]])
        kept.append(end)
        end += 1
        time.sleep(0.4)
    until(lambda: stored(bootstrap, topic) == kept, f"{topic} is compacted", LIMIT_S, 0.2)
    # Before, at and between the records of a batch, and in batches that are gone.
    starts = (0, 4, 55, 68, 110, 121, 189, 215, 244, end - 1)
    numbers = {"COMPACTED_OFFSETS": kept, "COMPACTED_STARTS": starts}
    lists = {name: ",".join(map(str, values)) for name, values in numbers.items()}
    return {"COMPACTED_TOPIC": topic, **lists}
