"""No job of a queue is passed over, or dropped in silence."""

import gzip
import json
import random
import signal
import struct
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor, wait

import pytest

from kit import commands, kafka, machine
from kit.checks import running
from kit.cluster import Cluster
from kit.messages import call, errors, values
from kit.procedures import command, place_topic
from kit.queues import ACCEPT, REJECT, RELEASE, Worker
from kit.records import HEADER_BYTES, LENGTH_END, record_batch, with_right_crc
from kit.waiting import until
from security.setup import SETTINGS

pytestmark = pytest.mark.middle

NOTHING_TO_PRINT = 3
CONFIG = ("group", "config", "workers")
EARLIEST, LETTERS = "share.auto.offset.reset=earliest", "errors.deadletterqueue.topic.name=dead"


def create(broker, partitions, *settings):
    command(broker, "topic", "create", "jobs", "-p", partitions)
    command(broker, "topic", "create", "dead", "-p", 1)
    command(broker, *CONFIG, LETTERS, *settings)


def put(connection, partition, *jobs):
    batch = record_batch(jobs)
    until(lambda: kafka.produce(connection, "jobs", batch, partition)[0] == 0, "a write")


def take(worker, count=500, **limits):
    """The partition and offset of each job."""
    response = worker.fetch(count, **{"wait_ms": 200, "is_exact": False} | limits)
    assert not errors(response), response
    return [(row["partition_index"], offset)
            for topic in response["responses"] for row in topic["partitions"]
            for span in row["acquired_records"]
            for offset in range(span["first_offset"], span["last_offset"] + 1)]


def finish(worker, jobs, kind=ACCEPT):
    rows = [{"partition_index": partition, "acknowledgement_batches": [
        {"first_offset": offset, "last_offset": offset, "acknowledge_types": [kind]}
        for own, offset in jobs if own == partition]} for partition in {it for it, _ in jobs}]
    assert not errors(worker.send("ShareAcknowledge", rows))


def total(broker, figure):
    rows = json.loads(command(broker, "group", "describe", "workers", "--json"))
    return sum(row[figure] for row in rows)


def records(broker, topic):
    done = commands.run(broker.binary, "consume", topic, "--from-beginning", "--exit-at-end",
                        "--json", address=broker.address)
    assert done.returncode in (0, NOTHING_TO_PRINT), done.stderr
    return [json.loads(line) for line in done.stdout.splitlines()]


def test_a_backlog_on_disk_takes_turns_with_new_jobs(args):
    with running(args, sets=SETTINGS) as broker:
        create(broker, 2, EARLIEST)
        for _ in range(50):
            put(broker.connect(), 0, b"old")
        broker.stop()
        broker.start_again()

        worker, done = Worker(broker.connect(), width=2), Counter()
        for _ in range(6):
            put(worker.connection, 1, b"new")
            jobs = take(worker, 10, wait_ms=5000)
            # What was read from the disk is no longer in memory after this.
            time.sleep(0.6)
            finish(worker, jobs)
            done.update(partition for partition, _ in jobs)
        assert done[0] >= 20 and done[1] >= 2, done


def test_a_large_job_comes_first_within_a_round(args):
    with running(args, sets=SETTINGS) as broker:
        create(broker, 4, EARLIEST)
        worker = Worker(broker.connect(), width=4)
        assert not take(worker)
        put(worker.connection, 2, bytes(200_000))

        done = []
        for _ in range(5):
            for partition in range(4):
                put(worker.connection, partition, b"small")
            done += take(worker, max_bytes=100_000)
        assert (2, 0) in done


def test_every_worker_is_assigned_every_partition(args):
    with running(args, sets=SETTINGS) as broker:
        create(broker, 4)
        workers = [Worker(broker.connect(), width=4) for _ in range(4)]
        for worker in workers:
            joined = worker.heartbeat(subscribed_topic_names=["jobs"])
            assert joined["assignment"]["topic_partitions"][0]["partitions"] == [0, 1, 2, 3]
        assert list(values(workers[0].fetch(wait_ms=0), "partition_index")) == [0, 1, 2, 3]


def test_added_partitions_start_at_their_first_record(args):
    with running(args, sets=SETTINGS) as broker:
        create(broker, 1)
        link = broker.connect()
        put(link, 0, b"before the group")
        assert not take(Worker(link))

        command(broker, "topic", "add-partitions", "jobs", "--total", 4)
        for partition in range(4):
            put(link, partition, b"job")
        assert total(broker, "lag") == 4

        worker, done = Worker(broker.connect(), width=4), []
        until(lambda: done.extend(take(worker)) or len(done) >= 4, "all are delivered")
        assert sorted(done) == [(0, 1), (1, 0), (2, 0), (3, 0)]


