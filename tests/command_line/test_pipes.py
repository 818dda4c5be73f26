"""`produce` and `consume` between other programs: any bytes, many, and all ways to be ended."""

import os
import random
import re
import signal
import subprocess

import pytest

from command_line.shell import ended, on_a_node
from kit.waiting import until
from suite import needs

pytestmark = [pytest.mark.gate, pytest.mark.needs(*needs.SHELL_TOOLS)]

CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
EVERYTHING = r"-o :end -f '%p %o %T %k %s{hex} %h\n'"


def stored(shell, topic):
    return sum(row["offset"] for row in shell.json(f"highwater topic offsets {topic}"))


def said_until(process, words):
    """Reads standard error up to a line with these words."""
    assert any(words in line.decode() for line in process.stderr), f"it never said {words!r}"


def test_binary_data_pass_unchanged(args):
    with on_a_node(args) as (shell, _):
        (shell.directory / "bytes").write_bytes(random.Random(args.seed).randbytes(900_000))
        shell.run("highwater topic create whole lines nul json -p 1")
        shell.run("highwater produce whole bytes")
        shell.run("highwater consume whole -o :end -f %s | cmp - bytes")
        shell.run("{ cat bytes; echo; } | tee ended | highwater produce lines")
        shell.run("highwater consume lines -o :end | cmp - ended")
        shell.run(r"{ cat bytes; printf '\0'; } | tee ended | highwater produce nul -0")
        shell.run("highwater consume nul -o :end -0 | cmp - ended")
        shell.run("highwater consume nul -o :end --json | highwater produce json --json")
        shell.run("highwater consume json -o :end -0 | cmp - ended")


def test_json_may_have_blank_lines_and_come_from_windows(args):
    with on_a_node(args) as (shell, _):
        text = '\ufeff{"value": "a"}\r\n\r\n{"value": "b"}\r\n \nwrong\n'
        (shell.directory / "file").write_bytes(text.encode())
        shell.run("highwater topic create t -p 1; highwater produce t --json -n 2 file")
        assert shell.output("highwater consume t -o :end") == "a\nb\n"
        assert "line 5: no JSON" in shell.run("highwater produce t --json file", code=1)[1]


def test_a_million_lines_come_back_in_order_and_nothing_is_said(args):
    with on_a_node(args) as (shell, _):
        shell.run("highwater topic create many -p 1")
        assert shell.run("seq 1000000 | highwater produce many") == ("", "")
        assert shell.run("highwater consume many -o :end | cmp - <(seq 1000000)") == ("", "")


def test_a_raw_copy_has_the_same_records_batches_and_offsets(args):
    with on_a_node(args) as (shell, _):
        shell.run("highwater topic create old new cut -p 2")
        for codec in CODECS:
            shell.run(f"seq -f %g:value 5000 | highwater produce old -K: -H c={codec} -z {codec}")
        shell.run("highwater consume old -o :end --raw | highwater produce new --raw")

        def read(topic):
            return sorted(shell.output(f"highwater consume {topic} {EVERYTHING}").splitlines())

        def sizes(topic):
            partitions = shell.json(f"highwater topic describe {topic}")["partitions"]
            return [partition["size_bytes"] for partition in partitions]

        assert len(read("old")) == 25_000 and read("new") == read("old")
        assert sizes("new") == sizes("old"), "batches were packed anew"
        shell.run("highwater topic delete-records old --before 3001 --yes")
        copy = "highwater consume old -o :end --raw | highwater produce cut --raw --keep-offsets"
        shell.run(copy)
        assert read("cut") == read("old")
        assert "would give offset" in shell.run(copy, 1)[1]
        assert "middle" in shell.run(
            "highwater consume old -o :end --raw | head -c 100 | highwater produce new --raw", 1)[1]


def test_a_reader_that_leaves_ends_the_command_quietly(args):
    with on_a_node(args) as (shell, _):
        shell.run("highwater topic create many one -p 1; seq 200000 | highwater produce many")
        shell.run("highwater produce one -m 1")
        for topic in ("many", "one", "one --group g"):
            assert shell.run(f"highwater consume {topic} -o beginning | head -1") == ("1\n", "")
        assert shell.run("highwater topic list --watch=100ms | head -1")[1] == ""
        # The input cannot be had again, so it is delivered all the same.
        assert shell.run("seq 200000 | highwater produce one --report | head -1")[1] == ""
        assert stored(shell, "one") == 200_001


