"""Transactions on real nodes: error codes, restarts, compaction, corruption, recovery commands.

With WITH_KAFKA=1, Apache Kafka has to return the same error codes.
"""

import contextlib
import json
import os
import time
from argparse import Namespace
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from kit import apache_kafka, commands, groups, kafka
from kit.checks import running
from kit.cluster import Cluster
from kit.environments import TESTS
from kit.highwater import Highwater
from kit.procedures import command, place_topic, recover, wait_until_whole
from kit.protocol import Api, Error
from kit.transactions import Producer, stable
from kit.waiting import until
from transactions.transaction_codes import check_codes

pytestmark = pytest.mark.middle

SMALL = ("offsets_topic_partitions=1", "transaction_state_log_num_partitions=1")
STATE = "__transaction_state"
LIMIT_S = 60


def start(broker: Highwater, name: str, timeout_ms: int = 60_000) -> Producer:
    command(broker, "topic", "create", "t", "--if-not-exists")
    producer = Producer(broker.address, name, "t", is_v2=True)
    assert producer.init(timeout_ms) == 0
    return producer


def write(producer: Producer, value: str, commits: bool | None = None) -> None:
    assert producer.send(value) == 0
    assert commits is None or producer.end(commits) == 0


def reads(broker: Highwater, *values: str, level: str = "read_committed") -> None:
    words = ("consume", "t", "--from-beginning", "--exit-at-end", "--isolation-level", level)

    def read() -> Any:
        return commands.run(broker.binary, *words, address=broker.address)

    def has_read_all() -> bool:
        """Markers may be late, but no read may return a record that it should not see."""
        found = read().stdout.split()
        assert found == list(values[: len(found)])
        return len(found) == len(values)

    until(has_read_all, read, LIMIT_S)


def ask(broker: Highwater, *words: str) -> Any:
    return json.loads(command(broker, "transaction", *words, "--json"))


def corrupt(directory: Path, topic: str, wanted: bytes, skipped: int = 0) -> None:
    """Flips a bit in an occurrence of these bytes, and makes the next start read the whole log."""
    (segment,) = directory.glob(f"topics/{topic}/*/0/{0:020}-*.log")
    data, at = bytearray(segment.read_bytes()), -1
    for _ in range(skipped + 1):
        at = data.index(wanted, at + 1)
    data[at] ^= 1
    segment.write_bytes(data)
    for path in segment.parent.iterdir():
        if "checkpoint" in path.name or path.suffix in (".producers", ".index"):
            path.unlink()


def test_invalid_requests_get_kafkas_codes(args: Namespace, directory: Path) -> None:
    if os.environ.get("WITH_KAFKA"):
        apache_kafka.fetch()
        with apache_kafka.ApacheKafka(directory / "kafka") as peer:
            check_codes(peer.address)
    with running(args) as broker:
        check_codes(broker.address)


def test_state_outlasts_kills_stops_and_compaction(args: Namespace, directory: Path) -> None:
    with running(args, directory, sets=SMALL) as broker:
        one, slow = start(broker, "one"), start(broker, "slow")
        write(one, "a1", True)
        write(one, "a2", False)
        until(lambda: stable(broker.address, "t").end == 4, "the marker is written")
        write(slow, "b1")
        assert slow.send_offset(7) == 0
        write(one, "c1", True)
        for end in (broker.kill, broker.stop):
            end()
            broker.start_again()
            assert stable(broker.address, "t") == (4, [2])
            assert stable(broker.address, "t", 2, bytes_max=1) == (4, [2])
            reads(broker, "a1")
        assert slow.end(True) == 0
        reads(broker, "a1", "b1", "c1")
        with broker.connect() as connection:
            until(lambda: groups.offset_fetch(connection, "t", "t", [0]) == (0, {0: 7}), "offset")
        command(broker, "config", "set", "t", "cleanup.policy=compact", "--accept-loss")
        command(broker, "topic", "compact", "t")
        broker.kill()
        broker.start_again()
        reads(broker, "a1", "b1", "c1")
        reads(broker, "a1", "b1", "c1", level="read_uncommitted")
    commands.verify_undamaged(args.binary, directory)