def test_a_topic_that_is_created_again_without_workers_starts_at_its_first_record(args):
    with running(args, sets=SETTINGS) as broker:
        create(broker, 2)
        worker = Worker(broker.connect(), width=2)
        assert not take(worker)
        assert not errors(worker.heartbeat(member_epoch=-1))

        command(broker, "topic", "delete", "jobs", "--yes")
        broker.stop()
        broker.start_again()
        command(broker, "topic", "create", "jobs", "-p", 2)
        for partition in range(2):
            put(broker.connect(), partition, b"job")
        assert total(broker, "lag") == 2

        worker, done = Worker(broker.connect(), width=2), []
        until(lambda: done.extend(take(worker)) or len(done) >= 2, "all are delivered")
        assert sorted(done) == [(0, 0), (1, 0)]


def test_a_poison_job_exhausts_only_itself_in_few_fetches(args):
    with running(args, sets=SETTINGS) as broker:
        create(broker, 4, EARLIEST)
        for partition in range(4):
            put(broker.connect(), partition, *[b"job"] * 500)

        worker, fetches, crashes = Worker(broker.connect(), width=4), 0, 0
        while fetches == 0 or total(broker, "lag"):
            jobs = take(worker, 2000)
            fetches += bool(jobs)
            if (1, 250) in jobs:
                crashes += 1
                worker.connection.close()
                worker = Worker(broker.connect(), width=4)
            elif jobs:
                finish(worker, jobs)
        assert (crashes, total(broker, "archived")) == (5, 1) and fetches < 50


def gzipped(batch):
    body = gzip.compress(batch[HEADER_BYTES:])
    head = bytearray(batch[:HEADER_BYTES])
    struct.pack_into(">i", head, 8, HEADER_BYTES + len(body) - LENGTH_END)
    struct.pack_into(">h", head, 21, 1)
    return with_right_crc(head + body)


def test_a_dead_letter_keeps_its_job_or_says_why_not(args):
    jobs = [b"x" * 1_048_400, b'{"a":1}' * 160_000]
    with running(args, sets=SETTINGS) as broker:
        create(broker, 1, EARLIEST)
        worker = Worker(broker.connect())

        def reject(batch, archived):
            assert kafka.produce(worker.connection, "jobs", batch)[0] == 0
            finish(worker, take(worker, wait_ms=5000), REJECT)
            until(lambda: total(broker, "archived") == archived, "its letter is written")

        reject(record_batch(jobs[:1]), 1)
        reject(gzipped(record_batch(jobs[1:])), 2)
        command(broker, "config", "set", "dead", "max.message.bytes=1000")
        reject(gzipped(record_batch(jobs[1:])), 3)

        *whole, bare = records(broker, "dead")
        assert [it["value"].encode() for it in whole] == jobs
        assert bare["value"] is None and "too large" in str(bare["headers"])

        sent = json.loads(command(broker, "group", "redrive", "workers", "--execute", "--json"))
        assert (sent["topics"], sent["without_record"]) == ([{"topic": "jobs", "jobs": 2}], 1)
        assert [it["value"].encode() for it in records(broker, "jobs")[3:]] == jobs


def test_letters_are_written_after_a_restart_without_a_worker(args):
    with running(args, sets=SETTINGS) as broker:
        create(broker, 1, EARLIEST)
        command(broker, "topic", "delete", "dead", "--yes")
        worker = Worker(broker.connect())
        put(worker.connection, 0, b"job")
        finish(worker, take(worker, wait_ms=5000), REJECT)

        broker.kill()
        broker.start_again()
        command(broker, "topic", "create", "dead", "-p", 1)
        until(lambda: records(broker, "dead"), "the letter arrives", 60, 0.2)


@pytest.mark.gate
def test_letters_use_a_partition_that_has_a_leader(args, directory):
    with Cluster(args.binary, directory, sets=SETTINGS) as cluster:
        place_topic(cluster, "jobs", [1])
        command(cluster, "topic", "create", "dead", "-p", 2, "-r", 1)
        for partition, node in ((0, 3), (1, 2)):
            command(cluster, "partition", "move", "dead", partition, "--to", node)
        command(cluster, *CONFIG, EARLIEST, LETTERS, "share.delivery.count.limit=1")
        command(cluster, "produce", "jobs", "-m", "first")
        command(cluster, "consume", "jobs", "--share-group", "workers", "-n", 1)
        cluster[3].kill()

        command(cluster[1], "produce", "jobs", "-m", "second")
        worker = Worker(cluster[1].connect(), joins=False)
        until(lambda: take(worker), "the job is delivered")
        worker.connection.close()
        until(lambda: total(cluster[1], "archived") == 1, "its letter is written", 60, 0.2)


