"""`highwater bench` leaves existing topics alone, and its report and exit code tell the truth."""

import json

import pytest

from kit import commands
from kit.checks import running
from kit.procedures import command

pytestmark = pytest.mark.middle

SHORT = ("--quiet", "--seconds=0.5", "--warm-up-seconds=0")


def bench(node, *words, code=0):
    return command(node, "bench", *words, *SHORT, code=code)


def fields(node, topic, form):
    return command(node, "consume", topic, "-o", ":end", "-f", f"{form}\n").splitlines()


def produce(node, *words, lines):
    commands.output(node.binary, "produce", *words, address=node.address, stdin="\n".join(lines))


def test_an_existing_topic_is_filled_only_on_request(args):
    with running(args) as node:
        command(node, "topic", "create", "orders", "--partitions=1")
        assert "no record was measured" in bench(node, "consume", "--topic=orders", code=1)

        produce(node, "orders", lines=["a", "b"])
        command(node, "bench", "consume", "--topic=orders", "-q", "--warm-up-seconds=0", "-s3")
        assert fields(node, "orders", "%s") == ["a", "b"]

        command(node, "bench", "consume", "--topic=orders", "--fill-mb=1", "-q", "-s3")
        assert len(fields(node, "orders", "%o")) == 1024


def test_a_missed_bound_and_an_empty_run_fail(args):
    with running(args) as node:
        bench(node, "produce", "--rate=100", "--p99-bound-ms=60000")
        said = bench(node, "produce", "--rate=100", "--p99-bound-ms=0.001", code=1)
        assert "--p99-bound-ms is 0.001" in said

        words = ("bench", "produce", "--ladder", "--rate-from=4", "--p99-bound-ms=0.001", *SHORT)
        ladder = commands.run(node.binary, *words, address=node.address)
        assert ladder.returncode == 1
        assert ladder.stdout.startswith("None of 3 rates was held.")

        assert "no record was measured" in bench(node, "end-to-end", "--connections=0", code=1)


def test_a_ladder_of_bursts_sends_whole_bursts(args):
    with running(args) as node:
        # Of 160 records that the rate stands for, 200 are due.
        rates = ("--rate-from=320", "--rate-to=320", "--p99-bound-ms=60000")
        words = ("bench", "burst", "--ladder", *rates, "--json", *SHORT)
        # Whether the rate holds depends on the machine, so only this rate's run counts.
        runs = json.loads(commands.run(node.binary, *words, address=node.address).stdout)["runs"]
        assert runs[-1]["series"][0]["latency"]["samples"] == 200


def test_a_report_has_the_setup_that_was_measured(args, directory):
    with running(args) as node:
        command(node, "topic", "create", "ticks", "--config=segment.bytes=55555555")
        words = ("produce", "--topic=ticks", "--topic-config=segment.bytes=77777777", "--json")
        report = json.loads(bench(node, *words))
        settings = {it["name"]: it["value"] for it in report["settings"]}
        assert settings["topic configuration"] == "segment.bytes=55555555"

        bench(node, "produce", "--report-dir", directory)
        assert "differs" not in bench(node, "produce", "--baseline", directory)
        compared = bench(node, "produce", "--acks=1", "--baseline", directory)
        title, _, *differences = compared.partition("\n\n")[0].splitlines()
        assert ("differs" in title, [it.split()[0] for it in differences]) == (True, ["acks"])


def test_a_replay_places_keys_as_produce_does(args, directory):
    lines = [json.dumps({"key": f"S{it}", "value": "1", "timestamp": it}) for it in range(100)]
    day = directory / "day.json"
    day.write_text("\n".join(lines))

    with running(args) as node:
        words = ("replayed", "produced", "--partitions=8", "--config=retention.ms=-1")
        command(node, "topic", "create", *words)
        produce(node, "produced", "--json", lines=lines)
        command(node, "bench", "replay", "-q", "--file", day, "--topic=replayed")

        replayed, produced = (sorted(fields(node, it, "%p %o %k")) for it in words[:2])
        assert replayed == produced
        assert len({it.split()[0] for it in replayed}) == 8
