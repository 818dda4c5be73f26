"""A topic of a cluster, ours or Apache Kafka's: where it is, and waits until it is as it should be.

Every wait asks all nodes that run, because a client may ask any of them.
"""

import contextlib
from collections.abc import Mapping, Sequence

from kit import commands, kafka, messages, records
from kit.cluster import NODES
from kit.connection import Connection
from kit.protocol import Error
from kit.waiting import INTERVAL_S, until

LIMIT_S = 180
ELECTION_S = 2
PARTITIONS_A_REQUEST = 500
# Kafka refuses a change that has more than 10,000 records.
CREATED_AT_ONCE_MAX = 5_000


def create_on(
    connection: Connection, name: str, nodes: Sequence[int], partitions: int = 1,
    configs: Mapping[str, object] | None = None,
) -> None:
    """Creates a topic whose partitions are all on these nodes, and led by the first."""
    created = messages.call(connection, "CreateTopics", 5, timeout_ms=kafka.TIMEOUT_MS, topics=[{
        "name": name, "num_partitions": -1, "replication_factor": -1,
        "assignments": [{"partition_index": it, "broker_ids": nodes} for it in range(partitions)],
        "configs": [{"name": key, "value": str(value)} for key, value in (configs or {}).items()],
    }])
    assert not messages.errors(created), f"CreateTopics {name}: {created}"


class Topic:
    """A new one, made with the commands of `binary`; it is asked about every `interval_s`."""

    def __init__(
        self, binary, cluster, name, partitions, replicas=NODES, interval_s=INTERVAL_S, configs=(),
        at_once=CREATED_AT_ONCE_MAX,
    ):
        self.binary, self.cluster, self.name = binary, cluster, name
        self.partitions, self.interval_s = min(partitions, at_once), interval_s
        self.command("topic", "create", name, "--partitions", self.partitions,
                     "--replication-factor", replicas, *(f"--config={it}" for it in configs))
        self.wait_until_in_sync()
        while self.partitions < partitions:
            self.partitions = min(partitions, self.partitions + at_once)
            self.command("topic", "add-partitions", name, "--total", self.partitions)
            self.wait_until_in_sync()

    def command(self, *words, code=0):
        return commands.output(self.binary, *words, address=self.cluster.address, code=code)

    def running(self):
        return [node for node, one in self.cluster.nodes.items() if one.is_running()]

    def connect(self, node):
        return Connection.to(self.cluster[node].address, LIMIT_S)

    def placements(self, node=None):
        """By partition, as that node has them, or any; none while it does not answer."""
        with contextlib.suppress(OSError), self.connect(node or self.running()[0]) as connection:
            return kafka.placements(connection, self.name)
        return {}

    def wait_until(self, holds, what, limit_s=LIMIT_S):
        """Until something holds of every partition's placement."""
        for node in self.running():

            def holds_there(node=node):
                return sum(map(holds, self.placements(node).values())) == self.partitions

            until(holds_there, f"{self.name} on node {node}: {what}", limit_s, self.interval_s)

    def wait_until_in_sync(self):
        self.wait_until(
            lambda one: one.leader > 0 and len(one.in_sync) == len(one.replicas), "all are in sync"
        )

    def wait_until_missed(self, node):
        self.wait_until(lambda one: node not in one.in_sync, f"node {node} is not in sync")

    def elect_preferred(self):
        """Of all topics; asks again where a replica was not ready for it."""

        def elect():
            # The command also fails for another topic whose preferred node is down.
            with contextlib.suppress(AssertionError):
                self.command("partition", "elect-leaders")
            self.wait_until(
                lambda one: one.leader == one.replicas[0], "preferred replicas lead", ELECTION_S
            )

        self.cluster[self.running()[0]].attempt(elect, "let preferred replicas lead")

    def ask_leaders(self, partitions, ask, what):
        """Until each has had no error from its leader; `ask(connection, some)` gives the errors."""
        errors = dict.fromkeys(partitions, Error.LEADER_NOT_AVAILABLE)

        def have_answered():
            placements = self.placements()
            for node in self.running():
                led = [p for p, one in placements.items() if one.leader == node and errors.get(p)]
                with contextlib.suppress(OSError), self.connect(node) as connection:
                    for at in range(0, len(led), PARTITIONS_A_REQUEST):
                        errors.update(ask(connection, led[at : at + PARTITIONS_A_REQUEST]))
            return not any(errors.values())

        until(have_answered, lambda: f"{self.name}: {what}; errors {set(errors.values())}", LIMIT_S)

    def wait_until_led(self, partitions):
        """To be named is not enough: each leader has told where its partition ends."""

        def list_offsets(connection, some):
            return kafka.list_offsets_errors(connection, self.name, some)

        self.ask_leaders(partitions, list_offsets, "all are led")

    def write(self, batch, times=1):
        """To every partition, with acks=all; how many bytes that is."""

        def produce(connection, partitions):
            return kafka.produce_errors(connection, self.name, dict.fromkeys(partitions, batch))

        for _ in range(times):
            self.ask_leaders(range(self.partitions), produce, "all take a batch")
        return times * self.partitions * len(batch)

    def read(self, partition):
        """Its values; the place of each is its offset."""
        values = []

        def has_read_all() -> bool:
            self.wait_until_led([partition])
            with self.connect(self.placements()[partition].leader) as connection:
                while True:
                    error, end, _, data = kafka.fetch(connection, self.name, partition, len(values))
                    # The leader may have moved since the look-up.
                    if error == Error.NOT_LEADER_OR_FOLLOWER:
                        return False
                    assert error == 0, f"fetch of partition {partition}: error {error}"
                    for base, some in records.batches(data):
                        assert base == len(values), f"offset {base} follows {len(values)} records"
                        values.extend(some)
                    if len(values) >= end:
                        return True

        until(has_read_all, f"{self.name}: a leader serves partition {partition}", LIMIT_S)
        return values
