"""`highwater bench` reports the faults of a broker in their known numbers, on one host or two."""

import json
import re
import signal
import subprocess

import pytest

from command_line.faulty_broker import TOPIC, Faults, FaultyBroker
from command_line.shell import ended, on_a_cluster, on_a_node
from kit import commands
from kit.waiting import until

pytestmark = pytest.mark.middle

RECORDS = 400
LOAD = ("--rate=200", "--seconds=2", "--warm-up-seconds=0", "--record-bytes=16")


def against_mock(args, faults, load=LOAD):
    """The exit code, the message, and the series of the producer and of the consumer."""
    with FaultyBroker(faults) as broker:
        words = ("bench", "end-to-end", "--topic", TOPIC, *load, "--json", "--quiet")
        done = commands.run(args.binary, *words, address=broker.address)
    assert done.stdout, done.stderr
    return done.returncode, done.stderr, *json.loads(done.stdout)["runs"][0]["series"]


@pytest.mark.parametrize(("faults", "found", "complaint"), [
    (Faults(), {}, ""),
    # The last record is among them.
    (Faults(lost=range(50, 401, 50)), {"lost": 8}, "lost is 8"),
    (Faults(repeated=range(70, 401, 70)), {"repeated": 5}, "repeated is 5"),
    (Faults(overtaken=range(90, 400, 90)), {"reordered": 4}, "reordered is 4"),
    (Faults(lost=range(5, 9), repeated=range(20, 23), overtaken=range(30, 32)),
     {"lost": 4, "repeated": 3, "reordered": 2}, "lost is"),
], ids=["none", "lost", "repeated", "reordered", "all"])
def test_faults_are_counted_exactly(args, faults, found, complaint):
    code, said, produced, consumed = against_mock(args, faults)
    clean = {"owed": RECORDS, "lost": 0, "unread": 0, "repeated": 0, "reordered": 0}
    assert consumed["checks"] == clean | found
    assert (produced["latency"]["samples"], produced["errors"]) == (RECORDS, 0)
    assert consumed["latency"]["samples"] == RECORDS - found.get("lost", 0)
    assert (code, complaint in said) == (int(bool(found)), True), said


def test_records_that_vanish_after_they_were_read_are_lost(args):
    code, said, produced, _ = against_mock(args, Faults(forgets_at=300, forgotten=40))
    assert (code, produced["checks"]["lost"]) == (1, 40), said


def test_a_failure_in_the_warm_up_counts(args):
    load = ("--rate=200", "--seconds=0.5", "--warm-up-seconds=1")
    code, said, produced, _ = against_mock(args, Faults(rejected=range(1, 2)), load)
    assert (code, produced["errors"] > 0) == (1, True), said


def test_a_loss_ends_a_ladder(args):
    load = ("--ladder", "--rate-from=200", "--rate-to=200", "--p99-bound-ms=60000", *LOAD[1:])
    code, said, _, consumed = against_mock(args, Faults(lost=range(7, 8)), load)
    assert (code, consumed["checks"]["lost"]) == (1, 1), said


def test_a_stall_that_never_ends_is_a_gap(args):
    load = (*LOAD, "--drain-seconds=0.2")
    code, _, produced, consumed = against_mock(args, Faults(ignores_from=100), load)
    assert (code, produced["longest_gap_us"] > 1.5e6) == (1, True)
    assert consumed["checks"]["lost"] == 0


# A fifth of the records are due during the stall, evenly. So one in ten waits half of it or more.
SLOW = Faults(delay_s=0.05, stalls_at=100, stall_s=0.4)
KNOWN_MS = {"p50_us": 50, "p90_us": 250, "max_us": 450}
# Two records are 5 ms apart.
SPACING_MS = 5


def test_delays_are_never_understated(args):
    _, _, produced, consumed = against_mock(args, SLOW)
    for name, known_ms in KNOWN_MS.items():
        assert produced["latency"][name] / 1000 >= known_ms - 2 * SPACING_MS, name
    assert consumed["longest_gap_us"] / 1000 >= 400 - SPACING_MS


@pytest.mark.gate
@pytest.mark.alone
def test_a_delay_is_the_known_one(args):
    """At this rate, no record waits for one of the producer's five requests in flight."""
    _, _, produced, _ = against_mock(args, Faults(delay_s=0.2), ("--rate=20", *LOAD[1:]))
    for name in KNOWN_MS:
        assert produced["latency"][name] / 1000 == pytest.approx(200, abs=25), name