def test_timeouts_and_operators_abort(args: Namespace, directory: Path) -> None:
    with running(args, directory, sets=SMALL) as broker:
        brief, stuck = start(broker, "brief", 1000), start(broker, "stuck\x1b[2J")
        write(stuck, "stuck")
        write(brief, "timed-out")
        commands.output(args.binary, "produce", "t", "--transactional-id", "cli",
                        address=broker.address, stdin="x\ny\n")
        until(lambda: ask(broker, "describe", "brief")["state"] == "CompleteAbort", "the timeout")
        assert brief.send("late") == Error.INVALID_PRODUCER_EPOCH
        assert [it["transactional_id"] for it in ask(broker, "list", "--topic", "t")] == [stuck.id]
        assert "\x1b" not in command(broker, "transaction", "list")
        slip = ("abort", "--topic", "t", "--partition", 0, "--start-offset", 0, "--yes")
        assert "would tear it" in command(broker, "transaction", *slip, code=1)
        reads(broker)
        assert ask(broker, "abort", stuck.id, "--yes") == {"executed": True}
        reads(broker, "x", "y")
        (described,) = json.loads(command(broker, "topic", "describe", "t", "--json"))["partitions"]
        assert described["newest_timestamp"], "markers hide the newest record"
        assert stuck.end(True) == Error.PRODUCER_FENCED


def test_a_deleted_topic_does_not_block_its_transaction(args: Namespace, directory: Path) -> None:
    with running(args, directory, sets=SMALL) as broker:
        one = start(broker, "one")
        write(one, "deleted")
        command(broker, "topic", "delete", "t", "--yes")
        command(broker, "topic", "create", "t")
        assert one.end(True) == 0
        write(one, "new", True)
        reads(broker, "new")
        assert stable(broker.address, "t") == (2, [])


def test_a_producer_with_an_open_transaction_never_expires(
    args: Namespace, directory: Path
) -> None:
    sets = (*SMALL, "producer_id_expiration_ms=100", "log_retention_check_interval_ms=50")
    with running(args, directory, sets=sets) as broker:
        one = start(broker, "one")
        write(one, "once")
        time.sleep(1.5)
        one.sequence = 0
        write(one, "once", True)
        reads(broker, "once")


def test_a_corrupt_abort_marker_exposes_nothing(args: Namespace, directory: Path) -> None:
    with running(args, directory, sets=SMALL) as broker:
        one = start(broker, "one")
        for value, commits in (("before", True), ("aborted", False), ("after", True)):
            write(one, value, commits)
        reads(broker, "before", "after")
        broker.stop()
        corrupt(directory, "t", bytes([8, 0, 0, 0, 0, 12]))
        broker.start_again()
        assert stable(broker.address, "t").end == 2
        command(broker, "topic", "delete-records", "t", "--before", 4, "--yes")
        reads(broker, "after")


def corrupt_coordinator(broker: Highwater, directory: Path) -> None:
    """Loses the record that opened a transaction."""
    write(start(broker, "victim"), "hanging")
    write(start(broker, "other"), "after", True)
    broker.stop()
    corrupt(directory, STATE, b"victim", skipped=1)
    broker.start_again()
    reads(broker)


def test_an_accepted_loss_ends_hanging_transactions(args: Namespace, directory: Path) -> None:
    with running(args, directory, sets=SMALL) as broker:
        corrupt_coordinator(broker, directory)
        command(broker, "transaction", "accept-loss", "--execute")
        reads(broker, "after")
        broker.kill()
        broker.start_again()
        write(start(broker, "victim"), "again", True)
        reads(broker, "after", "again")


def test_an_operator_aborts_a_hanging_transaction(args: Namespace, directory: Path) -> None:
    with running(args, directory, sets=SMALL) as broker:
        corrupt_coordinator(broker, directory)
        command(broker, "transaction", "accept-loss", "--execute")
        until(lambda: len(ask(broker, "list", "--topic", "t")) == 1, "only one is open")
        # The leader itself would abort it five seconds after this start.
        broker.kill()
        broker.start_again()
        start(broker, "other")
        (hanging,) = ask(broker, "list", "--topic", "t")
        assert (hanging["start_offset"], hanging["transactional_id"]) == (0, None), hanging
        ask(broker, "abort", "--topic", "t", "--partition", "0", "--start-offset", "0", "--yes")
        reads(broker, "after")


