"""`cluster restore` and `tier verify` on a directory: the cut, the checks, losses and moments."""

import contextlib
import dataclasses
import json
import shutil
import time
from argparse import Namespace
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from kit import commands, groups, kafka
from kit.checks import running
from kit.cluster import Cluster
from kit.highwater import Highwater
from kit.messages import call
from kit.mirrors import Mirror
from kit.procedures import command
from kit.records import now_ms, record_batch
from kit.transactions import Producer
from kit.waiting import until
from tiering.tiered_topics import no_cluster

pytestmark = pytest.mark.middle

SMALL = ["tier_upload_interval_ms=200", "journal_settle_ms=100", "offsets_topic_partitions=1"]
COMPACTED, ONLY_IN_BUCKET = "cleanup.policy=compact", "local.retention.bytes=0"
OFFSETS = "__consumer_offsets"
HOUR_MS = 3_600_000
NO_RECORD = 3


class Bucket:
    def __init__(self, args: Namespace, path: Path) -> None:
        self.args, self.path = args, path / "bucket"
        self.path.mkdir(parents=True)
        self.url = f"tier_url=file://{self.path}"

    def node(self, *sets: str) -> contextlib.AbstractContextManager[Highwater]:
        started: contextlib.AbstractContextManager[Highwater]
        started = running(self.args, cores=1, sets=[self.url, *SMALL, *sets])
        return started

    def restore(self, node: Any, *words: object, code: int | None = 0) -> Any:
        """The report, which is empty if the command prints none."""
        done = commands.run(self.args.binary, "cluster", "restore", "--set", self.url, "--yes",
                            "--json", *words, address=node.address)
        assert code in (None, done.returncode), done
        return json.loads(done.stdout or "{}")

    def copy(self, node: Highwater, topic: str, moment: int, *words: object, code: int = 0) -> Any:
        flags = ("--until", moment, "--topic", topic, "--prefix=old-")
        return self.restore(node, *flags, *words, code=code)

    def await_checkpoint(self, node: Highwater) -> None:
        """One that has all that was acknowledged. An idle cluster takes none."""
        began_ms = now_ms()
        create(node, f"tick-{began_ms}")
        put(node, f"tick-{began_ms}", "tick")

        def taken_ms() -> int:
            return self.restore(node, "--dry-run", code=None).get("checkpoint_timestamp") or 0

        until(lambda: taken_ms() > began_ms, "a checkpoint", 60, 0.2)

    def problems(self) -> str:
        done = commands.run(self.args.binary, "tier", "verify", "--set", self.url, "--json",
                            address=no_cluster())
        found = [problem for row in json.loads(done.stdout) for problem in row["problems"]]
        assert done.returncode == bool(found), done
        return "\n".join(found)

    def files(self) -> dict[Path, bytes]:
        return {it: it.read_bytes() for it in self.path.rglob("*") if it.is_file()}

    def object_with(self, value: str) -> Path:
        found = self.path.glob("topics/*/*/objects/*")
        return next(it for it in found if value.encode() in it.read_bytes())

    @contextlib.contextmanager
    def put_back(self, directory: str = "") -> Iterator[None]:
        saved = self.path.with_name("saved")
        shutil.copytree(self.path / directory, saved)
        yield
        shutil.rmtree(self.path / directory)
        saved.rename(self.path / directory)


def newest(directory: Path) -> Path:
    return max(it for it in directory.iterdir() if it.name.isdigit())


def flip(path: Path) -> None:
    content = bytearray(path.read_bytes())
    content[10] ^= 1
    path.write_bytes(content)


def create(node: Highwater, topic: str, *settings: str) -> None:
    every = ("remote.storage.enable=true", *settings)
    command(node, "topic", "create", topic, *(f"--config={it}" for it in every))


def configure(node: Highwater, topic: str, *settings: str) -> None:
    command(node, "config", "set", topic, *settings)


def await_upload(node: Highwater, topic: str) -> None:
    def tier() -> Any:
        described = json.loads(command(node, "topic", "describe", topic, "--json"))
        return described["partitions"][0]["tier"] or {}

    def is_uploaded() -> bool:
        # The end may still move: a coordinator stores a group after its last member has left.
        with node.connect() as link:
            return bool(tier().get("uploaded_end") == kafka.list_offset(link, topic, 0, -1))

    until(is_uploaded, lambda: f"{topic} is uploaded: {tier()}")


def send(node: Highwater, topic: str, value: str, timestamp: int | None = None) -> None:
    batch = record_batch([value.encode()], keys=[value.encode()], timestamp=timestamp)
    until(lambda: kafka.produce(node.connect(), topic, batch)[0] == 0, f"{topic} takes a record")


