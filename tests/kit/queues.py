"""Members of share groups and Streams groups that send single requests."""

import uuid
from typing import Any

from . import groups
from .connection import Connection
from .messages import Message, call, errors, values
from .waiting import until

ACCEPT, RELEASE, REJECT, RENEW = 1, 2, 3, 4


class Worker:
    """Takes records from the first partitions of a topic on a standalone node."""

    def __init__(
        self, connection: Connection, topic: str = "jobs", group: str = "workers", width: int = 1,
        joins: bool = True,
    ) -> None:
        self.connection, self.epoch, self.width = connection, 0, width
        self.names = {"group_id": group, "member_id": uuid.uuid4().hex[:21] + "A"}
        (self.id,) = values(call(connection, "Metadata", 12, topics=[{"name": topic}]), "topic_id")
        until(lambda: groups.find_coordinator_error(connection, group) == 0, "a coordinator")
        if joins:
            until(lambda: not errors(self.heartbeat(subscribed_topic_names=[topic])), "a join")

    def heartbeat(self, **fields: Any) -> Message:
        return call(self.connection, "ShareGroupHeartbeat", 1, **self.names, **fields)

    def send(self, api: str, partitions: list[Message], **fields: Any) -> Message:
        self.epoch += 1
        topics = [{"topic_id": self.id, "partitions": partitions}] if partitions else []
        return call(self.connection, api, 2, share_session_epoch=self.epoch - 1, topics=topics,
                    **self.names, **fields)

    def fetch(
        self, count: int = 100, wait_ms: int = 5000, is_exact: bool = True, **fields: Any,
    ) -> Message:
        added = [{"partition_index": it} for it in range(0 if self.epoch else self.width)]
        return self.send("ShareFetch", added, max_wait_ms=wait_ms, max_records=count,
                         batch_size=count, share_acquire_mode=int(is_exact), **fields)

    def take(self, *arguments: Any, **options: Any) -> list[tuple[int, ...]]:
        """The first offset, last offset and delivery count of each range."""
        response = self.fetch(*arguments, **options)
        assert not errors(response), response
        return [tuple(it.values()) for part in values(response, "acquired_records") for it in part]

    def acknowledge(self, *ranges: tuple[int, ...]) -> set[int]:
        """Each range has its first offset, its last, and its types. Returns the error codes."""
        batches = [{"first_offset": first, "last_offset": last, "acknowledge_types": types}
                   for first, last, *types in ranges]
        return errors(self.send("ShareAcknowledge", [{"acknowledgement_batches": batches}],
                                is_renew_ack=any(RENEW in it[2:] for it in ranges)))


def streams_heartbeat(connection: Connection, name: str, epoch: int, **part: Any) -> Message:
    """Of the only member of a group that reads the topic of the same name into one store."""
    part = {"subtopology_id": "0", "source_topics": [name],
            "state_changelog_topics": [{"name": f"{name}-store-changelog"}]} | part
    join = {
        "topology": {"subtopologies": [part]}, "rebalance_timeout_ms": 60_000, "process_id": "one",
        "active_tasks": [], "standby_tasks": [], "warmup_tasks": [], "client_tags": [],
        "user_endpoint": {"host": "app", "port": 7000},
    }
    return call(connection, "StreamsGroupHeartbeat", 0, group_id=name, member_id="member",
                member_epoch=epoch, **({} if epoch else join))


def join_streams_group(connection: Connection, name: str) -> Message:
    """Returns the first response with tasks."""
    response: Message = {"member_epoch": 0}

    def has_tasks() -> bool:
        response.update(streams_heartbeat(connection, name, response["member_epoch"]))
        return bool(response["active_tasks"])

    until(lambda: groups.find_coordinator_error(connection, name) == 0, "a coordinator")
    until(has_tasks, lambda: f"tasks, after {response}")
    return response