def test_a_transaction_that_lost_records_to_corruption_aborts(
    args: Namespace, directory: Path
) -> None:
    remedies = {
        "t": ("topic", "compact", "t", "--accept-loss"),
        "__consumer_offsets": ("group", "accept-loss", "--execute"),
    }
    for topic, remedy in remedies.items():
        with running(args, directory / topic, sets=SMALL) as broker:
            one = start(broker, "one")
            command(broker, "config", "set", "t", "cleanup.policy=compact")
            for value in ("1-before", "2-broken", "3-beyond"):
                write(one, value)
                assert one.send_offset(int.from_bytes(value.encode(), "big")) == 0
            broker.stop()
            corrupt(directory / topic, topic, b"2-broken")
            broker.start_again()
            start(broker, "other")
            until(lambda: "Abort" in ask(broker, "describe", "one")["state"], "it is aborted")
            command(broker, *remedy)
            write(start(broker, "one"), "again", True)
            reads(broker, "again")


def test_compaction_passes_a_hole_in_an_open_transaction(args: Namespace, directory: Path) -> None:
    with running(args, directory, sets=SMALL) as broker:
        one = start(broker, "one", 900_000)
        command(broker, "config", "set", "t", "cleanup.policy=compact")
        for value in ("1-before", "2-broken", "3-beyond"):
            write(one, value)
        broker.stop()
        # The producer snapshot survives, so the hole hides no marker.
        (segment,) = directory.glob(f"topics/t/*/0/{0:020}-*.log")
        segment.write_bytes(segment.read_bytes().replace(b"2-broken", b"2-BROKEN"))
        broker.start_again()
        start(broker, "other")
        # A fetch finds the corruption.
        with contextlib.suppress(OSError), broker.connect() as connection:
            connection.call(Api.FETCH, kafka.FETCH_VERSION, kafka.fetch_body("t", 0, 1, 1 << 20))
        until(lambda: "Abort" in ask(broker, "describe", "one")["state"], "it aborts", LIMIT_S)
        command(broker, "topic", "compact", "t", "--accept-loss")
        write(start(broker, "one"), "again", True)
        reads(broker, "again")
        broker.kill()
        broker.start_again()
        reads(broker, "again")


def start_v1(address: str, name: str) -> Producer:
    """A producer that keeps its epoch, and whose transactions outlast the check."""
    producer = Producer(address, name, "t")
    assert producer.init(900_000) == 0
    return producer


def write_v1(producer: Producer, value: str, commits: bool | None = None) -> None:
    assert producer.add() == 0
    write(producer, value, commits)


def wait_for_markers(broker: Highwater, *producers: Producer) -> None:
    def are_complete() -> bool:
        return all("Complete" in ask(broker, "describe", it.id)["state"] for it in producers)

    until(are_complete, "the markers are written", LIMIT_S)


def test_a_restored_topic_gets_the_markers_that_it_missed(args: Namespace, directory: Path) -> None:
    with running(args, directory, sets=SMALL) as broker:
        command(broker, "topic", "create", "t")
        one, two = start_v1(broker.address, "one"), start_v1(broker.address, "two")
        write_v1(one, "aborted")
        write_v1(two, "committed")
        command(broker, "topic", "delete", "t", "--yes")
        assert (one.end(False), two.end(True)) == (0, 0)
        wait_for_markers(broker, one, two)
        broker.stop()
        (entry,) = (directory / "quarantine").iterdir()
        commands.output(args.binary, "log", "quarantine", "restore", directory, entry.name)
        broker.start_again()
        reads(broker, "committed")
        write_v1(one, "later", True)
        reads(broker, "committed", "later")


@contextlib.contextmanager
def placed(args: Namespace, directory: Path, data: list[int], state: str) -> Iterator[Cluster]:
    """Three nodes, with the topic and the transaction state on the given ones."""
    with Cluster(args.binary, directory, sets=SMALL) as cluster:
        place_topic(cluster, "t", data)
        start_v1(cluster.address, "first")
        command(cluster, "partition", "move", STATE, 0, "--to", state)
        wait_until_whole(cluster)
        yield cluster


