"""Runs `highwater group ...` and `highwater consume --group` end to end and checks what they print.

The numbers are compared with those of confluent-kafka: what a group has committed, where the logs
end, and the lag between. Exit codes, JSON and sentences of refusals are part of what is checked.
"""

import contextlib
import json
import signal
import subprocess

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition

from kit import commands
from kit.checks import running
from kit.waiting import until

pytestmark = pytest.mark.middle

TOPIC, PARTITIONS, RECORDS = "orders", 4, 10
LIMIT_S = 20


class Command:
    """The binary with a broker's address."""

    def __init__(self, broker):
        self.binary, self.bootstrap = broker.binary, broker.address
        self.running = []

    def run(self, words, code=0):
        """Standard output, or standard error of a command that has to fail."""
        return commands.output(self.binary, *words.split(), code=code, address=self.bootstrap)

    def json(self, words):
        return json.loads(self.run(f"{words} --json"))

    def refused(self, words, *parts, code=1):
        said = self.run(words, code)
        for part in parts:
            assert part in said, f"highwater {words} said {said!r}, without {part!r}"

    def member(self, group, *words, start=("--from-beginning",)):
        """A member that runs until it is told to stop."""
        process = subprocess.Popen(
            [self.binary, "consume", TOPIC, "-b", self.bootstrap, "--group", group, *start, *words],
            stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True,
        )
        self.running.append(process)
        return process

    def members(self, group):
        """Partitions of each member, by id; of a group that is still to come, none."""
        if group not in {row["group"] for row in self.json("group list")}:
            return {}
        rows = self.json(f"group describe {group} --members")
        return {row["consumer_id"]: {one["partition"] for one in row["assigned"]} for row in rows}

    def close(self):
        for process in self.running:
            process.kill()
            process.wait()


def stop(member):
    member.send_signal(signal.SIGINT)
    said = member.communicate(timeout=LIMIT_S)[1]
    assert member.returncode == 0, f"a member ended with {member.returncode}: {said}"


def produce(bootstrap, count):
    producer = Producer({"bootstrap.servers": bootstrap})
    for partition in range(PARTITIONS):
        for number in range(count * (partition + 1)):
            producer.produce(TOPIC, b"%d" % number, partition=partition)
    assert producer.flush(LIMIT_S) == 0


def lags_by_confluent(bootstrap, group):
    """(committed, end, lag) by partition."""
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": group})
    asked = [TopicPartition(TOPIC, partition) for partition in range(PARTITIONS)]
    found = {}
    for one in consumer.committed(asked, timeout=LIMIT_S):
        end = consumer.get_watermark_offsets(one, timeout=LIMIT_S, cached=False)[1]
        if one.offset >= 0:
            found[one.partition] = (one.offset, end, end - one.offset)
    consumer.close()
    return found


def lags(command, group):
    rows = command.json(f"group describe {group}")
    names = ("current_offset", "log_end_offset", "lag")
    return {row["partition"]: tuple(row[name] for name in names) for row in rows}


def agree(command, group):
    own, others = lags(command, group), lags_by_confluent(command.bootstrap, group)
    assert own == others, f"lag of {group}: {own}, confluent-kafka says {others}"
    return own


def without_groups(command):
    assert "There are no groups" in command.run("group list")
    assert command.json("group list") == []
    assert "There are no groups" in command.run("group describe --all")
    remedy = "`highwater group list` shows what exists"
    command.refused("group describe nobody", "nobody", remedy)
    command.refused("group delete nobody", "nobody", remedy)
    command.refused("group reset-offsets nobody --topic nothing --to-latest", "no topic")
    command.refused(f"group reset-offsets nobody --topic {TOPIC}:9 --to-latest", "partition 9")
    command.refused(f"group reset-offsets nobody --topic {TOPIC}", "--to-earliest", code=2)
    command.refused("consume nothing --group nobody", "no topic")


def reading_to_the_end(command):
    words = f"consume {TOPIC} --group readers --from-beginning --exit-at-end"
    lines = command.run(words).splitlines()
    assert len(lines) == RECORDS * 10, f"{len(lines)} records came"
    assert all(lag == 0 for _, _, lag in agree(command, "readers").values())
    produce(command.bootstrap, 1)
    own = agree(command, "readers")
    assert [own[p][2] for p in range(PARTITIONS)] == [1, 2, 3, 4], own
    # Goes on where it stopped, and commits only what it printed.
    lines = command.run(f"consume {TOPIC} --group readers --max-records 3").splitlines()
    assert len(lines) == 3, lines
    assert sum(lag for _, _, lag in agree(command, "readers").values()) == 7
    (group,) = command.json("group list")
    assert (group["group"], group["state"]) == ("readers", "Empty"), group
    assert command.json("group list --state Stable") == []
    assert "There are no members" in command.run("group describe readers --members")
    (state,) = command.json("group describe readers --state")
    assert (state["state"], state["members"]) == ("Empty", 0), state


