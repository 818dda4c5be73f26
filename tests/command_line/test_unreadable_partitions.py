"""`consume` ends with the cause where it cannot read a partition."""

import signal
import time
from argparse import Namespace

import pytest

from command_line.shell import ended, on_a_node
from kit.waiting import until

pytestmark = pytest.mark.middle

SMALL = ("offsets_topic_partitions=1",)


def test_a_missing_right_to_read_is_an_error(args: Namespace) -> None:
    with on_a_node(args, (*SMALL, "authorization_mode=audit")) as (shell, _):
        shell.run("highwater topic create t -p 1 && highwater produce t -m secret")
        rights = "highwater acl create --user ANONYMOUS --operation"
        shell.run(f"{rights} describe --topic t && {rights} read --group g --group workers")
        shell.run(f"{rights} alter --cluster")
        shell.run("highwater config set --all-brokers authorization.mode=enforce")

        readers = ("-o beginning", "-o :end", "-o beginning -e", "--tail 1", "--timeout 30s",
                   "-o beginning -e --group g", "--share-group workers")
        for process in [shell.start(f"highwater consume t {flags}") for flags in readers]:
            out, said = ended(process, 1)
            assert not out and "topic authorisation failed" in said, (process.args, said)


def test_a_failed_partition_ends_a_read_to_the_end(args: Namespace) -> None:
    with on_a_node(args, SMALL) as (shell, _):
        shell.run("highwater topic create t -p 2")
        shell.run("for p in 0 1; do seq 5 | highwater produce t -p $p; done")
        shell.run("highwater topic delete-records t -p 1 --before 3 --yes")
        for flags in ("-o 1 --exit-at-end", "-o 1:end"):
            assert "the offset lies outside" in shell.run(f"highwater consume t {flags}", 1)[1]


def test_a_deleted_topic_ends_a_read_that_has_an_end(args: Namespace) -> None:
    with on_a_node(args, SMALL) as (shell, _):
        # More than a reader fetches ahead.
        shell.run("highwater topic create t -p 1")
        shell.run("seq -f %02000g 4000 | highwater produce t")

        readers = ("-o :end", "-o beginning -e", "--tail 3999", "-o :end --timeout 30s",
                   "-o beginning -e -g g", "-o beginning -e -g h --group-protocol consumer",
                   "--from-beginning -e --share-group workers")
        paused = "(head -n1 > read-$$; until [ -e deleted ]; do sleep 0.1; done; cat > /dev/null)"
        started = [shell.start(f"highwater consume t {flags} | {paused}") for flags in readers]
        until(lambda: sum(it.stat().st_size > 0 for it in shell.directory.glob("read-*"))
              == len(readers), "every reader has begun")
        shell.run("highwater topic delete t --yes && touch deleted")

        for process in started:
            assert 'topic "t" was deleted while it was read' in ended(process, 1)[1], process.args


def test_a_frozen_broker_fails_a_timeout(args: Namespace) -> None:
    with on_a_node(args, SMALL) as (shell, broker):
        shell.run("highwater topic create t -p 1 && highwater produce t -m first")
        readers = ("", "--group g", "--share-group workers")
        started = [shell.start(f"highwater consume t --from-beginning --timeout 8s {flags}")
                   for flags in readers]
        for process in started:
            assert process.stdout.readline() == b"first\n"

        broker.process.send_signal(signal.SIGSTOP)
        try:
            for process in started:
                assert "no response" in ended(process, 1)[1], process.args
        finally:
            broker.process.send_signal(signal.SIGCONT)


def test_new_topics_are_found_beside_others_that_cannot_be_read(args: Namespace) -> None:
    with on_a_node(args, SMALL) as (shell, _):
        shell.run("highwater topic create a1 gone -p 2 && highwater produce a1 -p 1 -m old")
        until_later = f"--until @{int(time.time()) + 3600}"
        readers = ("'a*' -p 1", "'a*' gone", f"'a*' {until_later}")
        started = [shell.start(f"highwater consume {it} -o beginning -n 2") for it in readers]
        for process in started:
            assert process.stdout.readline() == b"old\n"

        shell.run("highwater topic delete gone --yes && highwater topic create a2 -p 1")
        shell.run("highwater topic create a3 -p 2 && highwater produce a3 -p 1 -m new")
        assert [ended(process)[0] for process in started] == ["new\n"] * len(readers)