def put(node: Highwater, topic: str, *values: str, timestamp: int | None = None) -> None:
    """Uploads an object for each value."""
    for value in values:
        send(node, topic, value, timestamp)
        await_upload(node, topic)


def read(node: Any, topic: str) -> list[str]:
    words = ("consume", topic, "-o", ":end", "--isolation-level=read_committed")
    done = commands.run(node.binary, *words, address=node.address)
    assert done.returncode in (0, NO_RECORD), done
    return list(done.stdout.splitlines())


def delete_before(node: Highwater, topic: str, offset: int) -> None:
    topics = [{"name": topic, "partitions": [{"offset": offset}]}]
    call(node.connect(), "DeleteRecords", 2, topics=topics, timeout_ms=9000)


def await_start(bucket: Bucket, node: Highwater, topic: str, offset: int) -> None:
    until(lambda: row_of(bucket.restore(node, "--dry-run", code=1), topic)["start"] == offset,
          f"the bucket has dropped {topic} before {offset}", 60, 0.2)


def row_of(report: Any, topic: str) -> Any:
    return next(it for it in report["partitions"] if it["topic"] == topic)


def moment() -> int:
    """A time that no earlier or later event shares."""
    time.sleep(0.01)
    found: int = now_ms()
    time.sleep(0.01)
    return found


class Job:
    """Turns each order into an invoice and a total, in one transaction with its offset."""

    OUTPUTS = ("invoices", "totals")

    def __init__(self, node: Highwater) -> None:
        create(node, "orders")
        create(node, "invoices", "retention.floor.ms=1d")
        create(node, "totals", COMPACTED, "message.timestamp.type=LogAppendTime")
        commands.output(node.binary, "produce", "orders", address=node.address, stdin="x\n" * 99)
        self.node, self.done = node, 0
        self.producer = Producer(node.address, "job", "orders", is_v2=True)
        assert self.producer.init() == 0

    def begin(self) -> None:
        self.done += 1
        for topic in self.OUTPUTS:
            assert dataclasses.replace(self.producer, topic=topic).send(chr(47 + self.done)) == 0
        assert self.producer.send_offset(self.done) == 0

    def commit(self) -> None:
        assert self.producer.end(True) == 0

    def step(self) -> None:
        self.begin()
        self.commit()

    def await_uploads(self) -> None:
        until(lambda: progress(self.node) == [self.done] * 3, "the markers are written")
        for topic in (*self.OUTPUTS, OFFSETS):
            await_upload(self.node, topic)


def progress(node: Highwater) -> list[int]:
    """The job's invoices and totals, and the order at which it resumes."""
    error, offsets = groups.offset_fetch_when_loaded(node.connect(), "orders", "orders", [0])
    assert error == 0
    return [*(len(read(node, it)) for it in Job.OUTPUTS), offsets[0]]


def test_a_job_resumes_where_its_output_ends(args: Namespace, path: Path) -> None:
    bucket = Bucket(args, path)
    with bucket.node() as lost:
        job = Job(lost)
        job.step()
        bucket.await_checkpoint(lost)
        for _ in range(40):
            job.begin()
            time.sleep(0.03)
            job.commit()
        lost.kill()
    with bucket.node() as new:
        bucket.restore(new)
        invoices, totals, resumes = progress(new)
        assert invoices == totals == resumes > 0, progress(new)
        assert not bucket.problems()


