"""A command counts what it loses, and needs --accept-loss for a loss that it does not name."""

import json
import os
import pty
import time
from functools import partial
from pathlib import Path

import pytest

from command_line.shell import ended, on_a_cluster, on_a_node
from command_line.test_safeguards import SMALL, answer
from kit.procedures import place_topic, wait_until_whole
from kit.waiting import until

RECORDS = 40
# Each deletes all records of `t`, whose timestamps are 30 days old.
SIDE_EFFECTS = (
    "config unset t retention.ms",
    "config set 't*' retention.ms=1h",
    "config set t cleanup.policy=compact",
    "config set t retention.ms=1h cleanup.policy=compact,delete",
)


def read(shell, topic):
    return shell.output(f"highwater consume {topic} -o :end").split()


def check_settings_need_consent(shell):
    shell.run("highwater topic create t -p 1 -c retention.ms=-1; highwater topic create plain -p 1")
    shell.run(f"seq {RECORDS} | highwater produce t --timestamp 30d")
    shell.run(f"seq {RECORDS} | highwater produce plain")
    before = shell.output("highwater config describe t plain")

    for change in (*SIDE_EFFECTS, "config set --all-brokers log.retention.ms=1"):
        assert shell.json(f"highwater {change} --dry-run")["deletes"]["records"] == RECORDS, change
        for flag in ("", "--yes"):
            out, said = shell.run(f"highwater {change} {flag}", code=1)
            assert not out and f"{RECORDS} records" in said and "--accept-loss" in said, said
    assert shell.output("highwater config describe t plain") == before
    assert len(read(shell, "t")) == RECORDS

    # A change that deletes nothing, and a limit for a named topic, need no flag.
    shell.run("highwater config set 't*' retention.ms=60d")
    assert f"{RECORDS} records" in shell.run("highwater config set plain retention.ms=1")[1]
    shell.run("highwater config unset t retention.ms --accept-loss")
    assert "retention.ms" not in shell.output("highwater config describe t")


@pytest.mark.middle
def test_a_setting_that_deletes_as_a_side_effect_needs_consent(args):
    with on_a_node(args, SMALL) as (shell, _):
        check_settings_need_consent(shell)


@pytest.mark.gate
def test_a_setting_needs_consent_on_three_nodes(args):
    with on_a_cluster(args) as (shell, _):
        check_settings_need_consent(shell)


@pytest.mark.middle
def test_an_answer_on_a_terminal_accepts_the_count(args):
    with on_a_node(args, SMALL) as (shell, _):
        shell.run("highwater topic create t -p 1 -c retention.ms=-1")
        shell.run(f"seq {RECORDS} | highwater produce t --timestamp 30d")
        # The command asks only if standard error is a terminal too.
        unset = "highwater config unset t retention.ms 2>&0"
        answer(shell, unset, "n", code=1)
        assert "retention.ms" in shell.output("highwater config describe t")
        answer(shell, unset, "y", code=0)
        assert "retention.ms" not in shell.output("highwater config describe t")


@pytest.mark.middle
def test_group_commands_count_offsets_and_records(args):
    with on_a_node(args, SMALL) as (shell, _):
        shell.run("highwater topic create a b -p 1")
        shell.run("seq 40 | highwater produce a; seq 20 | highwater produce b")
        reset = "highwater group reset-offsets g --topic a --topic b"
        shell.run(f"{reset} --to-offset 10 --execute")
        shell.run("highwater group reset-offsets q --share --topic a --to-offset 35 --execute")

        assert shell.json(f"{reset} --to-earliest")["skipped_records"] == 0
        assert "skips 40 records" in shell.run(f"{reset} --to-latest")[1]
        plan = shell.json("highwater group delete g q --dry-run")
        assert plan["deletes"] == {"offsets": 3, "lag": 45}, plan
        plan = shell.json("highwater group delete-offsets g --topic b --dry-run")
        assert plan["deletes"] == {"offsets": 1, "lag": 10}, plan

        # Records that are deleted already cannot be skipped.
        shell.run("highwater topic delete-records a --before 25")
        assert shell.json(f"{reset} --to-latest")["skipped_records"] == 25
        assert "2 committed offsets" in shell.run("highwater group delete g")[1]


@pytest.mark.middle
def test_an_abort_counts_its_records(args):
    with on_a_node(args, SMALL) as (shell, _):
        shell.run("highwater topic create t -p 1; seq 5 | highwater produce t")
        shell.start("(seq 7; sleep 60) | highwater produce t --transactional-id open")
        every = "highwater consume t -o :end --isolation-level read_uncommitted"
        until(lambda: len(shell.output(every).split()) == 12, "the transaction has its records")
        said = shell.run("highwater transaction abort open --dry-run")[1]
        assert "up to 7 records in 1 partition" in said, said