def test_an_output_that_cannot_be_written_is_an_error_and_commits_nothing(args):
    with on_a_node(args) as (shell, _):
        shell.run("highwater topic create t -p 1; seq 10 | highwater produce t")
        for words in (
            "consume t -o :end", "consume t -g g -o beginning -e", "topic list", "top -d 200ms",
            "topic describe t --json", "produce t -m 11 --report", "completions bash",
        ):
            said = shell.run(f"highwater {words} > /dev/full", 1)[1]
            assert "No space left" in said, f"{words}: {said}"
        assert shell.output("highwater consume t -g g -o beginning -n 1") == "1\n"


def test_a_consumer_with_a_closed_output_fails_and_commits_nothing(args):
    with on_a_node(args) as (shell, _):
        shell.run("highwater topic create t -p 1 >&-")
        shell.run("seq 10 | highwater produce t >&-")

        said = shell.run("highwater consume t -g g -o beginning -e >&-", 1)[1]
        assert "cannot write" in said
        assert shell.output("highwater consume t -g g -o beginning -n 1") == "1\n"

        # This discards records on purpose, with the descriptor that Rust's runtime substitutes.
        shell.run("highwater consume t -g g -n 1 1<>/dev/null")
        assert shell.output("highwater consume t -g g -n 1") == "3\n"


def test_after_ctrl_c_produce_says_what_it_has_delivered(args):
    with on_a_node(args) as (shell, _):
        shell.run("highwater topic create t -p 1")
        producer = shell.start("exec highwater produce t < <(seq 1000000000)")
        until(lambda: stored(shell, "t"), "records come")
        os.killpg(producer.pid, signal.SIGINT)
        said = ended(producer, 130)[1]
        count = int(re.search(r"([\d,]+) records? delivered", said)[1].replace(",", ""))
        shell.run(f"highwater consume t -o :end | cmp - <(seq {count})")


def test_after_ctrl_c_a_member_has_committed_what_it_has_printed(args):
    with on_a_node(args) as (shell, _):
        shell.run("highwater topic create t -p 1; seq 1000000 | highwater produce t")
        member = shell.start("exec highwater consume t -g g -o beginning", bufsize=0)
        first = member.stdout.read(1).decode()
        member.send_signal(signal.SIGINT)
        printed = (first + ended(member)[0]).splitlines()
        (row,) = shell.json("highwater group describe g")
        assert 0 < row["current_offset"] == len(printed) == int(printed[-1]) < 1_000_000, row
        assert row["consumer_id"] is None, "it has not left its group"


def test_a_broker_that_goes_away_and_comes_back_loses_and_doubles_nothing(args):
    with on_a_node(args) as (shell, broker):
        shell.run("highwater topic create t -p 1")
        consumer = shell.start("exec highwater consume t -o beginning -n 200000 > read")
        producer = shell.start("exec highwater produce t", stdin=subprocess.PIPE)
        lines = [b"%d\n" % number for number in range(1, 200_001)]
        producer.stdin.write(b"".join(lines[:150_000]))
        until(lambda: (shell.directory / "read").stat().st_size, "the first are read")
        producer.stdin.write(b"".join(lines[150_000:199_000]))
        broker.kill()
        producer.stdin.write(b"".join(lines[199_000:]))
        producer.stdin.flush()
        for process in (producer, consumer):
            said_until(process, "waiting")
        broker.start_again()
        ended(producer)
        ended(consumer)
        shell.run("seq 200000 | cmp - read")
        assert stored(shell, "t") == 200_000


def test_a_broker_that_stays_away_is_an_error(args):
    with on_a_node(args) as (shell, broker):
        shell.run("highwater topic create t -p 1")
        producer = shell.start("exec highwater produce t --timeout 1s", stdin=subprocess.PIPE)
        consumer = shell.start("exec highwater consume t -o beginning --timeout 3s")
        producer.stdin.write(b"first\n")
        producer.stdin.flush()
        assert consumer.stdout.readline() == b"first\n"
        broker.kill()
        producer.stdin.write(b"second\n")
        assert "not delivered" in ended(producer, 1)[1]
        assert broker.address in ended(consumer, 1)[1]