def test_the_cut_is_counted_repeatable_and_can_be_undone(args: Namespace, path: Path) -> None:
    bucket = Bucket(args, path)
    with bucket.node() as lost:
        job = Job(lost)
        assert groups.commit(lost.connect(), "late", "orders", 0, 1) == 0
        job.step()
        job.await_uploads()
        bucket.await_checkpoint(lost)
        shutil.copy(newest(bucket.path / "checkpoints"), path)
        job.step()
        job.await_uploads()
        lost.kill()
    for it in (bucket.path / "checkpoints").iterdir():
        it.unlink()
    before_ms = moment()

    with bucket.put_back(), bucket.node() as new:
        assert "no checkpoint" in str(bucket.restore(new)["warnings"])
        assert progress(new) == [2, 2, 2]
    shutil.copy(newest(path), bucket.path / "checkpoints")
    with bucket.put_back(), bucket.node() as new:
        bucket.restore(new, "--all-uploads")
        assert progress(new) == [2, 2, 2]
    with bucket.put_back(), bucket.node("delete_retention_hours=0") as new:
        bucket.restore(new)
        # Only the topic with a floor keeps what was cut.
        words = ("--until", before_ms, "--topic=totals", "--prefix=old-", "--dry-run")
        until(lambda: bucket.restore(new, *words, code=None)["losses"], "the cut expires", 60, 0.2)
        bucket.copy(new, "invoices", before_ms)
        assert read(new, "old-invoices") == ["0", "1"]
    with bucket.node() as new:
        report = bucket.restore(new, "--until", before_ms, "--accept-loss")
        assert "after the last checkpoint" in str(report["losses"]) and progress(new) == [1, 1, 1]

    with bucket.node() as new:
        assert row_of(bucket.restore(new, "--dry-run"), "invoices")["cut"] == 2
        # A member keeps its group's offsets from being restored, which interrupts the restore.
        until(lambda: not groups.find_coordinator_error(new.connect(), "late"), "a coordinator")
        member = {"group_id": "late", "member_id": "member", "rebalance_timeout_ms": 60_000,
                  "subscribed_topic_names": ["orders"], "topic_partitions": []}
        link = new.connect()
        until(lambda: not call(link, "ConsumerGroupHeartbeat", 1, **member)["error_code"], "a join")
        bucket.restore(new, code=1)
        assert "repeat the options" in str(bucket.restore(new, "--all-uploads", code=1)["problems"])
        call(link, "ConsumerGroupHeartbeat", 1, member_epoch=-1, **member)

        assert bucket.restore(new)["groups"] == 2 and progress(new) == [1, 1, 1]
        for topic in Job.OUTPUTS:
            bucket.copy(new, topic, before_ms, "--all-uploads")
            assert read(new, f"old-{topic}") == ["0", "1"]


def test_a_failed_check_changes_nothing(args: Namespace, path: Path) -> None:
    def rejects(node: Any, reason: str, *words: str) -> None:
        topics = command(node, "topic", "list")
        for mode in (["--dry-run"], ["--accept-loss"]):
            report = bucket.restore(node, *mode, *words, code=1)
            assert reason in str(report["problems"]), report
            assert row_of(report, "trades")["end"] == 1, report
        assert bucket.files() == before and command(node, "topic", "list") == topics

    bucket, other = Bucket(args, path), Bucket(args, path / "other")
    with bucket.node() as production:
        create(production, "quotes")
        create(production, "trades")
        put(production, "trades", "trade")
    before = bucket.files()
    assert bucket.restore(production, "--dry-run")["unchecked"]

    with other.node() as staging:
        rejects(staging, "another bucket")
        shutil.copytree(bucket.path, other.path, dirs_exist_ok=True)
        rejects(staging, "another bucket")
    with bucket.node("topics_max=1") as small:
        rejects(small, "topics_max")
        rejects(small, "--replication-factor", "--replication-factor=2")
        command(small, "topic", "create", "trades")
        rejects(small, "has the topic")
        command(small, "topic", "delete", "trades", "--yes")
        rejects(small, "has deleted")

    with Cluster(args.binary, path, sets=[bucket.url, *SMALL]) as cluster:
        cluster[3].stop()
        cluster[3].sets = [*cluster[3].sets, f"tier_url=file://{other.path.parent}"]
        cluster.start_again([3])
        rejects(cluster, "node 3 has another bucket")


def test_settings_in_conflict_are_restored_as_they_ran(args: Namespace, path: Path) -> None:
    bucket = Bucket(args, path)
    with bucket.node() as lost:
        create(lost, "clicks", f"retention.ms={HOUR_MS}")
        put(lost, "clicks", "click")
        command(lost, "config", "set", "--all-brokers", f"log.local.retention.ms={24 * HOUR_MS}")
        bucket.await_checkpoint(lost)
    with bucket.node() as new:
        bucket.restore(new)
        assert read(new, "clicks") == ["click"]
        assert str(HOUR_MS) in command(new, "topic", "describe", "clicks", "--json")


