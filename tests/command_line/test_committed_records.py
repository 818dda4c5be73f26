"""Commands show committed records, and end beside an open transaction."""

import contextlib
from argparse import Namespace
from collections.abc import Iterator

import pytest

from command_line.shell import Shell, ended, on_a_node
from kit.transactions import Producer, stable
from kit.waiting import until

pytestmark = pytest.mark.middle

SMALL = ("offsets_topic_partitions=1", "transaction_state_log_num_partitions=1")
RANGES = ("-o :end", "-o 0:5", "-o @1h:0s", "-o beginning -e", "--tail 9", "--latest-per-key")
OPEN = "t-0 has an open transaction at offset 4"


@contextlib.contextmanager
def after_an_abort(args: Namespace) -> Iterator[tuple[Shell, Producer]]:
    """Topic t has a committed and then an aborted value of the key a, in four offsets."""
    with on_a_node(args, SMALL) as (shell, broker):
        shell.run("highwater topic create t copy -p 1")
        producer = Producer(broker.address, "writer", "t", is_v2=True)
        assert producer.init() == 0
        for value, commits in (("a-committed", True), ("a-aborted", False)):
            assert (producer.send(value), producer.end(commits)) == (0, 0)
        until(lambda: stable(broker.address, "t").end == 4, "the last marker is written")
        yield shell, producer


def read_all(shell: Shell, ranges: tuple[str, ...], code: int) -> list[tuple[str, str]]:
    """Runs the commands side by side, because each waits for the transaction."""
    started = [shell.start(f"highwater consume t -f '%s\\n' {flags}") for flags in ranges]
    return [ended(process, code) for process in started]


def test_aborted_records_are_shown_only_on_request(args: Namespace) -> None:
    with after_an_abort(args) as (shell, _):
        ranges = ("-o :end", "--tail 1", "--latest-per-key", "--pace=100", "-o beginning -e -g g")
        assert read_all(shell, ranges, 0) == [("a-committed\n", "")] * len(ranges)

        shell.run("highwater consume t -o :end --json | highwater produce copy --json")
        for topic, values in (("copy", ["a-committed"]), ("t", ["a-committed", "a-aborted"])):
            for flag in ("--isolation-level ", "-X isolation.level="):
                line = f"highwater consume {topic} -o :end {flag}read_uncommitted"
                assert shell.output(line).split() == values, line


def test_a_range_ends_beside_an_open_transaction_and_names_it(args: Namespace) -> None:
    with after_an_abort(args) as (shell, producer):
        assert producer.send("a-open") == 0
        for out, said in read_all(shell, (*RANGES, "-o beginning --timeout 1s"), 0):
            assert out == "a-committed\n" and f"{OPEN}, so offsets 4 to 4 are" in said, (out, said)


def test_a_range_fails_if_committed_records_wait_behind_a_transaction(args: Namespace) -> None:
    with after_an_abort(args) as (shell, producer):
        assert producer.send("a-open") == 0
        shell.run("highwater produce t -m behind")
        ranges = tuple(flags for flags in RANGES if flags != "-o 0:5")
        for out, said in read_all(shell, ranges, 1):
            assert out == "a-committed\n" and OPEN in said and "incomplete" in said, (out, said)


def test_a_group_ends_before_an_open_transaction_and_resumes_there(args: Namespace) -> None:
    with after_an_abort(args) as (shell, producer):
        assert producer.send("a-open") == 0
        shell.run("highwater group config workers share.isolation.level=read_committed")
        readers = ("--from-beginning -e --group g", "--from-beginning -e --share-group workers")
        for out, said in read_all(shell, readers, 0):
            assert out == "a-committed\n" and OPEN in said, (out, said)

        assert producer.end(True) == 0
        until(lambda: stable(producer.address, "t").end == 6, "the marker is written")
        assert read_all(shell, readers, 0) == [("a-open\n", "")] * 2


def test_a_transaction_that_ends_in_time_is_part_of_the_range(args: Namespace) -> None:
    with after_an_abort(args) as (shell, producer):
        assert producer.send("a-late") == 0
        ranges = ("-o :end --timeout 50s", "-o beginning -e --timeout 50s", "-o beginning -n 2")
        started = [shell.start(f"highwater consume t {flags}") for flags in ranges]
        assert OPEN.encode() in started[-1].stderr.readline()

        assert producer.end(True) == 0
        for process in started:
            assert ended(process) == ("a-committed\na-late\n", ""), process.args
