"""Data that no topic has waits in quarantine; a partition that cannot be read is offline.

Each check is one function; all run against real processes and the command line that operators use.
"""

import json
import shutil

import pytest

from kit import commands, machine, operations
from kit.checks import running
from kit.waiting import until

pytestmark = pytest.mark.gate

LINES = [f"record {number}" for number in range(200)]


def command(broker, *words, stdin=None):
    """What a command of the binary prints, against the broker."""
    return commands.output(broker.binary, *words, address=broker.address, stdin=stdin)


def quarantine(args, data_dir, action, *words):
    return commands.output(args.binary, "log", "quarantine", action, data_dir, *words)


def listed(args, data_dir):
    told = quarantine(args, data_dir, "list", "--json")
    return [json.loads(line) for line in told.splitlines()]


def waits_in_quarantine(args, data_dir, topic, partitions=2):
    """The entry of a topic, once all its partitions are there."""

    def entry():
        entries = [one for one in listed(args, data_dir) if one["topic"] == topic]
        return entries[0] if entries and entries[0]["partitions"] == partitions else None

    return until(entry, f"{topic} comes to quarantine", interval_s=0.1)


def described(broker, topic):
    return json.loads(command(broker, "topic", "describe", topic, "--json"))


def filled_topic(broker, topic, partitions=2):
    command(broker, "topic", "create", topic, "--partitions", str(partitions),
            "--config", "retention.ms=1234567890")
    keyed = "".join(f"{key}:{line}\n" for key, line in enumerate(LINES))
    command(broker, "produce", topic, "--key-separator", ":", stdin=keyed)
    return described(broker, topic)["id"]


def consumed(broker, topic):
    told = command(broker, "consume", topic, "--from-beginning", "-e")
    return sorted(told.splitlines())


def assert_back(broker, topic, topic_id, partitions=2):
    now = described(broker, topic)
    assert now["id"] == topic_id, f"{topic} has another id"
    assert len(now["partitions"]) == partitions, now
    assert consumed(broker, topic) == sorted(LINES), "records are missing or changed"
    return now


def test_a_deleted_topic_comes_back_with_its_records_and_its_configuration(args, data_dir):
    with running(args, data_dir=data_dir) as broker:
        topic_id = filled_topic(broker, "orders")
        command(broker, "topic", "delete", "orders", "--yes")
        entry = waits_in_quarantine(args, data_dir, "orders")
        assert entry["reason"] == "deleted", entry
        assert 'quarantine_topics{reason="deleted"} 1' in operations.get(broker, "/metrics")
    quarantine(args, data_dir, "restore", entry["name"])
    commands.verify_undamaged(args.binary, data_dir)
    with running(args, data_dir=data_dir) as broker:
        now = assert_back(broker, "orders", topic_id)
        assert now["configs"]["retention.ms"] == "1234567890", now["configs"]
        command(broker, "produce", "orders", stdin="one more\n")
        broker.kill()
    with running(args, data_dir=data_dir) as broker:
        assert "one more" in consumed(broker, "orders")
    assert listed(args, data_dir) == []


def test_topics_that_an_old_copy_of_the_metadata_lacks_are_kept_and_come_back(args, data_dir):
    with machine.directory("copy") as copy:
        with running(args, data_dir=data_dir) as broker:
            filled_topic(broker, "old")
        shutil.copytree(data_dir, copy, dirs_exist_ok=True)
        with running(args, data_dir=data_dir) as broker:
            topic_id = filled_topic(broker, "new")
        new = data_dir / "topics" / "new"
        shutil.copytree(new, copy / "topics" / "new")
        verified = commands.log_verify(args.binary, copy)
        assert verified.code == 1, verified
        assert "unknown-topic" in {one["kind"] for one in verified.damages}, verified
        with running(args, data_dir=copy) as broker:
            assert any("ERROR" in line and topic_id in line for line in broker.log), broker.log
            health = operations.get_json(broker, "/health")
            assert health["healthy"] and health["unknown_topics_in_quarantine"] == 1, health
            assert consumed(broker, "old") == sorted(LINES)
        [entry] = listed(args, copy)
        assert (entry["reason"], entry["topic"]) == ("unknown", "new"), entry
        quarantine(args, copy, "restore", entry["name"])
        with running(args, data_dir=copy) as broker:
            assert_back(broker, "new", topic_id)
            assert "degraded" not in operations.get(broker, "/health")


def test_a_topic_whose_name_is_taken_comes_back_under_another(args, data_dir):
    with running(args, data_dir=data_dir) as broker:
        topic_id = filled_topic(broker, "orders")
        command(broker, "topic", "delete", "orders", "--yes")
        entry = waits_in_quarantine(args, data_dir, "orders")
        command(broker, "topic", "create", "orders")
    quarantine(args, data_dir, "restore", entry["name"], "--as", "orders-before")
    with running(args, data_dir=data_dir) as broker:
        assert_back(broker, "orders-before", topic_id)
        assert described(broker, "orders")["id"] != topic_id


def test_deleted_data_goes_at_once_where_it_is_not_kept_or_when_it_is_purged(args, data_dir):
    with running(args, data_dir=data_dir) as broker:
        filled_topic(broker, "kept")
        command(broker, "topic", "delete", "kept", "--yes")
        waits_in_quarantine(args, data_dir, "kept")
        quarantine(args, data_dir, "purge", "--deleted")
        assert listed(args, data_dir) == []
    sets = ("delete_retention_hours=0",)
    with running(args, data_dir=data_dir, sets=sets) as broker:
        filled_topic(broker, "not-kept")
        command(broker, "topic", "delete", "not-kept", "--yes")
        assert listed(args, data_dir) == []
    left = [path for path in data_dir.glob("topics/*kept/**/*") if path.is_file()]
    assert left == [], left


def test_a_partition_that_cannot_be_read_is_offline_and_says_why_while_others_serve(args, data_dir):
    with running(args, data_dir=data_dir) as broker:
        filled_topic(broker, "orders", partitions=2)
        filled_topic(broker, "others", partitions=1)
    [partition] = data_dir.glob("topics/orders/*/0")
    kept = data_dir / "kept"
    partition.rename(kept)
    partition.write_text("this is no directory")
    with running(args, data_dir=data_dir) as broker:
        loud = [line for line in broker.log if "ERROR" in line and "orders" in line]
        assert any("offline" in line and "log verify" in line for line in loud), broker.log
        assert consumed(broker, "others") == sorted(LINES)
        damage = operations.get_json(broker, "/health")["damage"]
        assert (damage["offline"], damage["partitions"][0]["topic"]) == (1, "orders"), damage
        zero, one = described(broker, "orders")["partitions"]
        assert zero["damaged"] and zero["leader"] is None and zero["offline"], zero
        assert not one["damaged"] and one["leader"] is not None, one
        text = command(broker, "topic", "describe", "orders")
        assert "Partition 0 is offline" in text, text
    partition.unlink()
    kept.rename(partition)
    with running(args, data_dir=data_dir) as broker:
        assert consumed(broker, "orders") == sorted(LINES)
        assert "degraded" not in operations.get(broker, "/health")
