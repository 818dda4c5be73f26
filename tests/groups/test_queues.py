"""Share groups and Streams groups, request by request, and together with the other features."""

import contextlib
import json
from argparse import Namespace
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from kit import commands, groups, kafka, machine
from kit.checks import running
from kit.consumer_protocol import heartbeat, heartbeat_body
from kit.highwater import Highwater
from kit.messages import call, errors, values
from kit.procedures import command
from kit.queues import ACCEPT, REJECT, RELEASE, RENEW, Worker, join_streams_group, streams_heartbeat
from kit.records import record_batch
from kit.transactions import Producer, stable
from kit.waiting import until
from security.setup import SETTINGS, TOPIC_DENIED, new_site, serving
from suite import needs

pytestmark = pytest.mark.middle

INVALID_REQUEST, WRONG_STATE, NO_SESSION, WRONG_EPOCH, SESSION_LIMIT = 42, 121, 122, 123, 133
UNSUPPORTED_VERSION, GROUP_ID_NOT_FOUND, INVALID_TOPOLOGY = 35, 69, 130
CONFIG = ("group", "config", "workers")
EARLIEST, LETTERS = "share.auto.offset.reset=earliest", "errors.deadletterqueue.topic.name=dead"


@contextlib.contextmanager
def queue(args: Namespace, *sets: str, **options: Any) -> Iterator[Highwater]:
    """Ten jobs in one batch."""
    with running(args, sets=[*SETTINGS, *sets], **options) as broker:
        for topic in ("jobs", "dead"):
            command(broker, "topic", "create", topic, "-p", 1)
        command(broker, *CONFIG, EARLIEST, LETTERS)
        kafka.produce(broker.connect(), "jobs", record_batch([b"%d" % it for it in range(10)]))
        yield broker


def figures(broker: Highwater) -> Any:
    return json.loads(command(broker, "group", "describe", "workers", "--json"))[0]


def letters(broker: Highwater, form: str = "%s") -> list[str]:
    words = ("consume", "dead", "--from-beginning", "--exit-at-end", "-f", f"{form}\n")
    return list(command(broker, *words).splitlines())


def test_a_malformed_acknowledgement_changes_nothing(args: Namespace) -> None:
    with queue(args) as broker:
        one, other = Worker(broker.connect()), Worker(broker.connect())
        assert one.take(4) == [(0, 3, 1)] and other.take(1, is_exact=False) == [(4, 9, 1)]
        for bad in ((0, 1, 1), (2, 1, 1), (1, 1), (1, 3, 1, 1), (1, 1, 9), (1, 2**63 - 1, 1)):
            assert one.acknowledge((0, 0, ACCEPT), bad) == {INVALID_REQUEST}, bad
        assert one.acknowledge((0, 4, ACCEPT)) == {WRONG_STATE}
        assert not one.acknowledge((0, 3, ACCEPT, RELEASE, RENEW, ACCEPT))
        assert one.acknowledge((0, 0, RELEASE)) == {WRONG_STATE}
        assert other.take() == [(1, 1, 2)]
        assert figures(broker)["lag"] == 8
        broker.kill()
        broker.start_again()
        assert Worker(broker.connect()).take() == [(1, 1, 2), (2, 2, 1), (4, 9, 1)]


def test_rejected_and_exhausted_records_become_dead_letters(args: Namespace) -> None:
    with queue(args, "group_share_delivery_count_limit=2") as broker:
        command(broker, *CONFIG, "share.record.lock.duration.ms=1500")
        worker = Worker(broker.connect())
        assert worker.take() == [(0, 9, 1)]
        assert not worker.acknowledge((0, 0, REJECT), (2, 9, ACCEPT))
        assert worker.take() == [(1, 1, 2)]
        worker.connection.close()
        until(lambda: figures(broker)["archived"] == 2, "both are archived")
        assert letters(broker) == ["0", "1"]
        rejected, exhausted = letters(broker, "%h")
        assert "rejected" in rejected and "__dlq.errors.offset=1" in exhausted


def test_a_record_waits_for_its_deleted_dead_letter_topic(args: Namespace) -> None:
    with queue(args) as broker:
        command(broker, "topic", "delete", "dead", "--yes")
        worker = Worker(broker.connect())
        assert worker.take() and not worker.acknowledge((0, 0, REJECT), (1, 9, ACCEPT))
        broker.kill()
        broker.start_again()
        assert not Worker(broker.connect()).take(wait_ms=200) and figures(broker)["lag"] == 1
        command(broker, "topic", "create", "dead", "-p", 1)
        until(lambda: figures(broker)["archived"], "the record is archived")
        assert letters(broker) == ["0"]


