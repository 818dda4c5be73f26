"""`highwater bench run` makes the load that a file describes, and leaves nothing behind."""

import json
import signal
from collections import Counter
from pathlib import Path

import pytest

from clients import either_broker
from command_line.shell import ended, on_a_node
from kit import commands
from kit.binary import ROOT
from kit.waiting import until

pytestmark = pytest.mark.middle

WORKLOADS = ROOT / "bench-harness/workloads"
EXAMPLES = {
    **{it.stem: [it] for it in sorted(WORKLOADS.glob("*.toml"))},
    "omb": [WORKLOADS / "omb/workload.yaml", "--driver", WORKLOADS / "omb/driver.yaml"],
}
SMALL = ("offsets_topic_partitions=1", "transaction_state_log_num_partitions=1")
RUN = "highwater bench run load.toml -q"


@pytest.fixture(scope="module", params=either_broker.BOTH)
def bootstrap(request, args):
    with either_broker.named(request.param, args.binary) as address:
        yield address


@pytest.mark.xdist_group("workloads")
@pytest.mark.parametrize("example", EXAMPLES)
def test_an_example_delivers_every_record(args, bootstrap, directory, example):
    words = ("bench", "run", *EXAMPLES[example], "--seconds=1.5", "--warm-up-seconds=0.2",
             "--scale=0.01", "--drain-seconds=60", "-q", "-b", bootstrap, "--report-dir", directory)
    done = commands.run(args.binary, *words, limit_s=300)
    assert (directory / "report.html").exists(), done.stderr
    (run,) = json.loads((directory / "report.json").read_text())["runs"]

    # The file's own expectations are about time, which depends on the machine.
    assert all(it["origin"] for it in run["verdicts"]), done.stdout
    assert done.returncode == (not all(it["is_met"] for it in run["verdicts"]))
    checks = [it["checks"] for it in run["series"] if it["checks"]]
    assert checks and all(it["owed"] > 0 for it in checks)
    for listing in ("topic", "group"):
        assert "bench" not in commands.run(args.binary, listing, "list", "-b", bootstrap).stdout


def write(shell, text):
    (shell.directory / "load.toml").write_text(f'warm_up = "0"\n{text}')


def test_records_are_as_the_file_says(args):
    with on_a_node(args, SMALL) as (shell, _):
        shell.run("highwater topic create t twin -p 4 && printf 'A\\r\\nB\\r\\n\\r\\nC' > symbols")
        shell.run("for ms in 0 10 20 390; do echo '{\"value\":\"v\",\"timestamp\":'1700000000$("
                  "printf %03d $ms)'}'; done > day.json")
        write(shell, """
            phase = [{ name = "a", duration = "1s" }, { name = "b", duration = "1s" }]
            topic = [{ name = "t", existing = true, writable = true }]
            [[producer]]
            keys = { file = "symbols", zipf = 2 }
            headers = { venue = "XNYS" }
            size = [{ bytes = 20, weight = 3 }, { bytes = "1KiB", weight = 1 }]
            rate_in = { a = 400, b = { replay = "day.json", speed = 2 } }
            commit_interval = "100ms"
        """)
        phases = shell.json(RUN)["runs"][0]["phases"]
        # The recording takes 260 ms at that speed, so its fourth round has all four records too.
        assert [it["series"][0]["latency"]["samples"] for it in phases] == [400, 16]

        lines = shell.output("highwater consume t -o :end -f '%k %p %S %h\\n'").splitlines()
        keys, _, sizes, headers = map(Counter, zip(*map(str.split, lines), strict=True))
        assert headers == {"venue=XNYS": 1 + 416}
        assert keys["A"] > 2 * (keys["B"] + keys["C"]) and keys["C"] > 0
        assert sizes.keys() == {"20", "1024"} and sizes["20"] > 2 * sizes["1024"]

        shell.run("printf 'A:1\\nB:1\\nC:1\\n' | highwater produce twin -K :")
        placed = set(shell.output("highwater consume twin -o :end -f '%k %p\\n'").splitlines())
        assert {" ".join(it.split()[:2]) for it in lines} == placed


