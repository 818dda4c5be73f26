"""A node with many topics, and what monitoring tools ask of it."""

from kit import messages
from kit.connection import Connection

PARTITIONS, TOPICS_PER_REQUEST = 10, 500
TOPIC_RESOURCE, BROKER_RESOURCE = 2, 4


def create(connection: Connection, count: int) -> list[str]:
    names = [f"topic-{it:04}" for it in range(count)]
    topics = [{"name": it, "num_partitions": PARTITIONS, "replication_factor": -1} for it in names]
    for at in range(0, count, TOPICS_PER_REQUEST):
        some = topics[at:at + TOPICS_PER_REQUEST]
        assert not messages.errors(messages.call(connection, "CreateTopics", 4, topics=some))
    return names


def create_wide(connection: Connection, name: str) -> None:
    topic = {"name": name, "num_partitions": 10_000, "replication_factor": -1}
    call(connection, "CreateTopics", 4, topics=[topic])


def set_retention(connection: Connection, milliseconds: int, topic: str = "") -> None:
    """Without a topic, it sets the default."""
    kind, key = (TOPIC_RESOURCE, "retention.ms") if topic else (BROKER_RESOURCE, "log.retention.ms")
    configs = [{"name": key, "value": str(milliseconds)}]
    resource = {"resource_type": kind, "resource_name": topic, "configs": configs}
    call(connection, "IncrementalAlterConfigs", 1, resources=[resource])


def resources(names: list[str]) -> list[messages.Message]:
    return [{"resource_type": TOPIC_RESOURCE, "resource_name": it} for it in names]


def send(connection: Connection, api: str, version: int, /, **request: object) -> None:
    schema = messages.SCHEMAS[api]
    connection.send(schema.key, version, schema.body(version, request))


def call(connection: Connection, api: str, version: int, /, **request: object) -> None:
    """Makes a request that has to succeed."""
    assert not messages.errors(messages.call(connection, api, version, **request))