def test_no_acknowledgement_is_confirmed_while_its_coordinator_is_frozen(args, directory):
    with Cluster(args.binary, directory, sets=SETTINGS) as cluster, ThreadPoolExecutor() as pool:
        place_topic(cluster, "jobs", [1])
        command(cluster, *CONFIG, EARLIEST)
        command(cluster, "produce", "jobs", "-m", "first")
        command(cluster, "consume", "jobs", "--share-group", "workers", "-n", 1)
        command(cluster, "partition", "move", "__consumer_offsets", 0, "--to", 2)

        command(cluster, "produce", "jobs", "-m", "second")
        worker = Worker(cluster[1].connect(), joins=False)
        until(lambda: any(values(worker.fetch(wait_ms=200), "acquired_records")), "a delivery")

        coordinator = cluster[2].process
        coordinator.send_signal(signal.SIGSTOP)
        try:
            until(lambda: machine.is_stopped(coordinator.pid), "the coordinator stands still")
            responses, _ = wait([pool.submit(worker.acknowledge, (1, 1, ACCEPT))], timeout=1)
        finally:
            coordinator.send_signal(signal.SIGCONT)

        assert all(it.result() for it in responses), "the node confirmed what it had not saved"


def test_removed_jobs_are_announced_counted_and_logged(args):
    def is_announced():
        return "jobs-near-removal" in command(broker, "cluster", "status", "--json")

    with running(args, sets=SETTINGS) as broker:
        create(broker, 1)
        old = record_batch([b"job"] * 10, timestamp=int(time.time() - 6 * 86_400) * 1000)
        assert kafka.produce(broker.connect(), "jobs", old)[0] == 0
        command(broker, "group", "reset-offsets", "workers", "--share", "--topic", "jobs",
                "--to-earliest", "--execute")
        until(is_announced, "the removal is announced", 60, 0.2)

        command(broker, "topic", "delete-records", "jobs", "--before", 7, "--yes")
        until(lambda: total(broker, "removed") == 7, "the jobs are counted", 60, 0.2)
        assert total(broker, "lag") == 3
        broker.line(lambda it: "jobs=7" in it, 30, "log the removal")


def test_a_back_off_delays_only_the_failed_job(args):
    with running(args, sets=SETTINGS) as broker:
        create(broker, 1, EARLIEST, "share.redelivery.backoff.ms=1h")
        worker = Worker(broker.connect())
        put(worker.connection, 0, b"fails")
        finish(worker, take(worker, wait_ms=5000), RELEASE)

        command(broker, *CONFIG, "share.redelivery.backoff.ms=300")
        put(worker.connection, 0, b"fails once")
        assert take(worker, wait_ms=5000) == [(0, 1)]
        finish(worker, [(0, 1)], RELEASE)
        assert take(worker, wait_ms=5000) == [(0, 1)]
        assert total(broker, "lag") == 2


def test_a_job_that_does_not_fit_waits_until_it_is_given_up(args):
    with running(args, sets=SETTINGS) as broker:
        create(broker, 1, EARLIEST)
        command(broker, "produce", "jobs", "-m", random.Random(1).randbytes(2500).hex())
        worker = Worker(broker.connect())
        finish(worker, take(worker, wait_ms=5000), REJECT)
        until(lambda: total(broker, "archived") == 1, "the letter is written")
        command(broker, "config", "set", "jobs", "max.message.bytes=1000")

        redrive = ("group", "redrive", "workers", "--execute")
        for _ in range(2):
            assert "did not fit" in command(broker, *redrive, code=1)
        command(broker, *redrive, "--forget-skipped")
        command(broker, *redrive)


def test_partitions_that_no_worker_has_fetched_have_an_unknown_backlog(args):
    with running(args, sets=SETTINGS) as broker:
        create(broker, 3)
        take(Worker(broker.connect()), wait_ms=500)
        done = commands.run(args.binary, "group", "describe", "workers", address=broker.address)
        assert done.returncode == 0 and "unknown in 2 partitions of jobs" in done.stderr


