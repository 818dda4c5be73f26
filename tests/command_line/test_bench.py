"""Runs every workload of `highwater bench` for a moment against real brokers.

A workload passes when each of its series has records and no error, when the rate that was asked for
was sent, and when its report can be written. No figure is judged.
"""

import json

import pytest

from clients import either_broker
from kit import commands

pytestmark = [pytest.mark.gate, pytest.mark.xdist_group("bench")]

LIMIT_S = 120
RATE = 200
PRODUCE, END_TO_END, FETCH = "produce", "end to end", "fetch"
# Arguments, and the series that must come out.
WORKLOADS = {
    "produce": (["produce"], [PRODUCE]),
    "two threads": (["produce", "--threads", "2", "--connections", "2"], [PRODUCE]),
    "compressed": (["produce", "-z", "zstd", "--payload", "compressible:4"], [PRODUCE]),
    "closed loop": (["produce", "--closed-loop", "--in-flight", "10"], [PRODUCE]),
    "ladder": (["produce", "--ladder", "--rate-to", "400", "--p99-bound-ms", "5000"], [PRODUCE]),
    "consume": (["consume", "--fill-mb", "8"], [FETCH]),
    "end to end": (["end-to-end"], [PRODUCE, END_TO_END]),
    "fan-in": (["fan-in"], [PRODUCE, END_TO_END]),
    "fan-out": (["fan-out"], [PRODUCE, END_TO_END]),
    "many partitions": (["many-partitions", "--partitions", "100"], [PRODUCE]),
    "many connections": (["many-connections", "--connections", "100"], [PRODUCE]),
    "mixed": (["mixed", "--fill-mb", "8"], [PRODUCE, END_TO_END, FETCH]),
    "lingering": (["produce", "--linger-us=1500"], [PRODUCE]),
    "burst": (["burst"], [PRODUCE]),
}


def run(binary, bootstrap, arguments, directory):
    pace = [] if "--closed-loop" in arguments else ["--rate", str(RATE)]
    if "--ladder" in arguments:
        pace = ["--rate-from", str(RATE)]
    words = [
        "bench", *arguments, *pace, "--seconds", "1", "--json", "-q",
        "--warm-up-seconds", "0.5", "--report-dir", directory,
    ]
    return json.loads(commands.output(binary, *words, address=bootstrap, limit_s=LIMIT_S))


def check(report, expected, directory):
    for one in report["runs"]:
        found = {series["name"]: series for series in one["series"]}
        assert sorted(found) == sorted(expected), f"series {sorted(found)}, expected {expected}"
        for name, series in found.items():
            assert series["errors"] == 0, f"{name}: {series['error_examples']}"
            assert series["records"] > 0, f"{name}: no records"
            assert series["latency"]["samples"] > 0, f"{name}: no latency"
        target = one["rate_target_per_s"]
        if target is not None:
            # Every record that was due counts once, however late its answer was.
            samples = found[PRODUCE]["latency"]["samples"]
            assert abs(samples - target * one["measured_s"]) <= 100, f"{samples} of {target}/s"
    for name in ("report.html", "report.json"):
        assert (directory / name).stat().st_size > 0, f"{name} is empty"


@pytest.fixture(scope="module", params=either_broker.BOTH)
def bootstrap(request, args):
    with either_broker.named(request.param, args.binary) as address:
        yield address


@pytest.mark.parametrize("workload", WORKLOADS, ids=lambda name: name.replace(" ", "-"))
def test_bench(args, bootstrap, directory, workload):
    arguments, expected = WORKLOADS[workload]
    check(run(args.binary, bootstrap, arguments, directory), expected, directory)