def test_sessions_and_locks_are_limited(args: Namespace) -> None:
    limits = ("group_share_max_share_sessions=1", "group_share_partition_max_record_locks=3")
    with queue(args, *limits, cores=1) as broker:
        one, other = Worker(broker.connect()), Worker(broker.connect())
        assert one.take() == [(0, 2, 1)] and not one.take(wait_ms=50)
        assert errors(other.fetch(wait_ms=0)) == {SESSION_LIMIT}
        assert errors(other.fetch(wait_ms=0)) == {NO_SESSION}
        one.epoch += 5
        assert errors(one.fetch()) == {WRONG_EPOCH}


def test_deleted_and_aborted_records_are_skipped(args: Namespace) -> None:
    with queue(args) as broker:
        command(broker, *CONFIG, "share.isolation.level=read_committed")
        worker = Worker(broker.connect())
        assert worker.take() and not worker.acknowledge((0, 9, RELEASE))
        cut = [{"name": "jobs", "partitions": [{"offset": 8}]}]
        assert not errors(call(worker.connection, "DeleteRecords", 2, topics=cut, timeout_ms=9000))
        assert worker.take() == [(8, 9, 2)]
        producer = Producer(broker.address, "jobs", "jobs", is_v2=True)
        assert producer.init() == 0
        for commits in (False, True):
            assert producer.send("job") == 0 and not worker.take(wait_ms=50)
            assert producer.end(commits) == 0
        assert worker.take() == [(12, 12, 1)]


def test_a_pass_of_compaction_reveals_no_aborted_record(args: Namespace) -> None:
    with queue(args) as broker:
        command(broker, "topic", "create", "table", "-p", 1, "--config", "cleanup.policy=compact")
        command(broker, *CONFIG, "share.isolation.level=read_committed")
        producer = Producer(broker.address, "table", "table", is_v2=True)
        assert producer.init() == 0
        for value, commits in (("first", True), ("aborted", False), ("last", True)):
            assert producer.send(value) == producer.end(commits) == 0
        until(lambda: stable(broker.address, "table")[0] == 6, "the last marker")

        # After a restart the queue reads all three from the file, and briefly keeps them.
        broker.stop()
        broker.start_again()
        worker = Worker(broker.connect(), "table")
        assert worker.take(1) == [(0, 0, 1)]

        command(broker, "topic", "compact", "table")
        assert worker.take(1) == [(4, 4, 1)]


def test_the_commands_work_off_and_reset_a_compacted_topic(args: Namespace) -> None:
    with queue(args) as broker:
        command(broker, "topic", "create", "table", "-p", 1, "--config", "cleanup.policy=compact")
        commands.output(args.binary, "produce", "table", "-K:", address=broker.address,
                        stdin="a:1\nb:2\nc:3\nb:4\na:5\n")
        command(broker, "topic", "compact", "table")
        take = ("consume", "table", "--share-group", "workers", "-n")
        assert [command(broker, *take, it).split() for it in (1, 2)] == [["3"], ["4", "5"]]
        assert figures(broker)["lag"] == 0
        command(broker, "group", "reset-offsets", "workers", "--topic", "table", "--to-earliest",
                "--execute")
        assert command(broker, *take, 3).split() == ["3", "4", "5"]
        assert "share" in command(broker, "group", "list")
        command(broker, "group", "delete", "workers")


def test_workers_share_the_partitions_of_64_shards(args: Namespace) -> None:
    with queue(args, cores=64) as broker:
        command(broker, "topic", "create", "wide", "-p", 128)
        batches = dict.fromkeys(range(128), record_batch([b"a", b"b"]))
        assert not any(kafka.produce_errors(broker.connect(), "wide", batches).values())
        workers = [Worker(broker.connect(), "wide", width=128) for _ in range(8)]
        taken: list[tuple[int, ...]] = []

        def has_all() -> bool:
            taken.extend(it for worker in workers for it in worker.take(10, 20))
            return len(taken) >= 128

        until(has_all, "every partition is delivered")
        assert has_all() and taken == [(0, 1, 1)] * 128


