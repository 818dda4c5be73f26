"""`bench replay` and `consume --pace`: what is sent, in which order, and never too early.

`perf/run pace` measures how late.
"""

import json
import signal
import subprocess
import time
from argparse import Namespace
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import pytest

from kit import commands
from kit.checks import running
from kit.highwater import Highwater
from kit.procedures import command
from kit.waiting import until

pytestmark = pytest.mark.middle

FIRST_MS, RECORDS = 1_767_225_600_000, 3000
KEPT = "--topic-config=retention.ms=-1"


def fill(node: Highwater) -> None:
    """One record a millisecond, a partition after the other. The header has twice that pace."""
    command(node, "topic", "create", "day", "--partitions=4", "--config=retention.ms=-1")
    records = (json.dumps({
        "partition": n % 3, "key": str(n), "value": f"{n:500}" if n % 7 else None,
        "timestamp": FIRST_MS + n, "headers": {"us": str(FIRST_MS * 1000 + 500 * n)},
    }) for n in sorted(range(RECORDS), key=lambda n: n % 3))
    commands.output(node.binary, "produce", "day", "--json", "-z", "lz4", address=node.address,
                    stdin="\n".join(records))


def replay(node: Highwater, *words: object) -> Any:
    return json.loads(command(node, "bench", "replay", "--json", "--quiet", *words))["runs"][0]


def contents(node: Highwater, topic: str, fields: str = "%p %o %k %S %s %h %T") -> list[str]:
    return sorted(command(node, "consume", topic, "-o", ":end", "-f", f"{fields}\n").splitlines())


def test_a_topic_and_its_saved_files_are_replayed_whole(args: Namespace, directory: Path) -> None:
    with (running(args, sets=["transaction_state_log_num_partitions=1"]) as source,
          running(args) as target):
        fill(source)
        expected = contents(source, "day")
        commands.output(args.binary, "produce", "day", "--json", "--transactional-id=aborted",
                        stdin='{"value": "v"} ?', address=source.address, code=1)
        every = command(source, "consume", "day", "-o:end", "--isolation-level=read_uncommitted",
                        "-f%o\n")
        assert len(every.split()) == RECORDS + 1
        flags = {"day": ["--source-topic=day", f"--source-bootstrap-server={source.address}"]}
        for form in ("raw", "json"):
            words = f"consume day -o :end --{form}"
            (directory / form).write_bytes(
                subprocess.check_output([args.binary, *words.split(), "-b", source.address]))
            flags[form] = [f"--file={directory / form}"]
        for name, own in flags.items():
            found = replay(target, *own, "--topic", name, "--speed=10", "--keep-timestamps", KEPT,
                           "--report-dir", directory)
            assert contents(target, name) == expected, name
            assert found["replay"]["offered"][0]["peaks_per_s"] == [10_000] * 3 + [RECORDS], found
            assert found["measured_s"] > 0.299 and not found["replay"]["out_of_order"], found
        assert "Offered rate" in (directory / "report.html").read_text()
        (directory / "raw").write_bytes((directory / "raw").read_bytes()[:1000])
        assert "middle of a batch" in command(target, "bench", "replay", *flags["raw"], code=1)


def test_a_range_follows_the_times_of_a_header(args: Namespace) -> None:
    with running(args) as node:
        fill(node)
        span = (f"--offset=@{FIRST_MS + 1000}:{FIRST_MS + 1200}", "--time-header=us")
        began_ms = int(time.time() * 1000)
        found = replay(node, "--source-topic=day", *span, "--speed=0.5", "--topic=part")
        assert found["rate_target_per_s"] == 1000, found
        rows = [tuple(map(int, it.split())) for it in contents(node, "part", "%k %T")]
        assert [key for key, _ in rows] == [*range(1000, 1200)]
        assert all(at_ms >= began_ms + key - 1000 for key, at_ms in rows), rows
        began = time.monotonic()
        printed = command(node, "consume", "day", *span, "--pace=0.2", "-f", "%k ")
        assert time.monotonic() - began > 0.49
        assert [*map(int, printed.split())] == [*range(1000, 1200)]


