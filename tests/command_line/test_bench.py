"""Runs every workload of `highwater bench` for a moment against real brokers.

    scripts/interop/bench-workloads                   Highwater, target/release/highwater
    scripts/interop/bench-workloads --binary BIN      another build of it
    scripts/interop/bench-workloads --kafka           Apache Kafka as well, by `apache-kafka`

A workload passes when each of its series has records and no error, when the rate that was asked for
was sent, and when its report can be written. No figure is judged. Exit code 1 when one failed.
"""

import json
import tempfile
from pathlib import Path

import either_broker
from kit import commands
from kit.checks import Tally, parser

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
        assert (Path(directory) / name).stat().st_size > 0, f"{name} is empty"


def main():
    words = parser(__doc__)
    either_broker.add_options(words)
    options = words.parse_args()
    tally = Tally("bench-workloads")

    def try_out(bootstrap, arguments, expected):
        with tempfile.TemporaryDirectory() as directory:
            report = run(options.binary, bootstrap, arguments, directory)
            check(report, expected, directory)

    for broker, started in either_broker.chosen(options).items():
        with started as bootstrap:
            for name, (arguments, expected) in WORKLOADS.items():
                failure, _ = tally.attempt(try_out, bootstrap, arguments, expected)
                told = f"{broker:10} {name}"
                print(f"FAIL  {told}: {failure}" if failure else f"ok    {told}", flush=True)
    tally.finish()


if __name__ == "__main__":
    main()
