"""`mirror rollback` appends to the source what was written here since the switch."""

import json
import subprocess

import pytest

from kit import commands, kafka
from kit.mirrors import NAME
from kit.procedures import command
from kit.records import now_ms, record_batch
from kit.transactions import Producer
from kit.waiting import until
from mirrors.sites import COMPACTED, PROMOTE, bounds, commit, committed, roll_back, sites, write

pytestmark = pytest.mark.middle


def contents(mirror, node, topic):
    """Without the offsets."""
    return sorted((words[0], *words[2:]) for words in map(str.split, mirror.read(node, topic)))


def test_everything_since_the_switch_goes_back_once(args):
    with sites(args) as (old, new, mirror):
        command(old, "topic", "create", "early", "late")
        for topic in ("early", "late"):
            write(old, topic, 10)
        mirror.create().catch_up("early", "late")
        mirror.run(*PROMOTE, "--topic=early")
        write(new, "early", 5, "--transactional-id=a", tail="?", code=1)
        write(new, "early", 20, "--transactional-id=a", "-zgzip")
        mirror.run(*PROMOTE)

        command(new, "topic", "add-partitions", "late", "--total=3")
        command(new, "topic", "create", "large", "-c", "max.message.bytes=4000000")
        write(new, "late", 30)
        large = json.dumps({"value": "x" * 3_000_000})
        write(new, "large", 0, "--max-message-bytes=4000000", tail=large)
        end = bounds(new, "early")[1]
        commit(new, "billing", "early", end - 6)

        planned = roll_back(mirror, "--dry-run")
        assert bounds(old, "early") == [0, 10] and "large" not in command(old, "topic", "list")
        done = roll_back(mirror, "--yes")
        assert done["partitions"] == planned["partitions"] and done["groups"] == planned["groups"]
        assert sum(it["copied"] for it in done["partitions"]) == 51
        assert committed(old, "billing", "early") == 25
        (early,) = (it for it in done["partitions"] if it["topic"] == "early")
        assert (early["differs_from"], early["differs_from_at_source"]) == (end - 21, 10)

        write(new, "late", 3)
        assert sum(it["copied"] for it in roll_back(mirror, "--yes")["partitions"]) == 3
        for topic in ("early", "late", "large"):
            assert contents(mirror, old, topic) == contents(mirror, new, topic), topic


def test_an_open_transaction_leaves_it_incomplete(args):
    with sites(args) as (old, new, mirror):
        command(old, "topic", "create", "orders")
        mirror.create().run(*PROMOTE)
        stray = Producer(new.address, "stray", "orders")
        for step in (stray.init, stray.add, lambda: stray.send("open")):
            step()

        assert "open transaction here" in str(roll_back(mirror, "--yes", code=1)["account"])
        stray.end(True)
        assert roll_back(mirror, "--yes")["complete"]
        assert bounds(old, "orders") == [0, 1]


def test_no_group_skips_what_a_forgotten_producer_wrote_to_the_source(args):
    with sites(args) as (old, new, mirror):
        command(old, "topic", "create", "orders")
        write(old, "orders", 10)
        mirror.create().run(*PROMOTE)
        command(old, "produce", "orders", "-m", "forgotten")
        write(new, "orders", 5)
        commit(new, "billing", "orders", 15)

        for _ in range(2):
            roll_back(mirror, "--yes")
            assert bounds(old, "orders") == [0, 16]
            assert committed(old, "billing", "orders") == 10


def put(node, topic, *pairs):
    commands.output(node.binary, "produce", topic, "-K", "=", stdin="\n".join(pairs),
                    address=node.address)


def table(node, topic):
    pairs = command(node, "consume", topic, "-o:end", "-f%k=%s ").split()
    return dict(it.split("=") for it in pairs)


def test_a_repetition_copies_nothing_that_the_source_has_compacted_or_purged(args):
    with sites(args) as (old, new, mirror):
        command(old, "topic", "create", "balances", COMPACTED)
        command(old, "topic", "create", "purged")
        mirror.create().run(*PROMOTE)
        put(new, "balances", "bob=5", "alice=100")
        write(new, "purged", 10)
        roll_back(mirror, "--yes")

        put(old, "balances", "alice=250")
        command(old, "topic", "compact", "balances")
        command(old, "topic", "delete-records", "purged", "--before=10", "--yes")
        new.kill()
        new.start_again()
        assert not any(it["copied"] for it in roll_back(mirror, "--yes")["partitions"])
        assert table(old, "balances") == {"bob": "5", "alice": "250"}
        for words in (("--dry-run",), ("--yes",)):
            assert "beyond its switch" in mirror.run("promote", *words, code=1)