@contextlib.contextmanager
def losing_writes(cluster: Cluster, topic: str) -> Iterator[None]:
    """A topic on nodes 3 and 2 loses what the block writes, by `partition recover`."""
    cluster[2].kill()
    yield
    cluster[3].kill()
    cluster.start_again([2])
    recover(cluster, topic)


def test_partition_recover_replaces_lost_markers(args: Namespace, directory: Path) -> None:
    with placed(args, directory, data=[3, 2], state="1") as cluster:
        one, two = start_v1(cluster.address, "one"), start_v1(cluster.address, "two")
        write_v1(one, "aborted")
        write_v1(two, "committed")
        with losing_writes(cluster, "t"):
            assert (one.end(False), two.end(True)) == (0, 0)
            wait_for_markers(cluster[1], one, two)
            one.address = f"{cluster[1].address},{cluster[3].address}"
            write_v1(one, "lost")
        reads(cluster[1], "committed")
        assert one.end(True) == Error.PRODUCER_FENCED
        write_v1(start_v1(f"{cluster[1].address},{cluster[2].address}", "one"), "later", True)
        reads(cluster[1], "committed", "later")


def test_partition_recover_retires_stale_producer_ids(args: Namespace, directory: Path) -> None:
    with placed(args, directory, data=[1], state="3,2") as cluster:
        start_v1(cluster.address, "one")
        with losing_writes(cluster, STATE):
            for _ in range(5):
                one = start_v1(f"{cluster[1].address},{cluster[3].address}", "one")
            write_v1(one, "undecided")
        write_v1(start_v1(f"{cluster[1].address},{cluster[2].address}", "one"), "later", True)
        reads(cluster[1], "later")


def test_cluster_recover_ends_records_and_offsets(args: Namespace, directory: Path) -> None:
    with placed(args, directory, data=[1], state="3,2") as cluster:
        command(cluster, "partition", "move", "__consumer_offsets", 0, "--to", 1)
        one = Producer(cluster.address, "one", "t", is_v2=True)
        assert one.init(900_000) == 0
        write(one, "undecided")
        assert one.send_offset(7) == 0
        cluster.kill()
        command(cluster, "cluster", "recover", "--data-dir", cluster[1].data_dir, "--execute",
                "--accept-loss")
        cluster.start_again([1])
        write(start(cluster[1], "one"), "later", True)
        reads(cluster[1], "later")
        until(lambda: not ask(cluster[1], "list", "--topic", "__consumer_offsets"), "none is open")
        with cluster[1].connect() as connection:
            assert groups.offset_fetch_when_loaded(connection, "t", "t", [0]) == (0, {0: -1})


def test_librdkafka_awaits_a_pending_offset_while_it_gains_partitions(
    args: Namespace, directory: Path
) -> None:
    client = TESTS.load("confluent_kafka")
    with running(args, directory) as broker:
        command(broker, "topic", "create", "t", "--partitions", 2)
        for partition in (0, 0, 0, 1):
            command(broker, "produce", "t", "--partition", partition, "--message", "record")
        common = {"bootstrap.servers": broker.address, "log_level": 2}
        producer = client.Producer(common | {"transactional.id": "former"})
        own = {"group.id": "g", "auto.offset.reset": "earliest", "enable.auto.commit": False}
        with contextlib.closing(client.Consumer(common | own)) as consumer:
            consumer.commit(offsets=[client.TopicPartition("t", 0, 1)], asynchronous=False)
            producer.init_transactions(LIMIT_S)
            producer.begin_transaction()
            pending = [client.TopicPartition("t", 0, 2)]
            producer.send_offsets_to_transaction(pending, consumer.consumer_group_metadata())
            for partition in (0, 1):
                consumer.incremental_assign([client.TopicPartition("t", partition)])
            early = {(it.partition(), it.offset()) for it in consumer.consume(4, 3)}
            assert early <= {(1, 0)}, f"read {sorted(early)} while the offset was pending"
            producer.commit_transaction(LIMIT_S)
            late = consumer.consume(2 - len(early), LIMIT_S)
            assert early | {(it.partition(), it.offset()) for it in late} == {(0, 2), (1, 0)}
