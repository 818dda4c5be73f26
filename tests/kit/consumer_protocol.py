"""ConsumerGroupHeartbeat (KIP-848) as it is on the wire."""

import struct
from typing import NamedTuple

from .connection import Connection
from .encoding import Reader, compact_string
from .protocol import Api


class Heartbeat(NamedTuple):
    """A response to ConsumerGroupHeartbeat; `assignment` is encoded as the next request has it."""

    code: int
    epoch: int
    assignment: bytes | None

    @classmethod
    def parse(cls, response: bytes) -> "Heartbeat":
        reader = Reader(response, 5)
        code, _, _ = reader.number("h"), reader.compact_binary(), reader.compact_binary()
        epoch, _, has_assignment = reader.numbers("iib")
        return cls(code, epoch, response[reader.at:-2] if has_assignment == 1 else None)


def heartbeat_body(group: str, member: str, epoch: int = 0, owned: bytes = b"\1",
                   **texts: str) -> bytes:
    """Subscribes to the topic with the group's name. `texts`: instance, pattern and assignor."""
    instance, pattern, assignor = (
        compact_string(texts[it]) if it in texts else b"\0"
        for it in ("instance", "pattern", "assignor")
    )
    topics = b"\2" + compact_string(group) if epoch == 0 else b"\0"
    return b"".join([
        b"\0", compact_string(group), compact_string(member), struct.pack(">i", epoch), instance,
        b"\0", struct.pack(">i", 60_000), topics, pattern, assignor, owned, b"\0",
    ])


def heartbeat(connection: Connection, body: bytes) -> Heartbeat:
    return Heartbeat.parse(connection.call(Api.CONSUMER_GROUP_HEARTBEAT, 1, body))
