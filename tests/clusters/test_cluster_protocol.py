"""A cluster limits connections, and answers administrative requests as Apache Kafka does."""

import json
import struct
import time
from argparse import Namespace
from pathlib import Path

import pytest

from kit import groups, kafka
from kit.cluster import Cluster
from kit.connection import Connection
from kit.encoding import Reader, compact_string, string
from kit.messages import SCHEMAS, call, errors
from kit.procedures import command, place_topic
from kit.protocol import COORDINATOR_NOT_READY, Api, Error
from kit.records import record_batch
from kit.topic import Topic
from kit.waiting import until

pytestmark = pytest.mark.middle

DESCRIBE_CLUSTER = 60
INVALID_GROUP_ID, UNSUPPORTED_VERSION, INVALID_REQUEST, GROUP_ID_NOT_FOUND = 24, 35, 42, 69
MAX_TIMESTAMP = -3
NO_TAGS = b"\0"


def test_idle_and_excess_connections_are_closed(args: Namespace, directory: Path) -> None:
    sets = ["connections_per_address_max=2", "connections_max_idle_ms=1000"]
    with Cluster(args.binary, directory, cores=2, sets=sets) as cluster:
        # Nodes that dial each other at startup may replace their first link.
        lost = cluster.said(1000).count("node lost")
        node = cluster[1]
        with node.connect() as busy, node.connect() as idle:
            assert kafka.api_versions(busy) and kafka.api_versions(idle)
            with node.connect(0.9) as third:
                assert third.is_closed()
            for _ in range(20):
                time.sleep(0.1)
                kafka.api_versions(busy)
            assert idle.is_closed()
            with node.connect() as another:
                assert kafka.api_versions(another)
        assert cluster.said(1000).count("node lost") == lost, "the limits do not apply to peers"


def test_a_produce_by_name_gets_a_leader_hint(args: Namespace, directory: Path) -> None:
    data = [{"name": "t", "partition_data": [{"records": record_batch()}]}]
    with Cluster(args.binary, directory) as cluster, cluster[1].connect() as other:
        place_topic(cluster, "t", [2])
        body = SCHEMAS["Produce"].body(10, {"acks": 1, "topic_data": data})
        until(lambda: cluster[2].host.encode() in other.call(Api.PRODUCE, 10, body), "a hint")


def test_stage_times_reach_the_benchmark(args: Namespace, directory: Path) -> None:
    words = ("bench", "produce", "--seconds=1", "--warm-up-seconds=0", "--partitions=6")
    with Cluster(args.binary, directory, cores=2) as cluster:
        for acks in ("1", "all"):
            text = command(cluster, *words, "--acks", acks, "--json", "--report-dir", directory)
            stages = json.loads(text)["runs"][0]["series"][0]["stages"][0]
            assert stages["disk_us"] > 0 and stages["outside_us"] > 0, stages
            assert (stages["replication_us"] > 0) == (acks == "all"), stages
        text = command(cluster, *words, "--baseline", directory)
        assert "produce p99" in text and "REPLICATION" in text, text


def test_a_first_peer_frame_is_limited_to_a_greeting(args: Namespace, directory: Path) -> None:
    with (
        Cluster(args.binary, directory) as cluster,
        Connection(cluster[1].host, cluster[1].port + 1, 2) as peer,
    ):
        peer.socket.sendall(struct.pack(">i", 1 << 20))
        assert peer.is_closed()


def described_brokers(connection: Connection) -> int:
    answer = Reader(connection.call(DESCRIBE_CLUSTER, 0, NO_TAGS + b"\0" + NO_TAGS), 1)
    assert answer.numbers("ih")[1] == 0
    # The error message, the cluster's id and the controller's.
    answer.compact_binary(), answer.compact_binary(), answer.number("i")
    return answer.compact_count()


def test_brokers_are_described_truthfully(args: Namespace, directory: Path) -> None:
    with Cluster(args.binary, directory, racks=["a", "b", "c"]) as cluster:
        lines = command(cluster, "config", "describe", "--broker", 2, "--all", "--json")
        values = {it["key"]: it["value"] for it in json.loads(lines)}
        assert values["broker.rack"] == "b"
        assert "leader.replication.throttled.rate" not in values
        assert values["log.retention.hours"] == "168"
        with cluster[1].connect() as connection:
            until(lambda: described_brokers(connection) == 3, "all brokers are listed")
            cluster[3].stop()
            until(lambda: described_brokers(connection) == 2, "the stopped broker is gone", 1)