def test_mistakes_send_nothing(args: Namespace) -> None:
    with running(args) as node:
        fill(node)
        command(node, "topic", "create", "small")
        for flag, code, words in (
            ("--topic=day", 1, "both the source"), ("--topic=small", 1, "has 4 partitions"),
            ("--speed=0", 2, "0.1 to 100"), ("--time-header=ns", 2, '"ns"'),
            ("--partition=3", 3, "no record"),
        ):
            assert words in command(node, "bench", "replay", "--source-topic=day", flag, code=code)
        assert len(contents(node, "day")) == RECORDS


def test_an_interrupted_replay_reports_and_removes_its_topic(args: Namespace) -> None:
    with running(args) as node:
        fill(node)
        words = f"bench replay --source-topic=day --speed=0.1 --json --quiet -b {node.address}"
        with subprocess.Popen([args.binary, *words.split()], stdout=subprocess.PIPE) as process:
            until(lambda: "highwater-bench" in command(node, "topic", "list"), "it has a topic")
            command(node, "consume", "highwater-bench*", "--from-beginning", "-n1")
            process.send_signal(signal.SIGINT)
            (series,) = json.loads(process.communicate()[0])["runs"][0]["series"]
        assert process.returncode == 130 and 0 < series["records"] < RECORDS, series
        assert "highwater-bench" not in command(node, "topic", "list")


def store(node: Highwater, topic: str, times: Iterable[int]) -> None:
    """Each value is its timestamp, in milliseconds after the first."""
    command(node, "topic", "create", topic, "--config=retention.ms=-1")
    records = "".join(json.dumps({"timestamp": FIRST_MS + it, "value": it}) for it in times)
    commands.output(node.binary, "produce", topic, "--json", address=node.address, stdin=records)


def test_wrong_clocks_neither_start_nor_end_a_range(args: Namespace) -> None:
    with running(args) as node:
        store(node, "day", (it + 600_000 * (it in (5, 150)) for it in range(20_000)))
        span = f"--offset=@{FIRST_MS + 100}:{FIRST_MS + 200}"
        expected = [str(it) for it in range(100, 200) if it != 150]

        read = commands.run(args.binary, "consume", "day", span, address=node.address)
        assert read.stdout.split() == expected and "out of order" in read.stderr
        replay(node, "--source-topic=day", span, "--topic=copy")
        assert contents(node, "copy", "%s") == expected


def test_a_few_large_records_from_the_future_do_not_end_a_range(args: Namespace) -> None:
    with running(args) as node:
        store(node, "day", [0])
        records = [*3 * [(600_000, "x" * 750_000)], (100, "100")]
        text = "".join(json.dumps({"timestamp": FIRST_MS + at, "value": it}) for at, it in records)
        commands.output(args.binary, "produce", "day", "--json", address=node.address, stdin=text)

        span = f"--offset=@{FIRST_MS}:{FIRST_MS + 200}"
        read = commands.run(args.binary, "consume", "day", span, address=node.address)
        assert read.stdout.split() == ["0", "100"]


def test_topics_are_merged_by_time_into_their_own_targets(args: Namespace) -> None:
    with running(args) as node:
        store(node, "quotes", [0, 300])
        store(node, "trades", [150])
        found = replay(node, "--source-topic=trades,quotes", "--topic-prefix=test-")
        assert not found["replay"]["out_of_order"]
        assert contents(node, "test-quotes", "%s") == ["0", "300"]
        assert contents(node, "test-trades", "%s") == ["150"]

        onto_itself = ("bench", "replay", "--source-topic=trades,quotes", "--topic-prefix=")
        assert "both the source and the target" in command(node, *onto_itself, code=1)


def test_records_that_the_target_rejects_are_a_failure(args: Namespace) -> None:
    with running(args) as node:
        store(node, "day", range(20))
        # A compacted topic takes no record without a key.
        target = ("--quiet", "--topic-config=cleanup.policy=compact")
        said = command(node, "bench", "replay", "--source-topic=day", *target, code=1)
        assert "20 of 20 records were not delivered" in said
        load = ("bench", "produce", "--rate=100", "--seconds=1", "--warm-up-seconds=0")
        assert "no key" in command(node, *load, *target, code=1)