@pytest.mark.gate
@pytest.mark.alone
def test_a_stall_is_the_known_one(args):
    """Without a delay, the round trips that work the backlog off add nearly nothing."""
    _, _, produced, consumed = against_mock(args, Faults(stalls_at=100, stall_s=0.4))
    for name, known_ms in {"p50_us": 0, "p90_us": 200, "max_us": 400}.items():
        assert produced["latency"][name] / 1000 == pytest.approx(known_ms, abs=25), name
    assert consumed["longest_gap_us"] / 1000 == pytest.approx(400, abs=25)


SHARED = """
warm_up = "300ms"
phase = [{ name = "ramp", duration = "1s" }, { name = "bursts", duration = "1s" }]
topic = [{ name = "t", partitions = 6 }]
consumer = [
    { name = "lone", count = 2 },
    { name = "group", count = 3, group = "classic" },
    { name = "queue", count = 2, group = "share" },
]

[[producer]]
count = 3
keys = { count = 100 }
rate_in = { ramp = { from = 100, to = 500 }, bursts = { per_second = 700, burst = 35 } }
"""


def counts(report):
    """What does not depend on timing."""
    (run,) = report["runs"]
    phases = [[it["latency"]["samples"] for it in phase["series"]] for phase in run["phases"]]
    return phases, [(it["errors"], it["checks"]) for it in run["series"]]


def lead(shell, flags=""):
    """A leader of two hosts, and its address."""
    leader = shell.start(f"highwater bench run load.toml -q --json --hosts 2 {flags} "
                         "--listen 127.0.0.1:0")
    return leader, re.search(r"127.0.0.1:\d+", leader.stderr.readline().decode())[0]


def test_two_processes_merge_to_the_counts_of_one(args):
    with on_a_node(args, ("offsets_topic_partitions=1",)) as (shell, _):
        (shell.directory / "load.toml").write_text(SHARED)
        alone = shell.json("highwater bench run load.toml -q")
        assert counts(alone)[0] == [[300, 600, 300, 300], [700, 1400, 700, 700]]

        leader, address = lead(shell)
        said = shell.run(f"highwater bench run load.toml --scale 2 --join {address}", 1)[1]
        assert "pace in ramp" in said
        shell.run(f"highwater bench run load.toml --threads 2 --join {address}")
        merged = json.loads(ended(leader)[0])

        assert counts(merged) == counts(alone)
        assert merged["client"]["threads"] == 3
        assert merged["runs"][0]["clock_error_us"] > 0


@pytest.mark.parametrize(("sent", "code", "message"), [
    (signal.SIGKILL, 1, "the host 127.0.0.1"),
    (signal.SIGHUP, 130, "interrupted"),
    pytest.param(signal.SIGSTOP, 1, "does not respond", marks=pytest.mark.gate),
], ids=["killed", "hung-up", "frozen"])
def test_a_host_that_leaves_ends_the_run_and_no_topic_stays(args, sent, code, message):
    with on_a_node(args, ("offsets_topic_partitions=1",)) as (shell, _):
        (shell.directory / "load.toml").write_text(SHARED)
        leader, address = lead(shell, "--seconds 600")
        follower = shell.start(f"exec highwater bench run load.toml -s 600 --join {address}",
                               stdout=subprocess.DEVNULL)
        until(lambda: "bench" in shell.output("highwater topic list"), "the run has a topic")
        shell.run("highwater consume 'highwater-bench*' -n 1")
        follower.send_signal(sent)

        assert message in ended(leader, code)[1]
        assert "bench" not in shell.output("highwater topic list")


FAILOVER = """
warm_up = "0"
duration = "1h"
topic = [{ name = "t", existing = true, writable = true }]
producer = [{ rate = 300, count = 2, keys = { count = 50 }, size = 100 }]
consumer = [{ name = "lone" }, { name = "group", group = "consumer", count = 2 }]
"""


def test_a_run_through_a_failover_loses_nothing(args):
    with on_a_cluster(args) as (shell, cluster):
        (shell.directory / "load.toml").write_text(FAILOVER)
        shell.run("highwater topic create t -p 3 --replication-factor 3")
        run = shell.start("exec highwater bench run load.toml -q --json")
        shell.run("highwater consume t -o beginning -n 300")

        cluster[1].kill()
        for partition in range(3):
            shell.run(f"highwater consume t -p {partition} -n 20")
        run.send_signal(signal.SIGINT)

        produced, *consumed = json.loads(ended(run, 130)[0])["runs"][0]["series"]
        owed = produced["latency"]["samples"]
        for series in consumed:
            checks = series["checks"]
            assert (checks["owed"], checks["lost"], checks["reordered"]) == (owed, 0, 0)
        assert (produced["errors"], consumed[0]["checks"]["repeated"]) == (0, 0)
