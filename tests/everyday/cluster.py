"""Three nodes of Highwater or Apache Kafka behind a relay, and the requests of their operator.

The operator connects to the nodes directly, and shares no code with the clients under test.
"""

import contextlib
from collections.abc import Callable, Collection, Iterator, Sequence
from pathlib import Path
from typing import Any

from everyday.relay import Relay
from kit import kafka, machine, messages, records
from kit.cluster import NODES, Nodes, Place, host_of
from kit.connection import Connection
from kit.kafka_cluster import KafkaCluster, Node
from kit.messages import Message
from kit.protocol import Error
from kit.secure import SecureCluster, SecureNode
from kit.waiting import until

SESSION_MS, HEARTBEAT_MS = 6000, 1000
# For the cluster to do what its operator asks.
LIMIT_S = 120
RESPONSE_S = 10
NODE_IDS = range(1, NODES + 1)

# Kafka's numbers.
TOPIC, GROUP, CLUSTER, TRANSACTIONAL_ID = 2, 3, 4, 5
ALL, READ, WRITE = 2, 3, 4
DENY, ALLOW, LITERAL = 2, 3, 3
PREFERRED, UNCLEAN = 0, 1
TOPIC_ALREADY_EXISTS, INVALID_PARTITIONS = 36, 37

HIGHWATER_SETTINGS = [
    "auto_create_topics=false", "balancer_mode=off", "group_initial_rebalance_delay_ms=0",
    "offsets_topic_partitions=6", "transaction_state_log_num_partitions=3",
    f"group_consumer_session_timeout_ms={SESSION_MS}",
    f"group_consumer_heartbeat_interval_ms={HEARTBEAT_MS}",
    # A busy machine should cause no failover, and a frozen one has no watchdog.
    "node_timeout_ms=3000", "controller_election_timeout_ms=1500", "watchdog=false",
]
KAFKA_PROPERTIES = f"""\
auto.create.topics.enable=false
auto.leader.rebalance.enable=false
offsets.topic.num.partitions=6
transaction.state.log.num.partitions=3
min.insync.replicas=1
transaction.state.log.min.isr=1
group.consumer.session.timeout.ms={SESSION_MS}
group.consumer.min.session.timeout.ms={SESSION_MS}
group.consumer.heartbeat.interval.ms={HEARTBEAT_MS}
group.consumer.min.heartbeat.interval.ms={HEARTBEAT_MS}
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
allow.everyone.if.no.acl.found=true
"""
# The optimising compiler would use more time than it saves.
JAVA_OPTIONS = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]


def _acl(kind: int, name: str, operation: int, permission: int) -> Message:
    return {
        "resource_type": kind, "resource_name": name, "pattern_type": LITERAL, "host": "*",
        "principal": "User:ANONYMOUS", "operation": operation, "permission_type": permission,
    }


ALL_RIGHTS = [
    _acl(CLUSTER, "kafka-cluster", ALL, ALLOW),
    *(_acl(kind, "*", ALL, ALLOW) for kind in (TOPIC, GROUP, TRANSACTIONAL_ID)),
]


class _Highwaters(SecureCluster):
    """Only a cluster with TLS between its nodes enforces ACLs."""

    def __init__(self, binary: Path, directory: Path, relay_port: int) -> None:
        self.relay_port = relay_port
        super().__init__(binary, directory, HIGHWATER_SETTINGS)

    def begin(self, node: int, place: Place, data_dir: Path) -> SecureNode:
        advertised = f"advertised={place.host}:{self.relay_port}"
        sets = [*self.sets, f"peer_address={place.peer_address}"]
        sets += self.site.listener("PLAINTEXT", advertised, node=node)
        return SecureNode(self.site, sets, node, data_dir=data_dir, cores=1)