def test_redrive_sends_each_letter_of_the_group_once(args):
    def redrive(*words):
        return json.loads(command(broker, "group", "redrive", "workers", "--json", *words))

    with running(args, sets=SETTINGS) as broker:
        create(broker, 1, EARLIEST)
        command(broker, "topic", "create", "other")
        commands.output(args.binary, "produce", "jobs", "-K:", "-H", "h=x", address=broker.address,
                        stdin="a:1\nb:2\nc:3\n")
        worker = Worker(broker.connect())
        finish(worker, take(worker, wait_ms=5000), REJECT)
        until(lambda: total(broker, "archived") == 3, "the letters are written")
        forged = {"group": "workers", "topic": "other", "partition": 0, "offset": 0}
        command(broker, "produce", "dead", "-m", "forged",
                *(f"-H__dlq.errors.{key}={value}" for key, value in forged.items()))

        assert "Other groups" in command(broker, "group", "redrive", "workers")
        assert len(records(broker, "jobs")) == 3
        assert redrive("-n", 1, "--execute")["topics"] == [{"topic": "jobs", "jobs": 1}]
        rest = redrive("--execute")
        assert (rest["topics"], rest["without_origin"]) == ([{"topic": "jobs", "jobs": 2}], 1)
        assert redrive("--execute", "--forget-skipped")["without_origin"] == 1
        last = redrive("--execute")
        assert (last["topics"], last["without_origin"], records(broker, "other")) == ([], 0, [])

        jobs = [(it["key"], it["value"], it["headers"]) for it in records(broker, "jobs")]
        assert jobs[3:] == jobs[:3]


def test_redrive_goes_on_after_a_job_that_does_not_fit(args):
    jobs = [random.randbytes(3000).hex().encode(), b"x" * 6000, b"small"]
    with running(args, sets=SETTINGS) as broker:
        create(broker, 1, EARLIEST)
        worker = Worker(broker.connect())
        put(worker.connection, 0, *jobs)
        finish(worker, take(worker, wait_ms=5000), REJECT)
        until(lambda: total(broker, "archived") == 3, "the letters are written")

        command(broker, "config", "set", "jobs", "max.message.bytes=1000")
        said = command(broker, "group", "redrive", "workers", "--execute", code=1)
        assert "offset 0 of dead-0" in said
        command(broker, "group", "redrive", "workers", "--execute", code=1)
        assert Counter(it["value"].encode() for it in records(broker, "jobs")[3:]) == Counter(
            jobs[1:])

        command(broker, "config", "unset", "jobs", "max.message.bytes")
        for _ in range(2):
            command(broker, "group", "redrive", "workers", "--execute")
            assert [it["value"].encode() for it in records(broker, "jobs")[5:]] == jobs[:1]


def test_jobs_pass_a_last_attempt_that_waits_for_a_long_job(args):
    with running(args, sets=SETTINGS) as broker:
        create(broker, 1, EARLIEST, "share.delivery.count.limit=2")
        worker = Worker(broker.connect())
        put(worker.connection, 0, b"long", b"failing")
        assert take(worker, wait_ms=5000) == [(0, 0), (0, 1)]
        finish(worker, [(0, 1)], RELEASE)

        put(worker.connection, 0, b"short")
        assert take(worker, wait_ms=5000) == [(0, 2)]
        finish(worker, [(0, 0), (0, 2)])
        assert take(worker, wait_ms=5000) == [(0, 1)]


def test_kafkas_tools_set_what_only_kafka_has(args):
    def alter(kind, name, key, value):
        configs = [{"name": key, "config_operation": int(value is None), "value": value}]
        resources = [{"resource_type": kind, "resource_name": name, "configs": configs}]
        return errors(call(broker.connect(), "IncrementalAlterConfigs", 1, resources=resources))

    group, node, loggers = 32, 4, 8
    with running(args, sets=SETTINGS) as broker:
        assert not alter(group, "g", "share.assignment.interval.ms", "1000")
        assert not alter(node, "1", "num.io.threads", None)
        command(broker, "config", "unset", "--all-brokers", "num.io.threads", code=1)
        command(broker, "config", "unset", "--all-brokers", "leader.replication.throttled.rate")
        described = command(broker, "config", "describe", "--broker", 1, "--all")
        assert "group.share.max.record.lock.duration.ms" in described

        assert alter(loggers, "1", "root", "LOUD") and alter(loggers, "1", "kafka", "INFO")
        assert not alter(loggers, "1", "highwater_broker", "DEBUG")
        until(lambda: broker.connect().close() or "DEBUG" in broker.output.tail(), "a debug line")