@pytest.mark.middle
def test_an_accepted_loss_counts_the_corrupt_records(args):
    with on_a_node(args, SMALL) as (shell, broker):
        shell.run("highwater topic create c -p 1 -c cleanup.policy=compact")
        shell.run("highwater produce c -K: -m a:broken -m b:2 -m c:3 --linger 1s")
        shell.run("highwater produce c -K: -m d:4")
        compact = "highwater topic compact c --accept-loss"
        assert shell.json(f"{compact} --dry-run")["lost_records"] == 0

        broker.stop()
        (segment,) = [it for it in Path(broker.data_dir).glob("topics/c/**/*.log")
                      if b"broken" in it.read_bytes()]
        segment.write_bytes(segment.read_bytes().replace(b"broken", b"BROKEN"))
        broker.start_again()
        shell.run("highwater log scrub")
        until(lambda: shell.json(f"{compact} --dry-run")["lost_records"] == 3, "three are counted")
        assert "3 corrupt records of c-0" in shell.run(compact)[1]
        assert read(shell, "c") == ["4"]


@pytest.mark.gate
def test_an_unclean_election_counts_what_groups_have_read(args):
    with on_a_cluster(args) as (shell, cluster):
        place_topic(cluster, "t", [3, 2])
        shell.run("seq 10 | highwater produce t; highwater consume t -g g --from-beginning -n 10")
        wait_until_whole(cluster)
        cluster[2].stop()
        shell.run("seq 20 | highwater produce t; highwater consume t -g g -n 20")
        # Until its marks say that the records are committed. Otherwise it would truncate them.
        time.sleep(2)
        cluster[3].kill()
        cluster.start_again([2])

        def plan():
            rows = shell.json("highwater partition recover t")["partitions"]
            return [(it["kept_up_to"], it["read_up_to"], it["unavailable_replicas"]) for it in rows]

        until(lambda: plan() == [(10, 30, [3])], "the plan has both offsets")
        said = shell.run("highwater partition recover t --execute --yes", code=1)[1]
        assert "20 records of t-0" in said and "--accept-loss" in said, said
        assert plan() == [(10, 30, [3])], "the partition still has no leader"
        shell.run("highwater partition recover t --execute --accept-loss")
        assert len(read(shell, "t")) == 10

        # The former leader's log is the last copy of those records.
        cluster.start_again([3])
        quarantine = f"highwater log quarantine {{}} {cluster[3].data_dir}"
        until(lambda: "topic=t " in shell.output(quarantine.format("list")), "it is set aside")
        assert "unclean election" in shell.output(quarantine.format("purge") + " --deleted")
        assert "topic=t " in shell.output(quarantine.format("list"))
        shell.run(quarantine.format("purge") + " --all")
        assert "topic=t " not in shell.output(quarantine.format("list"))


@pytest.mark.gate
def test_an_election_of_an_empty_replica_needs_consent(args):
    with on_a_cluster(args) as (shell, cluster):
        place_topic(cluster, "t", [3])
        shell.run("highwater produce t -m lost")
        cluster[3].kill()
        shell.run("highwater partition move t 0 --to 1 --no-wait")

        def reach():
            rows = shell.json("highwater partition recover t")["partitions"]
            return [it["kept_up_to"] for it in rows]

        until(lambda: reach() == [0], "the new replica is there, and is empty")
        said = shell.run("highwater partition recover t --execute", code=1)[1]
        assert "from offset 0 on" in said and "--accept-loss" in said, said
        shell.run("highwater partition recover t --execute --accept-loss")
        cluster.start_again([3])


@pytest.mark.gate
def test_a_purge_removes_the_copy_of_a_moved_replica(args):
    with on_a_cluster(args) as (shell, cluster):
        place_topic(cluster, "t", [3])
        shell.run("highwater produce t -m x; highwater partition move t 0 --to 1")
        listing = f"highwater log quarantine list {cluster[3].data_dir}"
        until(lambda: "reason=moved" in shell.output(listing), "the copy is set aside")
        shell.run(f"highwater log quarantine purge {cluster[3].data_dir} --deleted")
        assert "reason=moved" not in shell.output(listing)


@pytest.mark.middle
def test_json_on_a_terminal_has_no_control_character(args):
    value = "a\u009b2J\u007f\u202eb"
    with on_a_node(args, SMALL) as (shell, _):
        shell.run("highwater topic create t -p 1")
        record = {"key": value, "value": value, "headers": [{"name": value, "value": value}]}
        shell.run(f"highwater produce t --json -m '{json.dumps(record)}'")
        for flag in ("--json", "--pretty"):
            screen, terminal = pty.openpty()
            try:
                ended(shell.start(f"highwater consume t -o :end {flag}", stdout=terminal))
                os.write(terminal, b"\0")
                shown = b"".join(iter(partial(os.read, screen, 1), b"\0"))
            finally:
                os.close(screen)
                os.close(terminal)
            assert shown.isascii() and b"\x7f" not in shown, shown
            assert json.loads(shown).items() >= record.items(), shown
