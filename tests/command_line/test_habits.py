"""Runs each line of habits.tsv, and holds it to its last two columns."""

from collections import namedtuple
from pathlib import Path

import pytest

from command_line.shell import Shell, on_a_cluster
from kit import machine
from kit.checks import FAILURES
from kit.highwater import Dev
from suite import needs

pytestmark = [pytest.mark.gate, pytest.mark.needs(*needs.SHELL_TOOLS)]

Habit = namedtuple("Habit", "line verb wanted")
TABLE = Path(__file__).with_name("habits.tsv")
FILLING = r"""
highwater topic create t out --partitions 1 --config retention.ms=-1
highwater topic create wide --partitions 3
for record in a:one b:two c:three d:four e:five; do
    highwater produce t -K: -m $record -H h=x --timestamp $((ms += 1000))
done
for p in 0 1 2; do highwater produce wide -p $p -m w$p; done
highwater group reset-offsets g --topic t --to-offset 2 --execute
printf 'x\ny\n' > file
broker=$HIGHWATER_BOOTSTRAP_SERVER
"""
STORED = "highwater consume out -o :end -Z -f '%k=%s '"


def habits(tool):
    lines = TABLE.read_text(encoding="utf-8").splitlines()
    rows = [line.split("\t") for line in lines if not line.startswith("#")]
    found = [Habit(*row[2:]) for row in rows if row[0] == tool]
    assert found, f"{TABLE.name} has no row for {tool}"
    assert {it.verb for it in found} <= {"prints", "shows", "stores", "exits"}, tool
    return found


def follow(shell, habit, before=""):
    line = before + habit.line
    if habit.verb == "exits":
        assert shell.run(line, int(habit.wanted))[1], "it does not say why"
        return
    out = shell.output(line)
    words = " ".join((shell.output(STORED) if habit.verb == "stores" else out).split())
    is_right = habit.wanted in words if habit.verb == "shows" else habit.wanted == words
    assert is_right, f"{habit.verb} {words!r}, not {habit.wanted!r}"


def follow_all(tool, do):
    """All failures at once."""
    failures, rows = [], habits(tool)
    for habit in rows:
        try:
            do(habit)
        except FAILURES as failure:
            failures.append(f"{habit.line}\n      {failure}")
    print(f"    {tool}: {len(rows)} lines")
    assert not failures, "\n    ".join(failures)


def on_new_brokers(args, tool):
    def do(habit):
        with machine.directory("habit") as home, Dev(args.binary, "--memory") as broker:
            shell = Shell(args.binary, home, broker.address)
            follow(shell, habit, before=f"set -e; {{ {FILLING} }} > /dev/null\n")

    follow_all(tool, do)


def test_habits_of_kcat(args):
    on_new_brokers(args, "kcat")


def test_habits_of_rpk(args):
    on_new_brokers(args, "rpk")


def test_habits_of_kafkas_scripts(args):
    on_new_brokers(args, "kafka")


def test_habits_of_nats(args):
    on_new_brokers(args, "nats")


def test_habits_on_a_cluster(args):
    with on_a_cluster(args) as (shell, _):
        follow_all("cluster", lambda habit: follow(shell, habit))