def test_consumers_start_late_pause_and_lag(args):
    with on_a_node(args, SMALL) as (shell, _):
        write(shell, """
            drain = "2s"
            phase = [{ name = "a", duration = "1s" }, { name = "b", duration = "1s" }]
            topic = [{ name = "t" }]
            producer = [{ rate = 100 }]
            consumer = [
                { name = "late", start = "b" },
                { name = "paused", pause = "a" },
                { name = "slow", rate = 5 },
            ]
            expect = [{ series = "slow", errors = inf }]
        """)
        (run,) = json.loads(shell.start(f"{RUN} --json").communicate()[0])["runs"]
        _, late, paused, slow = run["series"]
        assert [it["records"] for it in run["phases"][0]["series"][1:3]] == [0, 0]
        for series in (late, paused):
            assert series["latency"]["max_us"] >= 1e6
            assert series["checks"]["lost"] == 0
        assert slow["checks"]["unread"] > 0 == slow["checks"]["lost"]
        assert all(it["is_met"] for it in run["verdicts"] if it["series"] == "slow")


def test_a_queue_and_a_ladder_wait_for_commits(args):
    with on_a_node(args, SMALL) as (shell, _):
        write(shell, """
            duration = "1500ms"
            topic = [{ name = "t" }]
            producer = [{ rate = 100, commit_interval = "30s" }]
            consumer = [{ group = "share" }]
        """)
        report = shell.json(f"{RUN} --ladder --rate-to 100 --p99-bound-ms 60000")
        assert report["knee"]["rate_per_s"] == 100
        assert report["runs"][0]["series"][1]["latency"]["max_us"] > 1.4e6


def test_ctrl_c_during_the_set_up_leaves_no_group(args):
    with on_a_node(args, (*SMALL, "group_initial_rebalance_delay_ms=8000")) as (shell, _):
        run = shell.start("exec highwater bench end-to-end -q --group classic")
        until(lambda: "Rebalance" in shell.output("highwater group list"), "the member joins")
        run.send_signal(signal.SIGINT)
        ended(run, 130)
        assert "bench" not in shell.output("highwater topic list; highwater group list")


PLAIN = 'duration = "300ms"\ntopic = [{ name = "t" }]\nproducer = [{ rate = 100 }]\n'


def test_expectations_set_the_exit_code(args):
    with on_a_node(args) as (shell, _):
        write(shell, PLAIN + 'expect = [{ p99 = "1m", gap = "1m", max = "100000x" }]')
        assert "pass --baseline, or --no-baseline" in shell.run(RUN, 2)[1]
        shell.run(f"{RUN} --no-baseline --report-dir first && {RUN} --baseline first")

        for missed in ('p50 = "1us"', "rate = 1000", 'gap = "0"', 'max = "0x"'):
            write(shell, PLAIN + f"expect = [{{ {missed} }}]")
            assert "(line 5" in shell.run(f"{RUN} --baseline first", 1)[1]


def test_a_file_that_cannot_run_creates_nothing(args):
    with on_a_node(args) as (shell, _):
        shell.run("highwater topic create live -p 1")
        for topic, code, complaint in (
            ('{ name = "live", existing = true }', 2, "load.toml: line 4: this producer would"),
            ('{ name = "live", partitions = 0 }', 2, "load.toml: line 3: partitions is 0; write"),
            ('{ name = "live" }, { name = "no", existing = true }', 1, 'there is no topic "no"'),
        ):
            write(shell, f'duration = "1s"\ntopic = [{topic}]\n'
                         'producer = [{ topic = "live", rate = 5 }]')
            assert complaint in shell.run(RUN, code)[1]
        assert "bench" not in shell.output("highwater topic list")
        shell.run("highwater consume live -o :end", 3)


def test_ctrl_c_gives_a_report_and_frees_the_disk(args):
    with on_a_node(args, SMALL) as (shell, broker):
        flags = "--rate 40 --record-bytes 500000 -s 3600 --warm-up-seconds 0 --group classic"
        run = shell.start(f"exec highwater bench end-to-end -q --json {flags}")
        until(lambda: "bench" in shell.output("highwater topic list"), "the run has a topic")
        shell.run("highwater consume 'highwater-bench*' --from-beginning -n 60 -f %o")
        run.send_signal(signal.SIGINT)

        (measured,) = json.loads(ended(run, 130)[0])["runs"]
        assert measured["series"][0]["latency"]["samples"] == 40 * measured["measured_s"]
        assert "bench" not in shell.output("highwater topic list; highwater group list")
        kept = Path(broker.data_dir, "quarantine").rglob("*.log")
        assert sum(it.stat().st_blocks * 512 for it in kept) < 1e6