class _Kafkas(KafkaCluster):
    """Node 1, which never fails, is the only controller."""

    def __init__(self, directory: Path, relay_port: int) -> None:
        self.relay_port = relay_port
        super().__init__(directory, environment={"KAFKA_OPTS": " ".join(JAVA_OPTIONS)})

    def begin(self, node: int, place: Place, data_dir: Path) -> Node:
        peers = f"PEERS://{place.peer_address}"
        more = f"advertised.listeners=CLIENTS://{place.host}:{self.relay_port},{peers}\n"
        if node != 1:
            more += f"process.roles=broker\nlisteners=CLIENTS://{place.host}:{place.port},{peers}\n"
        voter = self.voters.split(",")[0]
        return Node(data_dir, node, place, voter, KAFKA_PROPERTIES + more, self.environment)


class Site:
    def __init__(self, cluster: Nodes, port: int, relay_port: int) -> None:
        self.cluster, self.port = cluster, port
        self.relay = Relay(relay_port, port, [host_of(node) for node in NODE_IDS])
        self.bootstrap = ",".join(f"{host_of(node)}:{relay_port}" for node in NODE_IDS)
        self.direct = ",".join(f"{host_of(node)}:{port}" for node in NODE_IDS)

    def at[T](self, node: int, request: Callable[[Connection], T]) -> T | None:
        """None if the node does not respond."""
        with contextlib.suppress(OSError), Connection(host_of(node), self.port, RESPONSE_S) as to:
            return request(to)
        return None

    def _call(self, node: int, api: str, version: int, request: Message) -> Message | None:
        request = {"timeout_ms": RESPONSE_S * 1000} | request
        return self.at(node, lambda to: messages.call(to, api, version, **request))

    def ask(
        self, api: str, version: int, done: Collection[int] = (),
        node: Callable[[], int] = lambda: 1, **request: Any,
    ) -> Message:
        """Repeats a request until it succeeds. The errors in `done` mean that a former one has."""
        response = None

        def attempt() -> Message | None:
            nonlocal response
            response = self._call(node(), api, version, request)
            return response if response and messages.errors(response) <= set(done) else None

        return until(attempt, lambda: f"{api} {request}: {response}", LIMIT_S, 0.2)

    def placements(self, topic: str, node: int = 1) -> dict[int, kafka.Placement]:
        return self.at(node, lambda to: kafka.placements(to, topic)) or {}

    def leader(self, topic: str, partition: int) -> int:
        def known() -> int:
            placement = self.placements(topic).get(partition)
            return max(placement.leader, 0) if placement else 0

        return until(known, f"{topic}-{partition} has a leader", LIMIT_S, 0.2)

    def coordinator(self, group: str) -> int:
        return self.ask("FindCoordinator", 1, key=group)["node_id"]

    def _await_partitions(self, topic: str, count: int) -> None:
        for node in NODE_IDS:
            until(lambda node=node: len(self.placements(topic, node)) == count,
                  f"node {node} knows {count} partitions of {topic}", LIMIT_S, 0.2)

    def create(self, topic: str, replicas: Sequence[Sequence[int]]) -> None:
        places = [{"partition_index": at, "broker_ids": it} for at, it in enumerate(replicas)]
        new = {"name": topic, "num_partitions": -1, "replication_factor": -1, "assignments": places}
        self.ask("CreateTopics", 5, [TOPIC_ALREADY_EXISTS], topics=[new])
        self._await_partitions(topic, len(replicas))

    def grow(self, topic: str, count: int, added: Sequence[Sequence[int]]) -> None:
        grown = {"name": topic, "count": count, "assignments": [{"broker_ids": it} for it in added]}
        self.ask("CreatePartitions", 2, [INVALID_PARTITIONS], topics=[grown])
        self._await_partitions(topic, count)

    def delete(self, topic: str) -> None:
        self.ask("DeleteTopics", 4, [Error.UNKNOWN_TOPIC_OR_PARTITION], topic_names=[topic])
        self._await_partitions(topic, 0)

    def append(self, topic: str, partition: int, values: list[str]) -> int:
        """The offset of the first one."""
        batch = records.record_batch([it.encode() for it in values])
        data = [{"name": topic, "partition_data": [{"index": partition, "records": batch}]}]
        response = self.ask(
            "Produce", 8, node=lambda: self.leader(topic, partition), acks=-1, topic_data=data
        )
        return int(next(messages.values(response, "base_offset")))

    def delete_records(self, topic: str, partition: int, before: int) -> None:
        which = [{"name": topic, "partitions": [{"partition_index": partition, "offset": before}]}]
        self.ask("DeleteRecords", 1, node=lambda: self.leader(topic, partition), topics=which)

    def committed(self, group: str) -> dict[int, int]:
        """By partition."""
        response = self.ask("OffsetFetch", 5, node=lambda: self.coordinator(group), group_id=group)
        found = (it for topic in response["topics"] for it in topic["partitions"])
        return {it["partition_index"]: it["committed_offset"] for it in found}

    def configure(self, topic: str, key: str, value: object) -> None:
        configs = [{"name": key, "value": str(value)}]
        resource = {"resource_type": TOPIC, "resource_name": topic, "configs": configs}
        self.ask("IncrementalAlterConfigs", 0, resources=[resource])

    @contextlib.contextmanager
    def denying(self, kind: int, name: str, operation: int) -> Iterator[None]:
        acl = _acl(kind, name, operation, DENY)
        self.ask("CreateAcls", 1, creations=[acl])
        yield
        as_filter = acl | {f"{key}_filter": value for key, value in acl.items()}
        self.ask("DeleteAcls", 1, filters=[as_filter])

    def limit(self, clients: list[str], bytes_per_second: float | None) -> None:
        """None removes the quotas."""
        change = {"value": bytes_per_second, "remove": bytes_per_second is None}
        changes = [{"key": f"{side}_byte_rate"} | change for side in ("producer", "consumer")]
        entities = ([{"entity_type": "client-id", "entity_name": it}] for it in clients)
        entries = [{"entity": it, "ops": changes} for it in entities]
        self.ask("AlterClientQuotas", 0, entries=entries)

    def reorder(self, topic: str, partitions: Sequence[int], replicas: list[int]) -> None:
        moves = [{"partition_index": it, "replicas": replicas} for it in partitions]
        self.ask("AlterPartitionReassignments", 0, topics=[{"name": topic, "partitions": moves}])

    def elect(self, topic: str, kind: int, node: int) -> None:
        """Holds elections until the node leads all partitions."""

        def leads() -> bool:
            placements = self.placements(topic)
            others = [partition for partition, it in placements.items() if it.leader != node]
            if others:
                which = [{"topic": topic, "partitions": others}]
                self._call(1, "ElectLeaders", 1, {"election_type": kind, "topic_partitions": which})
            return bool(placements) and not others

        until(leads, lambda: f"node {node} leads {topic}: {self.placements(topic)}", LIMIT_S, 0.5)

    def await_in_sync(self, topic: str, nodes: list[int]) -> None:
        def holds() -> bool:
            found = {tuple(sorted(it.in_sync)) for it in self.placements(topic).values()}
            return found == {tuple(sorted(nodes))}

        until(holds, f"the nodes {nodes} are in sync for {topic}", LIMIT_S, 0.5)


@contextlib.contextmanager
def opened(broker: str, binary: Path) -> Iterator[Site]:
    """`broker` is "highwater" or "kafka". Anonymous clients have every right that is not denied."""
    relay_port = machine.free_port()
    with machine.directory("everyday") as directory, contextlib.ExitStack() as stack:
        if broker == "kafka":
            cluster = stack.enter_context(_Kafkas(directory, relay_port))
            port, admin = cluster[1].place.port, Connection.to(cluster[1].address)
        else:
            cluster = stack.enter_context(_Highwaters(binary, directory, relay_port))
            port, admin = cluster.site.port + 2, cluster.site.log_in()
        with admin:
            granted = messages.call(admin, "CreateAcls", 1, creations=ALL_RIGHTS)
        assert not messages.errors(granted), granted

        site = Site(cluster, port, relay_port)
        stack.callback(site.relay.close)
        site.coordinator("any")
        yield site