def test_an_equal_record_at_the_source_is_not_taken_for_a_copy(args):
    with sites(args) as (old, new, mirror):
        stamped = "--config=message.timestamp.type=LogAppendTime"
        command(old, "topic", "create", "doors", COMPACTED, stamped)
        mirror.create().run(*PROMOTE)
        put(old, "doors", "back=shut", "front=open")
        put(new, "doors", "back=open", "front=open", "front=shut")
        roll_back(mirror, "--yes")
        assert table(old, "doors") == {"back": "open", "front": "shut"}

        put(new, "doors", "front=open")
        command(new, "topic", "compact", "doors")
        roll_back(mirror, "--yes")
        assert table(old, "doors") == {"back": "open", "front": "open"}


def test_topics_that_are_no_copies_stay_out_of_the_source(args):
    with sites(args) as (old, new, mirror):
        command(old, "topic", "create", "pay", "orders")
        command(new, "topic", "create", "pay", "scratch")
        for node in (old, new):
            write(node, "pay", 3)
        mirror.create().catch_up("orders")

        assert "--topic takes it" in mirror.run("rollback", "--yes")
        assert "scratch" not in command(old, "topic", "list")
        assert "it is no copy" in mirror.run("rollback", "--yes", "--topic=pay", code=1)
        assert bounds(old, "pay") == [0, 3]


def test_rival_and_interrupted_commands_copy_each_record_once(args):
    with sites(args) as (old, new, mirror):
        command(old, "topic", "create", "orders")
        mirror.create().run(*PROMOTE)
        with new.connect() as link:
            batch = record_batch([bytes(10_000)] * 50)
            assert not any(kafka.produce(link, "orders", batch)[0] for _ in range(200))

        def start():
            words = [args.binary, "mirror", "rollback", NAME, "--yes", "-b", new.address]
            return subprocess.Popen(words, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)

        with start() as first:
            until(lambda: bounds(old, "orders")[1], "the first batch arrives", 60, 0.001)
            first.kill()
        for rival in [start() for _ in range(3)]:
            rival.wait()
        roll_back(mirror, "--yes")
        assert bounds(old, "orders") == [0, 10_000]


def test_a_dry_run_names_what_the_source_would_reject_or_lack(args):
    with sites(args) as (old, new, mirror):
        command(old, "topic", "create", "orders", "-c", "message.timestamp.after.max.ms=1000")
        mirror.create("--groups=billing").run(*PROMOTE)
        command(new, "config", "set", "orders", "message.timestamp.after.max.ms=1d")
        commands.output(args.binary, "produce", "orders", "--json", address=new.address,
                        stdin=json.dumps({"value": "x", "timestamp": now_ms() + 3_600_000}))
        for group in ("billing", "other"):
            commit(new, group, "orders", 1)
        command(new, "group", "config", "billing", "share.isolation.level=read_committed")

        said = mirror.run("rollback", "--dry-run", code=1)
        for words in ("offset 0 has a timestamp", "raise message.timestamp.after.max.ms",
                      "group other: its offsets stay here",
                      "share.isolation.level=read_committed is not"):
            assert words in said, said


def test_a_repetition_moves_no_group_over_records_that_were_deleted_here(args):
    with sites(args) as (old, new, mirror):
        command(old, "topic", "create", "dense", "sparse")
        mirror.create().run(*PROMOTE)
        for topic, words in (("dense", ()), ("sparse", ("--transactional-id=a",))):
            for _ in range(2):
                write(new, topic, 5, *words)
            commit(new, "billing", topic, 2)
        roll_back(mirror, "--yes")

        for topic in ("dense", "sparse"):
            _, end = bounds(new, topic)
            command(new, "topic", "delete-records", topic, f"--before={end}", "--yes")
        again = roll_back(mirror, "--yes")
        assert [it["source_offset"] for it in again["groups"]] == [2, 2]
        assert again["partitions"][0]["differs_from"] is None


def test_a_mirror_that_was_created_again_takes_the_topics_of_its_predecessor(args):
    with sites(args) as (old, new, mirror):
        command(old, "topic", "create", "orders")
        write(old, "orders", 2)
        mirror.create().run(*PROMOTE)
        mirror.run("delete", "--yes")
        write(new, "orders", 5)
        mirror.run("create", "--source", old.address, code=None)

        roll_back(mirror, "--yes")
        assert bounds(old, "orders") == [0, 7]