@pytest.mark.needs(needs.ROOT_ALREADY)
def test_a_queue_drains_on_a_full_disk(args: Namespace, path: Path) -> None:
    with contextlib.ExitStack() as stack:
        machine.run("mount", "-t", "tmpfs", "-o", "size=256m", "queues", path)
        stack.callback(machine.run, "umount", path)
        broker = stack.enter_context(queue(args, data_dir=path / "data", cores=1))
        worker, large = Worker(broker.connect()), record_batch([bytes(500_000)])
        assert worker.take() == [(0, 9, 1)]
        until(lambda: kafka.produce(worker.connection, "jobs", large)[0], "the disk is full", 60, 0)
        assert not worker.acknowledge((0, 9, ACCEPT))
        assert worker.take(1) == [(10, 10, 1)]


def test_rights_and_quotas_apply_to_an_open_session(args: Namespace, path: Path) -> None:
    site = new_site(args, path)
    with serving(site):
        for topic in ("jobs", "dead"):
            site.admin("topic", "create", topic, "-p", 1)
        site.admin("produce", "jobs", stdin=("x" * 999 + "\n") * 3)
        site.admin(*CONFIG, EARLIEST)
        site.create_user("app")
        site.allow("app", "read", "--topic=jobs", "--group=workers")
        worker = Worker(site.log_in("app"))
        assert worker.take(1) == [(0, 0, 1)]
        site.admin(*CONFIG, LETTERS)
        assert worker.acknowledge((0, 0, REJECT)) == {TOPIC_DENIED}
        site.allow("app", "write", "--topic=dead")
        assert not worker.acknowledge((0, 0, REJECT))
        site.allow("app", "read", "--topic=jobs", "--deny")
        assert errors(worker.fetch()) == {TOPIC_DENIED}
        site.admin("acl", "delete", "--user=app", "--deny", "--yes")
        site.admin("quota", "set", "--user=app", "consumer_byte_rate=250")
        assert worker.take() == [(1, 2, 1)]

        # The pause of 11 s begins only when the worker asks for more.
        assert not worker.acknowledge((1, 1, ACCEPT), (2, 2, RELEASE))
        response = worker.fetch()
        assert response["throttle_time_ms"] > 0 and not list(values(response, "acquired_records"))


def test_a_streams_group_gets_its_topics_tasks_and_endpoints(args: Namespace) -> None:
    with running(args, sets=[*SETTINGS, "group_streams_initial_rebalance_delay_ms=0"]) as broker:
        command(broker, "topic", "create", "app", "-p", 2)
        joined = join_streams_group(broker.connect(), "app")
        assert joined["active_tasks"] == [{"subtopology_id": "0", "partitions": [0, 1]}]
        assert "app-store-changelog" in command(broker, "topic", "list")
        broker.kill()
        broker.start_again()
        assert "member" in command(broker, "group", "describe", "app", "--members")
        connection = broker.connect()
        again = streams_heartbeat(connection, "app", joined["member_epoch"])
        assert list(values(again, "port")) == [7000] and not errors(again), again
        assert errors(streams_heartbeat(connection, "app", 0, subtopology_id="1"))
        internal = streams_heartbeat(connection, "other", 0, source_topics=["__consumer_offsets"])
        assert errors(internal) == {INVALID_TOPOLOGY}
        assert list(values(streams_heartbeat(connection, "absent", 0), "status_code")) == [1]


def test_protocols_and_migration_can_be_disabled(args: Namespace) -> None:
    protocols = [{"name": "range", "metadata": bytes(10)}]
    for policy, code in (("disabled", GROUP_ID_NOT_FOUND), ("upgrade", 0)):
        sets = [*SETTINGS, f"group_consumer_migration_policy={policy}",
                "group_coordinator_rebalance_protocols=classic,consumer"]
        with running(args, sets=sets) as broker, broker.connect() as link:
            until(lambda: groups.find_coordinator_error(link, "g") == 0, "a coordinator")
            until(lambda: not errors(call(
                link, "JoinGroup", 0, group_id="g", session_timeout_ms=60_000,
                protocol_type="consumer", protocols=protocols)), "a classic member")
            assert heartbeat(link, heartbeat_body("g", "new")).code == code
            assert errors(streams_heartbeat(link, "app", 0)) == {UNSUPPORTED_VERSION}