def offset_delete_error(cluster: Cluster, group: str) -> int:
    def from_coordinator() -> list[int]:
        codes = []
        for node in cluster.nodes.values():
            with node.connect() as connection:
                groups.find_coordinator_error(connection, group)
                answer = connection.call(Api.OFFSET_DELETE, 0, string(group) + bytes(4))
                codes.append(Reader(answer).number("h"))
        return [it for it in codes if it not in COORDINATOR_NOT_READY]

    return until(from_coordinator, "the coordinator answers")[0]


def test_requests_are_validated_by_version(args: Namespace, directory: Path) -> None:
    with Cluster(args.binary, directory) as cluster:
        topic = Topic(args.binary, cluster, "orders", 1)
        command(cluster, "config", "unset", "orders", "retention.ms")
        assert offset_delete_error(cluster, "unknown") == GROUP_ID_NOT_FOUND
        assert offset_delete_error(cluster, "") == INVALID_GROUP_ID
        with topic.connect(topic.placements()[0].leader) as connection:
            error, _ = kafka.list_offset_answer(connection, "orders", 0, MAX_TIMESTAMP)
            assert error == UNSUPPORTED_VERSION, error
            for name, wanted in (("my-client.1", Error.NONE), ("my client", INVALID_REQUEST)):
                body = NO_TAGS + compact_string(name) + compact_string("1.0") + NO_TAGS
                assert Reader(connection.call(Api.API_VERSIONS, 3, body)).number("h") == wanted


def test_a_forgotten_epoch_ends_where_the_log_starts(args: Namespace, directory: Path) -> None:
    with Cluster(args.binary, directory) as cluster:
        topic = Topic(args.binary, cluster, "orders", 1)
        for order in ("1,2,3", "2,3,1", "3,1,2"):
            command(cluster, "partition", "move", "orders", 0, "--to", order)
            topic.elect_preferred()
            topic.write(record_batch([b"record"]))
        command(cluster, "topic", "delete-records", "orders", "--before", 2, "--yes")
        body = struct.pack(">i", 1) + string("orders") + struct.pack(">iiii", 1, 0, -1, 0)
        with topic.connect(3) as connection:

            def epoch_end() -> tuple[int, ...]:
                answer = connection.call(Api.OFFSET_FOR_LEADER_EPOCH, 2, body)
                return struct.unpack(">hiiq", answer[-18:])

            until(lambda: epoch_end() == (0, 0, 0, 2), lambda: f"it is {epoch_end()}")


def test_a_throttled_partition_does_not_keep_another_out_of_sync(
    args: Namespace, directory: Path
) -> None:
    with Cluster(args.binary, directory) as cluster:
        slow, quick = (Topic(args.binary, cluster, it, 1, replicas=1) for it in ("slow", "quick"))
        for topic in (slow, quick):
            command(cluster, "partition", "move", topic.name, 0, "--to", 1)
        slow.write(record_batch([bytes(500_000)]), 40)
        quick.write(record_batch([b"record"]))
        command(cluster, "config", "set", "slow", "leader.replication.throttled.replicas=*")
        command(cluster, "config", "set", "--broker", 1, "leader.replication.throttled.rate=200000")
        for topic in (slow, quick):
            command(cluster, "partition", "move", topic.name, 0, "--to", "1,2", "--no-wait")
        quick.wait_until(lambda one: 2 in one.in_sync, "the new replica is in sync", 20)
        slow.wait_until(lambda one: list(one.in_sync) == [1], "the throttled replica is not", 5)


def test_an_election_follows_a_reordering_at_once(args: Namespace, directory: Path) -> None:
    """And the earliest offset keeps the leader epoch of its record."""
    with Cluster(args.binary, directory) as cluster, cluster[1].connect() as connection:
        topic = Topic(args.binary, cluster, "t", 1)
        topic.write(record_batch())

        def earliest(node: int) -> object:
            with cluster[node].connect() as to_leader:
                response = call(to_leader, "ListOffsets", 7, replica_id=-1,
                                topics=[{"name": "t", "partitions": [{"timestamp": -2}]}])
            return response["topics"]

        leader = topic.placements()[0].leader
        before, order = earliest(leader), [*({1, 2, 3} - {leader}), leader]
        assert not errors(call(connection, "AlterPartitionReassignments", 0,
                               topics=[{"name": "t", "partitions": [{"replicas": order}]}]))
        assert not errors(call(connection, "ElectLeaders", 2,
                               topic_partitions=[{"topic": "t", "partitions": [0]}]))
        until(lambda: earliest(order[0]) == before, "the new leader gives the same epoch")