def a_member_that_printed_nothing_commits_its_start(command):
    member = command.member("curious", start=())
    until(lambda: [len(p) for p in command.members("curious").values()] == [4], "it has all")

    def lags():
        return [row["lag"] for row in command.json("group describe curious")]

    until(lambda: lags() == [0] * PARTITIONS, "it has committed the end of each partition")
    stop(member)
    assert lags() == [0] * PARTITIONS
    command.run("group delete curious --yes")


def members_come_and_go(command):
    first, everything = command.member("team"), set(range(PARTITIONS))
    until(lambda: list(command.members("team").values()) == [everything], "one has all")
    second = command.member("team")

    def is_shared():
        parts = list(command.members("team").values())
        return len(parts) == 2 and all(len(part) == 2 for part in parts)

    until(is_shared, "two have half each")
    until(lambda: all(lag == 0 for *_, lag in lags(command, "team").values()), "all is committed")
    agree(command, "team")
    command.refused("group delete team --yes", "has members", "--members")
    command.refused(f"group reset-offsets team --topic {TOPIC} --to-earliest", "2 members")
    command.refused(f"group delete-offsets team --topic {TOPIC} --yes", "--members")
    stop(second)
    until(lambda: list(command.members("team").values()) == [everything], "one has all again")
    stop(first)
    until(lambda: command.json("group describe team --state")[0]["state"] == "Empty", "it is empty")


def a_static_member_crashes(command):
    words = ("--instance-id", "one")
    member = command.member("static", *words)
    until(lambda: [len(p) for p in command.members("static").values()] == [4], "it has all")
    (row,) = command.json("group describe static --members")
    assert row["instance_id"] == "one", row
    member.kill()
    member.wait()
    assert len(command.members("static")) == 1, "it is expected back within its session"
    again = command.member("static", *words)
    until(lambda: (
        [len(p) for p in command.members("static").values()] == [4]
        and row["consumer_id"] not in command.members("static")
    ), "its successor has all")
    stop(again)


def resets(command, directory):
    ends = {p: RECORDS * (p + 1) + p + 1 for p in range(PARTITIONS)}
    listed = directory / "offsets.csv"
    listed.write_text("".join(f"{TOPIC},{p},{p + 2}\n" for p in range(PARTITIONS)))
    begin, head = dict.fromkeys(ends, 0), f"group reset-offsets readers --topic {TOPIC}"
    for words, wanted in (
        (f"{head} --to-earliest", begin),
        (f"{head} --to-latest", ends),
        (f"{head} --shift-by -5", {p: end - 5 for p, end in ends.items()}),
        (f"{head} --to-offset 1000", ends),
        (f"{head} --by-duration 1h", begin),
        (f"{head} --to-datetime 2100-01-01T00:00:00Z", ends),
        (f"group reset-offsets readers --from-file {listed}", {p: p + 2 for p in ends}),
    ):
        before = lags(command, "readers")
        shown = command.json(f"{words} --dry-run")
        new = {row["partition"]: row["new_offset"] for row in shown["partitions"]}
        assert (new, shown["executed"]) == (wanted, False), f"{words}: {shown}"
        assert lags(command, "readers") == before, f"{words} --dry-run changed something"
        assert "Nothing was changed" in command.run(words)
        assert command.json(f"{words} --execute")["executed"] is True
        after = {p: current for p, (current, *_) in agree(command, "readers").items()}
        assert after == wanted, f"{words}: {after}"
    command.run(f"{head}:1,2 --to-offset 0 --execute")
    assert [lags(command, "readers")[p][0] for p in range(PARTITIONS)] == [2, 0, 0, 5]


def deletions(command):
    deleted = command.json(f"group delete-offsets readers --topic {TOPIC}:0 --yes")["deleted"]
    assert deleted == [{"partition": 0, "topic": TOPIC}], deleted
    assert sorted(agree(command, "readers")) == [1, 2, 3]
    assert command.json("group delete readers team --yes")["deleted"] == ["readers", "team"]
    command.refused("group describe readers", "no group")


def broker_away(command, broker):
    """A member waits for its broker; commands say that there is none."""
    member = command.member("patient")
    until(lambda: [len(p) for p in command.members("patient").values()] == [4], "it has all")
    broker.kill()
    command.refused("group list", "cannot connect", "start the broker")
    broker.start_again()
    produce(command.bootstrap, 1)
    until(lambda: all(lag == 0 for *_, lag in lags(command, "patient").values()), "it reads on")
    agree(command, "patient")
    stop(member)


def test_group_commands(args, directory):
    """Every step in order: each goes on from what the one before it left."""
    with (
        running(args, sets=["group_initial_rebalance_delay_ms=0"]) as broker,
        contextlib.closing(Command(broker)) as command,
    ):
        command.run(f"topic create {TOPIC} --partitions {PARTITIONS}")
        produce(command.bootstrap, RECORDS)

        without_groups(command)
        reading_to_the_end(command)
        a_member_that_printed_nothing_commits_its_start(command)
        members_come_and_go(command)
        a_static_member_crashes(command)
        resets(command, directory)
        deletions(command)
        broker_away(command, broker)
