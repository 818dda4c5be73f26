"""Runs each line of the tables in docs/cli.md, and holds it to its last column."""

import re
from collections import namedtuple

from command_line.shell import Shell, on_a_cluster
from kit import machine
from kit.binary import ROOT
from kit.checks import FAILURES, check
from kit.highwater import Dev

Habit = namedtuple("Habit", "line verb wanted")
CELL_BORDER = re.compile(r"(?<!\\)\|")
OUTCOME = re.compile(r"(prints|shows|stores) `(.*)`|(exits) with (\d+)")
STORED = "highwater consume out -o :end -Z -f '%k=%s '"


def part(heading):
    """The text below a heading, up to the next one."""
    text = (ROOT / "docs" / "cli.md").read_text(encoding="utf-8")
    return text.split(f"# {heading}\n", 1)[1].split("\n#", 1)[0]


def habits(heading):
    """The rows that have a line of ours; the others have to say that there is none."""
    rows = [row for row in part(heading).splitlines() if row.startswith("|")][2:]
    assert rows, f"{heading} has no table"
    for row in rows:
        here, outcome = (cell.strip() for cell in CELL_BORDER.split(row)[2:4])
        if not here.startswith("Not there"):
            found = OUTCOME.fullmatch(outcome)
            assert found, f"no outcome in {row}"
            yield Habit(here.strip("`").replace("\\|", "|"), *filter(None, found.groups()))


def follow(shell, habit, before=""):
    line = before + habit.line
    if habit.verb == "exits":
        assert shell.run(line, int(habit.wanted))[1], "it does not say why"
        return
    out = shell.output(line)
    words = " ".join((shell.output(STORED) if habit.verb == "stores" else out).split())
    is_right = habit.wanted in words if habit.verb == "shows" else habit.wanted == words
    assert is_right, f"{habit.verb} {words!r}, not {habit.wanted!r}"


def follow_all(heading, do):
    """All failures at once."""
    failures, rows = [], list(habits(heading))
    for habit in rows:
        try:
            do(habit)
        except FAILURES as failure:
            failures.append(f"{habit.line}\n      {failure}")
    print(f"    {heading}: {len(rows)} lines")
    assert not failures, "\n    ".join(failures)


def on_new_brokers(args, heading):
    filling = re.search(r"```sh\n(.*?)```", part("Equivalents of other tools"), re.DOTALL)[1]

    def do(habit):
        with machine.directory("habit") as home, Dev(args.binary, "--memory") as broker:
            shell = Shell(args.binary, home, broker.address)
            follow(shell, habit, before=f"set -e; {{ {filling} }} > /dev/null\n")

    follow_all(heading, do)


@check
def habits_of_kcat(args):
    on_new_brokers(args, "kcat")


@check
def habits_of_rpk(args):
    on_new_brokers(args, "rpk")


@check
def habits_of_kafkas_scripts(args):
    on_new_brokers(args, "Kafka's scripts")


@check
def habits_of_nats(args):
    on_new_brokers(args, "nats")


@check
def habits_on_a_cluster(args):
    with on_a_cluster(args) as (shell, _):
        follow_all("On a cluster", lambda habit: follow(shell, habit))