def test_corruption_is_found_and_costs_only_its_records(args: Namespace, path: Path) -> None:
    bucket = Bucket(args, path)
    prices, trades = ["price-a", "price-b", "price-c"], ["trade-a", "trade-b"]
    with bucket.node() as lost:
        create(lost, "prices", COMPACTED)
        create(lost, "trades")
        put(lost, "prices", *prices)
        put(lost, "trades", *trades)
        until(lambda: not groups.find_coordinator_error(lost.connect(), "readers"), "a coordinator")
        until(lambda: not groups.commit(lost.connect(), "readers", "trades", 0, 1), "a commit")
        bucket.await_checkpoint(lost)
    assert not bucket.problems()

    partition = bucket.object_with("trade-a").parent.parent
    cases: list[tuple[Any, Path, list[str]]] = [
        (flip, bucket.object_with("price-b"), ["price-b"]),
        (flip, bucket.object_with("readers"), []),
        (flip, newest(partition / "heads"), ["trade-b"]),
        (Path.unlink, newest(partition / "heads"), ["trade-b"]),
        (shutil.rmtree, partition / "heads", trades),
        (shutil.rmtree, partition, trades),
        (flip, newest(bucket.path / "catalog"), []),
        (flip, newest(bucket.path / "checkpoints"), []),
    ]
    for harm, victim, missing in cases:
        with bucket.put_back(), bucket.node() as new:
            harm(victim)
            before = bucket.files()
            assert bucket.problems(), victim
            assert bucket.restore(new, code=1)["losses"] and bucket.files() == before, victim

            assert bucket.restore(new, "--accept-loss")["losses"], victim
            found = read(new, "prices") + read(new, "trades")
            assert found == [it for it in prices + trades if it not in missing], (victim, found)
            put(new, "trades", "next")


def test_verify_reads_what_only_an_undo_needs(args: Namespace, path: Path) -> None:
    bucket = Bucket(args, path)
    with bucket.node() as node:
        for topic in ("trimmed", "deleted"):
            create(node, topic)
            put(node, topic, f"{topic}-a", f"{topic}-b")
        command(node, "topic", "delete", "deleted", "--yes")
        delete_before(node, "trimmed", 1)
        await_start(bucket, node, "trimmed", 1)
    assert not bucket.problems()

    for victim in (bucket.object_with("trimmed-a"), bucket.object_with("deleted-a"),
                   min((bucket.path / "catalog").iterdir()), newest(bucket.path / "owner")):
        with bucket.put_back():
            flip(victim)
            assert str(victim.relative_to(bucket.path)) in bucket.problems(), victim
    shutil.rmtree(bucket.path / "owner")
    assert "owner" in bucket.problems()


def test_a_copy_in_a_mirror_stays_read_only(args: Namespace, path: Path) -> None:
    bucket = Bucket(args, path)
    with running(args, cores=1, sets=SMALL) as source:
        command(source, "topic", "create", "trades")
        command(source, "produce", "trades", "--message", "first")
        until(lambda: not groups.find_coordinator_error(source.connect(), "app"), "a coordinator")
        until(lambda: not groups.commit(source.connect(), "app", "trades", 0, 1), "a commit")
        with bucket.node() as lost:
            Mirror(lost, source).create("--config=remote.storage.enable=true").catch_up("trades")
            until(lambda: groups.offset_fetch(lost.connect(), "app", "trades", [0]) == (0, {0: 1}),
                  "the offset is mirrored")
            command(lost, "config", "set", "--broker=1", "log.retention.ms=9d")
            bucket.await_checkpoint(lost)
        command(source, "produce", "trades", "--message", "second")

        with bucket.node() as new:
            report = bucket.restore(new)
            assert report["mirrors"] == ["copy"] and report["groups"] == 1, report
            assert "of node 1" in str(report["not_restored"]), report
            assert "read-only" in command(new, "produce", "trades", "--message", "own", code=1)
            assert read(new, "trades") == ["first"]
            Mirror(new, source).run("resume")
            Mirror(new, source).compare("trades")


def test_an_attached_topic_is_named_and_not_created(args: Namespace, path: Path) -> None:
    bucket = Bucket(args, path)
    with bucket.node() as lost:
        create(lost, "trades")
        put(lost, "trades", "trade")
        command(lost, "tier", "attach", "trades", "--prefix=view-")
        bucket.await_checkpoint(lost)
    with bucket.node() as new:
        assert bucket.restore(new)["not_restored"] == ["the attached topic view-trades"]
        assert "view-" not in command(new, "topic", "list")


def test_until_undoes_mistakes(args: Namespace, path: Path) -> None:
    bucket, topics = Bucket(args, path), ("typo", "trimmed", "untiered", "replaced")
    with bucket.node() as node:
        command(node, "topic", "create", "late")
        for value in "ab":
            send(node, "late", value)
        for topic in topics:
            create(node, topic, ONLY_IN_BUCKET)
            put(node, topic, "a", "b", timestamp=now_ms() - HOUR_MS)
        before_ms = moment()

        configure(node, "late", "remote.storage.enable=true")
        configure(node, "typo", "retention.ms=2555")
        delete_before(node, "trimmed", 2)
        configure(node, "untiered", "--accept-loss", "remote.storage.enable=false",
                  "remote.log.delete.on.disable=true")
        command(node, "topic", "delete", "replaced", "--yes")
        create(node, "replaced")
        for topic in ("typo", "trimmed"):
            await_start(bucket, node, topic, 2)
        for topic in ("late", "replaced", "trimmed"):
            put(node, topic, "later")

        for topic in (*topics, "late"):
            assert row_of(bucket.copy(node, topic, before_ms), f"old-{topic}")["end"] == 2
            assert read(node, f"old-{topic}") == ["a", "b"], topic


def test_a_copy_outlives_the_retention_of_its_moment(args: Namespace, path: Path) -> None:
    bucket = Bucket(args, path)
    with bucket.node() as node:
        create(node, "brief", f"retention.ms={HOUR_MS}")
        put(node, "brief", "a")
        assert "retention.ms=-1" in str(bucket.copy(node, "brief", moment())["warnings"])
        assert str(HOUR_MS) not in command(node, "topic", "describe", "old-brief", "--json")


def test_until_passes_wrong_clocks(args: Namespace, path: Path) -> None:
    bucket = Bucket(args, path)
    with bucket.node() as node:
        create(node, "clock")
        put(node, "clock", "first")
        put(node, "clock", "fast", timestamp=now_ms() + HOUR_MS // 2)
        put(node, "clock", "last")
        before_ms = moment()
        put(node, "clock", "poison")
        put(node, "clock", "slow", timestamp=before_ms)

        assert "later timestamps" in str(bucket.copy(node, "clock", before_ms)["warnings"])
        assert read(node, "old-clock") == ["first", "fast", "last", "slow"]


def test_an_attached_moment_has_whole_transactions(args: Namespace, path: Path) -> None:
    topics = ("debits", "credits")
    with Bucket(args, path).node() as node:
        for topic in topics:
            create(node, topic)
        slow = Producer(node.address, "slow", "debits", is_v2=True)
        quick = Producer(node.address, "quick", "debits", is_v2=True)
        assert (slow.init(), quick.init()) == (0, 0)

        def credit(producer: Producer) -> None:
            assert dataclasses.replace(producer, topic="credits", sequence=0).send(producer.id) == 0
            assert producer.end(True) == 0

        assert (slow.send("slow"), quick.send("quick")) == (0, 0)
        credit(quick)
        between_ms = moment()
        credit(slow)
        for topic in topics:
            put(node, topic, "later")

        for until_ms, values in ((between_ms, {"quick"}), (moment(), {"quick", "slow", "later"})):
            command(node, "tier", "attach", *topics, "--until", until_ms, f"--prefix={until_ms}-")
            assert [set(read(node, f"{until_ms}-{it}")) for it in topics] == [values] * 2


def test_until_copies_whole_transactions(args: Namespace, path: Path) -> None:
    bucket = Bucket(args, path)
    with bucket.node() as node:
        job = Job(node)
        job.step()
        # The restore takes its topics from the last catalog before the moment.
        bucket.await_checkpoint(node)
        job.begin()
        open_ms = moment()
        job.commit()
        job.await_uploads()
        bucket.await_checkpoint(node)

        # The largest timestamp of the batch at offset 3, which is the second marker.
        times = {int.from_bytes(kafka.fetch(node.connect(), it, 0, 3)[3][35:43], "big")
                 for it in Job.OUTPUTS}
        assert len(times) == 1, times
    for until_ms, count in ((open_ms, 1), (min(times) - 1, 1), (min(times), 2)):
        with bucket.node() as new:
            bucket.restore(new, "--until", until_ms)
            assert progress(new) == [count] * 3, (until_ms, progress(new))


def test_until_fails_with_less_than_was_asked_for(args: Namespace, path: Path) -> None:
    bucket = Bucket(args, path)
    with bucket.node("delete_retention_hours=0") as node:
        for topic in ("expired", "held"):
            create(node, topic)
            put(node, topic, f"{topic}-a", f"{topic}-b")
        configure(node, "held", "remote.log.copy.disable=true")
        send(node, "held", "local")
        before_ms, victim = moment(), bucket.object_with("expired-a")
        delete_before(node, "expired", 1)
        until(lambda: not victim.exists(), "the object is deleted")

        assert "before offset 1" in str(bucket.copy(node, "expired", before_ms, code=1)["losses"])
        assert "old-" not in command(node, "topic", "list")
        bucket.copy(node, "expired", before_ms, "--accept-loss")
        assert read(node, "old-expired") == ["expired-b"]
        report = bucket.copy(node, "held", before_ms, "--accept-loss")
        assert "not uploaded" in str(report["losses"])
